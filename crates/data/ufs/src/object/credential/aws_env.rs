//! The environment variables as AWS's SDKs read them.

use reqsign_core::{Context, Env};
use std::collections::HashMap;
use std::path::PathBuf;

const PROFILE: &str = "AWS_PROFILE";
const TOKEN: &str = "AWS_SESSION_TOKEN";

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
