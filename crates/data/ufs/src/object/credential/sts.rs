//! Assumes AWS roles with reqsign's providers, at the token service that the SDK settings select.

use super::aws_config::{AwsConfig, Section, amazon_endpoint};
use super::chain::SigningKey;
use crate::object::clock::ServerTime;
use crate::object::fail::with_causes;
use crate::object::s3::normalized_url;
use crate::object::sign::Variant;
use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST};
use http::{Request, Response, Uri};
use reqsign_aws_v4::{self as aws, Credential};
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, HttpSend, ProvideCredential, ProvideCredentialDyn, Result, Signer};

/// Trust policies may test this name, so it must not change between releases.
const SESSION_NAME_DEFAULT: &str = "reqsign";
const GLOBAL_REGION: &str = "us-east-1";
pub const TOKEN_FILE_VARIABLE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";

/// The role and the web identity that environment variables name.
#[derive(Debug)]
pub struct WebIdentityRole {
    pub bucket_region: String,
}

impl ProvideCredential for WebIdentityRole {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        let config = AwsConfig::load(context).await?;
        let Some(token_file) = config.variable(TOKEN_FILE_VARIABLE) else { return Ok(None) };
        let Some(arn) = config.setting("role_arn") else { return Ok(None) };
        let mut role = Section::from([("role_arn".to_owned(), arn)]);
        role.extend(config.setting("role_session_name").map(|name| ("role_session_name".to_owned(), name)));
        let sts = Sts::new(context, &config, &self.bucket_region)?;
        sts.assume_with_web_identity(&role, &token_file).await.map(Some)
    }
}

/// The Security Token Service. A role is given in the form of a profile.
///
/// reqsign addresses only Amazon, so this is also the transport of its providers, which redirects their requests.
#[derive(Debug)]
pub struct Sts {
    context: Context,
    endpoint: String,
    region: String,
    /// The key that signs requests. A web identity needs none.
    source: Option<Credential>,
}

impl Sts {
    pub fn new(context: &Context, config: &AwsConfig, bucket_region: &str) -> Result<Sts> {
        let mut region = config.region().unwrap_or_else(|| bucket_region.to_owned());
        let regional = amazon_endpoint("sts", &region);
        let has_global = regional.ends_with(".com") && !region.starts_with("us-gov-");
        let endpoint = match config.endpoint("sts") {
            Some(endpoint) => normalized_url(&endpoint).map_err(Error::config_invalid)?,
            None if has_global && config.setting("sts_regional_endpoints").as_deref() == Some("legacy") => {
                region = GLOBAL_REGION.to_owned();
                "https://sts.amazonaws.com".to_owned()
            }
            None => regional,
        };
        Ok(Sts { context: context.clone(), endpoint, region, source: None })
    }

    pub async fn assume(mut self, role: &Section, source: &Credential) -> Result<Credential> {
        let key = aws::StaticCredentialProvider::new(&source.access_key_id, &source.secret_access_key);
        let signer = Signer::new(Context::new(), key, aws::RequestSigner::new("sts", &self.region));
        let mut provider = aws::AssumeRoleCredentialProvider::new(arn(role), signer)
            .with_role_session_name(session_name(role))
            .with_region(self.region.clone())
            .with_regional_sts_endpoint();
        if let Some(id) = role.get("external_id") {
            provider = provider.with_external_id(id.clone());
        }
        if let Some(seconds) = duration_seconds(role)? {
            provider = provider.with_duration_seconds(seconds);
        }
        self.source = Some(source.clone());
        self.call(provider).await
    }

    pub async fn assume_with_web_identity(self, role: &Section, token_file: &str) -> Result<Credential> {
        // The region only selects the address that is replaced, and reqsign refuses some that other stores use.
        let mut provider = aws::AssumeRoleWithWebIdentityCredentialProvider::with_config(arn(role), token_file.into())
            .with_role_session_name(session_name(role))
            .with_region(GLOBAL_REGION.to_owned());
        if let Some(seconds) = duration_seconds(role)? {
            provider = provider.with_duration_seconds(seconds);
        }
        self.call(provider).await
    }

    async fn call(self, provider: impl ProvideCredential<Credential = Credential>) -> Result<Credential> {
        let context = self.context.clone().with_http_send(self);
        let key = provider.provide_credential_dyn(&context).await?;
        // The chain would skip an empty key, and go on to another identity.
        key.filter(|key| !key.is_empty()).ok_or_else(|| Error::credential_invalid("the token service returned no key"))
    }

    /// Replaces the signature, which covers Amazon's address and the host's time, and sends the request.
    async fn send_signed(
        &self,
        request: Request<Bytes>,
        key: &Credential,
        time: Timestamp,
    ) -> Result<Response<String>> {
        let (mut parts, body) = request.into_parts();
        parts.headers.remove(AUTHORIZATION);
        parts.headers.remove(HOST);
        parts.headers.remove("x-amz-date");
        Variant::Sts.sign(&mut parts, key, &self.region, time)?;
        parts.headers.remove(HOST);
        let response = self.context.http_send_as_string(Request::from_parts(parts, body)).await;
        // reqsign drops the cause from its own error.
        response.inspect_err(|error| {
            let cause = with_causes(&error.to_string(), std::error::Error::source(error));
            tracing::warn!(endpoint = %self.endpoint, %cause, "cannot reach the token service");
        })
    }
}

impl HttpSend for Sts {
    async fn http_send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>> {
        let url = format!("{}{}", self.endpoint, request.uri().path_and_query().map_or("/", |target| target.as_str()));
        *request.uri_mut() = url.parse::<Uri>().map_err(|_| Error::config_invalid("the STS endpoint is invalid"))?;
        let Some(key) = &self.source else { return self.context.http_send(request).await };
        let mut response = self.send_signed(request.clone(), key, Timestamp::now()).await?;
        if response.status().is_client_error()
            && let Some(time) = ServerTime::if_skewed(response.headers(), Timestamp::now())
        {
            response = self.send_signed(request, key, time.now()).await?;
        }
        // A refusal may quote the request's headers.
        if !response.status().is_success()
            && let Some(token) = key.session_token.as_deref().filter(|token| !token.is_empty())
        {
            response = response.map(|body| body.replace(token, "(hidden)"));
        }
        Ok(response.map(Bytes::from))
    }
}

fn arn(role: &Section) -> String {
    role.get("role_arn").cloned().unwrap_or_default()
}

fn session_name(role: &Section) -> String {
    role.get("role_session_name").map_or(SESSION_NAME_DEFAULT, String::as_str).to_owned()
}

fn duration_seconds(role: &Section) -> Result<Option<u32>> {
    let seconds = role.get("duration_seconds").map(|text| text.parse::<u32>()).transpose();
    seconds.map_err(|_| Error::config_invalid("duration_seconds must be a whole number"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqsign_core::StaticEnv;

    fn endpoint(env: &[(&str, &str)]) -> String {
        let envs = env.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let context = Context::new().with_env(StaticEnv { home_dir: None, envs });
        Sts::new(&context, &AwsConfig::read(context.clone()), "eu-west-1").expect("a valid endpoint").endpoint
    }

    #[test]
    fn the_token_service_is_regional_unless_configured_otherwise() {
        let legacy = ("AWS_STS_REGIONAL_ENDPOINTS", "legacy");
        assert_eq!(endpoint(&[]), "https://sts.eu-west-1.amazonaws.com");
        assert_eq!(endpoint(&[legacy]), "https://sts.amazonaws.com");
        assert_eq!(endpoint(&[legacy, ("AWS_REGION", "cn-north-1")]), "https://sts.cn-north-1.amazonaws.com.cn");
        assert_eq!(endpoint(&[legacy, ("AWS_ENDPOINT_URL_STS", "http://sts.test/")]), "http://sts.test");
    }
}
