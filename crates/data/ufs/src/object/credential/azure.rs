//! The credential providers for Azure.

use super::chain::{Chain, Provider, SigningKey};
use super::{ENVIRONMENT, KeyCache, MOUNT};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use reqsign_azure_storage::{
    ClientSecretCredentialProvider, Credential, EnvCredentialProvider, ImdsCredentialProvider,
    WorkloadIdentityCredentialProvider,
};
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, HttpSend, ProvideCredential, Result};
use std::sync::Arc;

const METADATA_ENDPOINT: &str = "http://169.254.169.254/metadata/identity/oauth2/token";
/// Variables with which Azure's own tools select a credential that is not supported here.
const UNSUPPORTED_VARIABLES: [&str; 4] =
    ["AZURE_STORAGE_CONNECTION_STRING", "AZURE_STORAGE_KEY", "AZURE_CLIENT_CERTIFICATE_PATH", "IDENTITY_ENDPOINT"];

/// Uses the mount's own key if it has one, and otherwise the identity of this process.
pub fn azure(context: Context, key: Option<Credential>) -> Arc<KeyCache<Credential>> {
    let providers = match key {
        Some(key) => vec![Provider::new(MOUNT, Fixed(key))],
        None => vec![
            Provider::new(ENVIRONMENT, EnvCredentialProvider::new())
                .configured_by(&["AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_SAS_TOKEN"]),
            Provider::new("client secret", ClientSecretCredentialProvider::new())
                .configured_by(&["AZURE_CLIENT_SECRET"]),
            Provider::new("workload identity", WorkloadIdentityCredentialProvider::new())
                .configured_by(&["AZURE_FEDERATED_TOKEN_FILE"]),
            Provider::new("managed identity", ManagedIdentity).probed(),
        ],
    };
    let context = context.clone().with_http_send(TokenService(context));
    KeyCache::new(context, Chain::new(providers), Timestamp::now)
}

#[derive(Debug)]
struct Fixed(Credential);

impl ProvideCredential for Fixed {
    type Credential = Credential;

    async fn provide_credential(&self, _: &Context) -> Result<Option<Credential>> {
        Ok(Some(self.0.clone()))
    }
}

#[derive(Debug)]
struct ManagedIdentity;

impl ProvideCredential for ManagedIdentity {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        let variable = |name: &str| context.env_var(name).filter(|value| !value.is_empty());
        if let Some(name) = UNSUPPORTED_VARIABLES.into_iter().find(|name| variable(name).is_some()) {
            return Err(Error::config_invalid(format!("{name} selects an unsupported credential instead; unset it")));
        }
        // By default, reqsign would take the storage endpoint in AZBLOB_ENDPOINT for the metadata service.
        let endpoint = variable("AZURE_IMDS_ENDPOINT").unwrap_or_else(|| METADATA_ENDPOINT.to_owned());
        ImdsCredentialProvider::new().with_endpoint(endpoint).provide_credential(context).await
    }
}

/// Returns a retryable error if the token service is throttled, restarting or broken. reqsign would blame the credential.
#[derive(Debug)]
struct TokenService(Context);

impl HttpSend for TokenService {
    async fn http_send(&self, request: Request<Bytes>) -> Result<Response<Bytes>> {
        let response = self.0.http_send(request).await?;
        let status = response.status();
        if status.is_server_error() || [StatusCode::GONE, StatusCode::TOO_MANY_REQUESTS].contains(&status) {
            return Err(Error::unexpected(format!("the token service responded with {status}")).set_retryable(true));
        }
        Ok(response)
    }
}

fn secret_of(key: &Credential) -> &str {
    match key {
        Credential::SharedKey { account_key, .. } => account_key,
        Credential::SasToken { token, .. } | Credential::BearerToken { token, .. } => token,
    }
}

impl SigningKey for Credential {
    fn is_empty(&self) -> bool {
        secret_of(self).is_empty()
    }

    fn is_same(&self, other: &Credential) -> bool {
        secret_of(self) == secret_of(other)
    }

    fn take_expiry(&mut self) -> Option<Timestamp> {
        match self {
            Credential::SharedKey { .. } => None,
            Credential::SasToken { expires_at, .. } => expires_at.take(),
            Credential::BearerToken { expires_in, .. } => expires_in.take(),
        }
    }
}
