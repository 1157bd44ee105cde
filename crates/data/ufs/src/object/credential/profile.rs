//! Obtains the key of the selected AWS profile. A profile that names an identity gives that identity or an error.

use super::aws_config::{AwsConfig, Section};
use super::instance::InstanceRole;
use super::sso::Sso;
use super::sts::{Sts, TOKEN_FILE_VARIABLE};
use super::{PROCESS, process};
use reqsign_aws_v4::{self as aws, Credential};
use reqsign_core::{Context, Error, ProvideCredential, ProvideCredentialDyn, Result};

/// The longest chain of `source_profile` settings.
const ROLES_MAX: usize = 8;

#[derive(Debug)]
pub struct Profile {
    bucket_region: String,
    sso: Sso,
}

impl ProvideCredential for Profile {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        let config = AwsConfig::load(context).await?;
        config.check_profile().map_err(Error::config_invalid)?;
        let name = config.profile_name();
        if config.profile(&name).is_none() {
            return Ok(None);
        }
        let chain = RoleChain::resolve(&config, &name)?;
        let Some(mut key) = self.source_key(context, &config, &chain).await? else {
            return if chain.roles.is_empty() { Ok(None) } else { Err(invalid(chain.source_name, "gives no key")) };
        };
        for role in chain.roles.iter().rev() {
            key = Sts::new(context, &config, &self.bucket_region)?.assume(role, &key).await?;
        }
        Ok(Some(key))
    }
}

impl Profile {
    pub fn new(bucket_region: &str) -> Profile {
        Profile { bucket_region: bucket_region.to_owned(), sso: Sso::default() }
    }

    /// Returns the key that starts the chain, or `None` if its profile names no identity.
    async fn source_key(
        &self,
        context: &Context,
        config: &AwsConfig,
        chain: &RoleChain<'_>,
    ) -> Result<Option<Credential>> {
        let name = chain.source_name;
        let profile = chain.source;
        let required =
            |setting: &str| profile.get(setting).cloned().ok_or_else(|| invalid(name, &format!("lacks {setting}")));
        if let Some(source) = chain.credential_source {
            return match source {
                "Environment" => aws::EnvCredentialProvider::new().provide_credential_dyn(context).await,
                "EcsContainer" => aws::ECSCredentialProvider::new().provide_credential_dyn(context).await,
                "Ec2InstanceMetadata" => InstanceRole::default().provide_credential_dyn(context).await,
                _ => Err(invalid(name, &format!("has the unknown credential_source {source:?}"))),
            };
        }
        if let Some(token_file) = profile.get("web_identity_token_file") {
            required("role_arn")?;
            let sts = Sts::new(context, config, &self.bucket_region)?;
            return sts.assume_with_web_identity(profile, token_file).await.map(Some);
        }
        if has_key(profile) {
            return Ok(Some(Credential {
                access_key_id: required("aws_access_key_id")?,
                secret_access_key: required("aws_secret_access_key")?,
                session_token: profile.get("aws_session_token").or_else(|| profile.get("aws_security_token")).cloned(),
                expires_in: None,
            }));
        }
        if uses_sso(profile) {
            return self.sso.key(context, config, name, profile).await.map(Some);
        }
        if profile.contains_key("login_session") && config.variable(TOKEN_FILE_VARIABLE).is_none() {
            let command = format!("aws configure export-credentials --profile {}", types::shell_word(name));
            let reason = format!(
                "uses login_session, which is not supported; select another profile with `credential_process = {command}`"
            );
            return Err(invalid(name, &reason));
        }
        // The selected profile's own program is a later provider, because a web identity precedes it.
        if chain.roles.is_empty() { Ok(None) } else { process::key_of(config, name).await }
    }
}

struct RoleChain<'a> {
    /// The roles to assume, last first.
    roles: Vec<&'a Section>,
    /// The profile that gives the first key.
    source: &'a Section,
    source_name: &'a str,
    credential_source: Option<&'a str>,
}

impl<'a> RoleChain<'a> {
    fn resolve(config: &'a AwsConfig, mut name: &'a str) -> Result<RoleChain<'a>> {
        let mut roles = Vec::new();
        while roles.len() <= ROLES_MAX {
            let profile = config.profile(name).ok_or_else(|| invalid(name, "does not exist"))?;
            // A source profile's own key precedes its role, so a profile can be its own source.
            let is_source = !profile.contains_key("role_arn")
                || profile.contains_key("web_identity_token_file")
                || (!roles.is_empty() && has_key(profile));
            if is_source {
                return Ok(RoleChain { roles, source: profile, source_name: name, credential_source: None });
            }
            if profile.contains_key("mfa_serial") {
                return Err(invalid(name, "uses mfa_serial, which is not supported"));
            }
            roles.push(profile);
            match (profile.get("source_profile"), profile.get("credential_source").map(String::as_str)) {
                (Some(source), None) => name = source.as_str(),
                (None, credential_source @ Some(_)) => {
                    return Ok(RoleChain { roles, source: profile, source_name: name, credential_source });
                }
                _ => return Err(invalid(name, "needs either source_profile or credential_source")),
            }
        }
        Err(invalid(name, &format!("is in a loop of source profiles, or a chain of over {ROLES_MAX} roles")))
    }
}

fn has_key(profile: &Section) -> bool {
    profile.contains_key("aws_access_key_id") || profile.contains_key("aws_secret_access_key")
}

/// Some tools keep the settings of their own login in a profile, and supply its key through a program.
fn uses_sso(profile: &Section) -> bool {
    let names_role = profile.contains_key("sso_account_id") || profile.contains_key("sso_role_name");
    names_role || (profile.keys().any(|setting| setting.starts_with("sso_")) && !profile.contains_key(PROCESS))
}

fn invalid(name: &str, reason: &str) -> Error {
    Error::config_invalid(format!("the AWS profile {name:?} {reason}"))
}
