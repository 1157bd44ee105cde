//! The environment variables as AWS's SDKs read them.

use reqsign_core::{Context, Env};
use std::collections::HashMap;
use std::path::PathBuf;

const PROFILE: &str = "AWS_PROFILE";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const CONTAINER_TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";
const CONTAINER_TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";

/// Returns a context without empty variables, in which a mount's `profile` replaces that of the process.
pub fn with_aws_profile(context: Context, profile: Option<&str>) -> Context {
    context.clone().with_env(AwsEnv { process: context, profile: profile.map(str::to_owned) })
}

pub fn profile_name(context: &Context) -> String {
    let name = variable(context, PROFILE).or_else(|| variable(context, "AWS_DEFAULT_PROFILE"));
    name.unwrap_or_else(|| "default".to_owned())
}

pub fn variable(context: &Context, name: &str) -> Option<String> {
    context.env_var(name).filter(|value| !value.is_empty())
}

#[derive(Debug)]
struct AwsEnv {
    process: Context,
    profile: Option<String>,
}

impl Env for AwsEnv {
    fn var(&self, name: &str) -> Option<String> {
        let value = variable(&self.process, name);
        match name {
            PROFILE => self.profile.clone().or(value),
            TOKEN => value.or_else(|| variable(&self.process, "AWS_SECURITY_TOKEN")),
            // reqsign prefers the variables that boto3 ignores if both are set.
            FULL_URI if self.var(RELATIVE_URI).is_some() => None,
            CONTAINER_TOKEN if self.var(CONTAINER_TOKEN_FILE).is_some() => None,
            _ => value,
        }
    }

    fn vars(&self) -> HashMap<String, String> {
        let names = self.process.env_vars().into_keys().chain([PROFILE, TOKEN].map(str::to_owned));
        names.filter_map(|name| self.var(&name).map(|value| (name, value))).collect()
    }

    fn home_dir(&self) -> Option<PathBuf> {
        self.process.home_dir()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqsign_core::StaticEnv;

    #[test]
    fn a_containers_relative_uri_overrides_its_full_one() {
        for (relative, expected) in [("", Some("full")), ("/relative", None)] {
            let envs =
                [(FULL_URI.to_owned(), "full".to_owned()), (RELATIVE_URI.to_owned(), relative.to_owned())].into();
            let context = with_aws_profile(Context::new().with_env(StaticEnv { home_dir: None, envs }), None);
            assert_eq!(context.env_var(FULL_URI).as_deref(), expected);
        }
    }
}
