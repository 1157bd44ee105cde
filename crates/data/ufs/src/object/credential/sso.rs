//! Obtains the key of a profile that signs in through IAM Identity Center.

use super::SmallFiles;
use super::aws_config::{AwsConfig, Section};
use parking_lot::Mutex;
use reqsign_aws_v4::{Credential, SSOCredentialProvider};
use reqsign_core::{Context, Error, FileRead, ProvideCredentialDyn, Result};

/// reqsign's provider gives a refused token no error kind of its own.
const TOKEN_REFUSED: &str = "returned status: 401";
const TOKEN_DIRECTORY: &str = "/.aws/sso/cache/";

/// Keeps the provider, which remembers the session's refreshed token.
#[derive(Default, Debug)]
pub struct Sso(Mutex<SSOCredentialProvider>);

impl Sso {
    pub async fn key(
        &self,
        context: &Context,
        config: &AwsConfig,
        name: &str,
        profile: &Section,
    ) -> Result<Credential> {
        let context = context.clone().with_file_read(ParsedConfig::new(config, profile));
        let request = async || {
            let mut provider = self.0.lock().clone().with_profile("default");
            if let Some(endpoint) = config.endpoint("sso") {
                provider = provider.with_endpoint(format!("{}/federation/credentials", endpoint.trim_end_matches('/')));
            }
            let key = provider.provide_credential_dyn(&context).await?;
            key.ok_or_else(|| Error::config_invalid("the sso settings cannot be read; set HOME"))
        };
        let is_refusal = |error: &Error| error.to_string().contains(TOKEN_REFUSED);
        let mut outcome = request().await;
        if outcome.as_ref().is_err_and(is_refusal) {
            // A new provider reads the token of the latest login.
            *self.0.lock() = SSOCredentialProvider::new();
            outcome = request().await;
        }
        outcome.map_err(|error| match is_refusal(&error) {
            true => Error::credential_invalid(format!(
                "the SSO session has ended; run `aws sso login --profile {}`",
                types::shell_word(name)
            )),
            false => error,
        })
    }
}

/// Shows reqsign one profile and its session in a plain form, because its parser accepts less than AWS's tools write.
#[derive(Debug)]
struct ParsedConfig(String);

impl ParsedConfig {
    fn new(config: &AwsConfig, profile: &Section) -> ParsedConfig {
        let settings = |section: &Section| -> String {
            let of_sso = section.iter().filter(|(name, _)| name.starts_with("sso_"));
            of_sso.map(|(name, value)| [name, "=", value, "\n"].concat()).collect()
        };
        let mut text = format!("[default]\n{}", settings(profile));
        if let Some(name) = profile.get("sso_session")
            && let Some(session) = config.sso_session(name)
        {
            text += &format!("[sso-session {name}]\n{}", settings(session));
        }
        ParsedConfig(text)
    }
}

impl FileRead for ParsedConfig {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>> {
        if path.contains(TOKEN_DIRECTORY) { SmallFiles.file_read(path).await } else { Ok(self.0.clone().into_bytes()) }
    }
}
