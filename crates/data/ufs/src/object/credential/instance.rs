//! Obtains the key of an EC2 instance's role, with the tolerances of AWS's SDKs.

use super::aws_config::AwsConfig;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use reqsign_aws_v4::{Credential, IMDSv2CredentialProvider};
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, HttpSend, ProvideCredential, ProvideCredentialDyn, Result};
use std::time::Duration;

const TOKEN_HEADER: &str = "x-aws-ec2-metadata-token";
/// The response with the token is dropped on its way to a container beyond the instance's hop limit.
const TOKEN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
/// Leaves time for version 1 within the chain's limit for one provider.
const TOKEN_TIMEOUT_MAX: Duration = super::chain::TIMEOUT.saturating_sub(Duration::from_secs(2));
/// While the service cannot renew its keys, Amazon accepts them after their expiry.
const LIFETIME_MIN: Duration = Duration::from_secs(5 * 60);
const NO_TOKEN: &str = "the metadata service sent no session token in time, and version 1 is disabled; raise \
                        AWS_METADATA_SERVICE_TIMEOUT or, in a container, the hop limit (HttpPutResponseHopLimit) to 2";

#[derive(Debug)]
pub struct InstanceRole;

impl ProvideCredential for InstanceRole {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        let config = AwsConfig::load(context).await?;
        let allows_version_1 = !config.is_on("ec2_metadata_v1_disabled");
        let service =
            MetadataService { context: context.clone(), allows_version_1, token_timeout: token_timeout(&config) };
        let context = context.clone().with_http_send(service);
        // A provider remembers its token for hours, also a missing one, so each key takes a new provider.
        let key = IMDSv2CredentialProvider::new().provide_credential_dyn(&context).await?;
        let expiry_min = Timestamp::now() + LIFETIME_MIN;
        Ok(key.map(|key| Credential { expires_in: key.expires_in.map(|expiry| expiry.max(expiry_min)), ..key }))
    }
}

fn token_timeout(config: &AwsConfig) -> Duration {
    let seconds = config.setting("metadata_service_timeout").and_then(|seconds| seconds.trim().parse().ok());
    seconds.map_or(TOKEN_TIMEOUT_DEFAULT, Duration::from_secs).clamp(TOKEN_TIMEOUT_DEFAULT, TOKEN_TIMEOUT_MAX)
}

/// Lets reqsign's provider fall back to version 1 of the service, which needs no token. An empty token stands for none.
#[derive(Debug)]
struct MetadataService {
    context: Context,
    allows_version_1: bool,
    token_timeout: Duration,
}

impl HttpSend for MetadataService {
    async fn http_send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>> {
        if request.method() == Method::PUT {
            return match tokio::time::timeout(self.token_timeout, self.context.http_send(request)).await {
                Ok(Ok(response)) if !matches!(response.status().as_u16(), 403..=405) => Ok(response),
                Ok(Err(error)) => Err(error),
                Ok(Ok(_)) | Err(_) => Ok(Response::default()),
            };
        }
        if !request.headers().get(TOKEN_HEADER).is_some_and(http::HeaderValue::is_empty) {
            return self.context.http_send(request).await;
        }
        if !self.allows_version_1 {
            return Err(Error::config_invalid(NO_TOKEN));
        }
        request.headers_mut().remove(TOKEN_HEADER);
        let response = self.context.http_send(request).await?;
        if response.status() == StatusCode::UNAUTHORIZED { Err(Error::config_invalid(NO_TOKEN)) } else { Ok(response) }
    }
}
