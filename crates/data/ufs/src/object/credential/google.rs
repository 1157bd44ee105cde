//! OAuth tokens for GCS, from a credential file or the metadata server.

use super::KeyCache;
use super::chain::{Chain, Provider, SigningKey};
use crate::object::sign::Signer;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, ProvideCredential, ProvideCredentialDyn, Result};
use reqsign_google::{
    ServiceAccountTokenCredentialProvider, StaticCredentialProvider, Token, VmMetadataCredentialProvider,
};

/// Uses the mount's `key_file` if it has one, and otherwise Google's application default credentials.
pub fn google(context: Context, key_file: Option<&str>) -> Signer {
    let variable = |name: &str| context.env_var(name).filter(|value| !value.is_empty());
    let providers = match key_file.map(str::to_owned).or_else(|| variable("GOOGLE_APPLICATION_CREDENTIALS")) {
        Some(path) => vec![Provider::new("credential file", CredentialFile { path, is_optional: false })],
        None => {
            let directory = variable("CLOUDSDK_CONFIG").or_else(|| context.expand_home_dir("~/.config/gcloud"));
            let path = directory.map(|directory| format!("{directory}/application_default_credentials.json"));
            let login = path.map(|path| Provider::new("gcloud login", CredentialFile { path, is_optional: true }));
            login.into_iter().chain([Provider::new("metadata server", MetadataServer).probed()]).collect()
        }
    };
    Signer::Google(KeyCache::new(context, Chain::new(providers), Timestamp::now))
}

impl SigningKey for Token {
    fn is_empty(&self) -> bool {
        self.access_token.is_empty()
    }

    fn is_same(&self, other: &Token) -> bool {
        self.access_token == other.access_token
    }

    fn take_expiry(&mut self) -> Option<Timestamp> {
        self.expires_at.take()
    }
}

/// The JSON file of a service account, a federated workload identity or a user.
#[derive(Debug)]
struct CredentialFile {
    path: String,
    is_optional: bool,
}

impl ProvideCredential for CredentialFile {
    type Credential = Token;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Token>> {
        let invalid = |reason: &str| Error::config_invalid(format!("{} {reason}", self.path));
        let text = match context.file_read_as_string(&self.path).await {
            Err(_) if self.is_optional => return Ok(None),
            text => text.map_err(|error| invalid("cannot be read").with_source(error))?,
        };
        // The parser's message could quote a secret.
        let fields = serde_json::from_str::<serde_json::Value>(&text).ok().filter(|fields| fields["type"].is_string());
        let fields = fields.ok_or_else(|| invalid("is not a Google credential in JSON"))?;
        let mut credential = StaticCredentialProvider::new(text).provide_credential_dyn(context).await?;
        if let Some(account) = credential.as_mut().and_then(|credential| credential.service_account.take()) {
            let mut exchange = ServiceAccountTokenCredentialProvider::new(account);
            if let Some(uri) = fields["token_uri"].as_str() {
                exchange = exchange.with_token_uri(uri)?;
            }
            credential = exchange.provide_credential_dyn(context).await?;
        }
        credential.and_then(|credential| credential.token).map(Some).ok_or_else(|| invalid("gives no token"))
    }
}

/// The service account of a virtual machine, or the workload identity of a GKE pod.
#[derive(Debug)]
struct MetadataServer;

impl ProvideCredential for MetadataServer {
    type Credential = Token;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Token>> {
        if context.env_var("NO_GCE_CHECK").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Ok(None);
        }
        let credential = VmMetadataCredentialProvider::new().provide_credential_dyn(context).await?;
        // reqsign reports an error status as the absence of a token, which would not be retried.
        credential
            .and_then(|credential| credential.token)
            .map(Some)
            .ok_or_else(|| Error::unexpected("it gave no token"))
    }
}
