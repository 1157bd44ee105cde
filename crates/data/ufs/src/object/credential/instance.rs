//! Obtains the key of an EC2 instance's role, with the tolerances of AWS's SDKs. Also obtains its region.

use super::aws_config::AwsConfig;
use crate::object::sign::Region;
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use reqsign_aws_v4::{Credential, IMDSv2CredentialProvider};
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, HttpSend, ProvideCredential, ProvideCredentialDyn, Result};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::timeout;

const IPV4_ENDPOINT: &str = "http://169.254.169.254";
const IPV6_ENDPOINT: &str = "http://[fd00:ec2::254]";
const REGION_TIMEOUT: Duration = Duration::from_secs(1);
const TOKEN_HEADER: &str = "x-aws-ec2-metadata-token";
/// The response with the token is dropped on its way to a container beyond the instance's hop limit.
const TOKEN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
/// Leaves time for version 1 within the chain's limit for one provider.
const TOKEN_TIMEOUT_MAX: Duration = super::chain::TIMEOUT.saturating_sub(Duration::from_secs(2));
/// While the service cannot renew its keys, Amazon accepts them after their expiry.
const LIFETIME_MIN: Duration = Duration::from_secs(5 * 60);
const NO_TOKEN: &str = "the metadata service sent no session token in time, and version 1 is disabled; raise \
                        AWS_METADATA_SERVICE_TIMEOUT or, in a container, the hop limit (HttpPutResponseHopLimit) to 2";

#[derive(Debug, Default)]
pub struct InstanceRole {
    /// Becomes the instance's region if it is only a default.
    pub bucket_region: Option<Region>,
}

impl ProvideCredential for InstanceRole {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        let config = AwsConfig::load(context).await?;
        let allows_version_1 = !config.is_on("ec2_metadata_v1_disabled");
        let token = Arc::new(OnceLock::new());
        let token_timeout = token_timeout(&config);
        let service =
            MetadataService { context: context.clone(), allows_version_1, token_timeout, token: token.clone() };
        let endpoint = endpoint(&config);
        let context = context.clone().with_http_send(service);
        // A provider remembers its token for hours, also a missing one, so each key takes a new provider.
        let key = IMDSv2CredentialProvider::new().with_endpoint(&endpoint).provide_credential_dyn(&context).await?;
        // There is a token only if the service is enabled, and has just given the key.
        if let Some(region) = self.bucket_region.as_ref().filter(|region| region.is_default())
            && let Some(token) = token.get()
            && let Some(name) = read_region(&context, &endpoint, token).await
        {
            region.assume_instance(&name);
        }
        let expiry_min = Timestamp::now() + LIFETIME_MIN;
        Ok(key.map(|key| Credential { expires_in: key.expires_in.map(|expiry| expiry.max(expiry_min)), ..key }))
    }
}

fn endpoint(config: &AwsConfig) -> String {
    let is_ipv6 =
        config.setting("ec2_metadata_service_endpoint_mode").is_some_and(|it| it.eq_ignore_ascii_case("IPv6"));
    let default = if is_ipv6 { IPV6_ENDPOINT } else { IPV4_ENDPOINT };
    config.setting("ec2_metadata_service_endpoint").as_deref().unwrap_or(default).trim_end_matches('/').to_owned()
}

/// Returns `None` after any failure, because programs that imitate the service may offer only keys.
async fn read_region(context: &Context, endpoint: &str, token: &HeaderValue) -> Option<String> {
    let request = Request::get(format!("{endpoint}/latest/meta-data/placement/region")).header(TOKEN_HEADER, token);
    let response = timeout(REGION_TIMEOUT, context.http_send_as_string(request.body(Bytes::new()).ok()?)).await;
    let response = response.ok()?.ok()?;
    (response.status() == StatusCode::OK).then(|| response.body().trim().to_owned())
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
    /// The token that the provider has sent.
    token: Arc<OnceLock<HeaderValue>>,
}

impl HttpSend for MetadataService {
    async fn http_send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>> {
        if request.method() == Method::PUT {
            return match timeout(self.token_timeout, self.context.http_send(request)).await {
                Ok(Ok(response)) if !matches!(response.status().as_u16(), 403..=405) => Ok(response),
                Ok(Err(error)) => Err(error),
                Ok(Ok(_)) | Err(_) => Ok(Response::default()),
            };
        }
        if let Some(token) = request.headers().get(TOKEN_HEADER) {
            self.token.get_or_init(|| token.clone());
        }
        if !request.headers().get(TOKEN_HEADER).is_some_and(HeaderValue::is_empty) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use reqsign_core::StaticEnv;

    #[test]
    fn the_profile_can_select_the_ipv6_endpoint() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "[default]\nec2_metadata_service_endpoint_mode = ipv6\n").expect("written");
        let envs = [("AWS_CONFIG_FILE".to_owned(), file.path().display().to_string())].into();
        let config = AwsConfig::read(Context::new().with_env(StaticEnv { home_dir: None, envs }));
        assert_eq!(endpoint(&config), IPV6_ENDPOINT);
    }
}
