//! Assumes AWS roles. reqsign's providers can reach no token service other than Amazon's.

use super::aws_config::{AwsConfig, Section, amazon_endpoint};
use crate::object::clock::ServerTime;
use crate::object::fail::Redactor;
use crate::object::s3::normalized_url;
use crate::object::sign::{Variant, encode};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{Request, Response, StatusCode};
use reqsign_aws_v4::Credential;
use reqsign_core::hash::hex_sha256;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, ProvideCredential, Result};
use types::Secret;

/// Trust policies may test this name, so it must not change between releases.
const SESSION_NAME_DEFAULT: &str = "reqsign";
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

/// A client of the Security Token Service. A role is given in the form of a profile.
pub struct Sts<'a> {
    context: &'a Context,
    endpoint: String,
    region: String,
}

impl<'a> Sts<'a> {
    pub fn new(context: &'a Context, config: &AwsConfig, bucket_region: &str) -> Result<Sts<'a>> {
        let mut region = config.region().unwrap_or_else(|| bucket_region.to_owned());
        let regional = amazon_endpoint("sts", &region);
        let has_global = regional.ends_with(".com") && !region.starts_with("us-gov-");
        let endpoint = match config.endpoint("sts") {
            Some(endpoint) => normalized_url(&endpoint).map_err(Error::config_invalid)?,
            None if has_global && config.setting("sts_regional_endpoints").as_deref() == Some("legacy") => {
                region = "us-east-1".to_owned();
                "https://sts.amazonaws.com".to_owned()
            }
            None => regional,
        };
        Ok(Sts { context, endpoint, region })
    }

    pub async fn assume(&self, role: &Section, source: &Credential) -> Result<Credential> {
        let external_id = role.get("external_id").map(|id| format!("&ExternalId={}", encode(id)));
        let form = form("AssumeRole", role) + external_id.as_deref().unwrap_or_default();
        let mut response = self.send_signed(&form, source, Timestamp::now()).await?;
        if response.status().is_client_error()
            && let Some(time) = ServerTime::if_skewed(response.headers(), Timestamp::now())
        {
            response = self.send_signed(&form, source, time.now()).await?;
        }
        self.parse(&response, source.session_token.as_deref().unwrap_or_default())
    }

    pub async fn assume_with_web_identity(&self, role: &Section, token_file: &str) -> Result<Credential> {
        let token = self.context.file_read_as_string(token_file).await;
        let token =
            token.map_err(|error| Error::config_invalid(format!("cannot read {token_file}")).with_source(error))?;
        let form = format!("{}&WebIdentityToken={}", form("AssumeRoleWithWebIdentity", role), encode(token.trim()));
        let response = self.context.http_send_as_string(self.request(&form)?).await?;
        self.parse(&response, token.trim())
    }

    fn request(&self, form: &str) -> Result<Request<Bytes>> {
        let request = Request::post(format!("{}/", self.endpoint))
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header("x-amz-content-sha256", hex_sha256(form.as_bytes()));
        Ok(request.body(Bytes::from(form.to_owned()))?)
    }

    async fn send_signed(&self, form: &str, key: &Credential, time: Timestamp) -> Result<Response<String>> {
        let (mut parts, body) = self.request(form)?.into_parts();
        Variant::Sts.sign(&mut parts, key, &self.region, time)?;
        parts.headers.remove(HOST);
        self.context.http_send_as_string(Request::from_parts(parts, body)).await
    }

    /// Extracts the key. An error does not repeat `sent_token`.
    fn parse(&self, response: &Response<String>, sent_token: &str) -> Result<Credential> {
        let document = roxmltree::Document::parse(response.body()).ok();
        let field = |name: &str| {
            let element = document.as_ref()?.descendants().find(|node| node.tag_name().name() == name)?;
            element.text().map(|text| text.trim().to_owned())
        };
        let status = response.status();
        if !status.is_success() {
            let code = field("Code").unwrap_or_default();
            let reason = format!("{code} {}", field("Message").as_ref().unwrap_or(response.body()));
            let reason = Redactor::new([Secret::new(sent_token)]).redact(&reason);
            let is_transient = status.is_server_error()
                || status == StatusCode::TOO_MANY_REQUESTS
                || matches!(code.as_str(), "Throttling" | "RequestLimitExceeded" | "IDPCommunicationError");
            let message = format!("{} returned {status}: {reason}", self.endpoint);
            return Err(Error::permission_denied(message).set_retryable(is_transient));
        }
        let required =
            |name: &str| field(name).ok_or_else(|| Error::unexpected(format!("{} returned no {name}", self.endpoint)));
        Ok(Credential {
            access_key_id: required("AccessKeyId")?,
            secret_access_key: required("SecretAccessKey")?,
            session_token: Some(required("SessionToken")?),
            expires_in: Some(required("Expiration")?.parse()?),
        })
    }
}

fn form(action: &str, role: &Section) -> String {
    let session = role.get("role_session_name").map_or(SESSION_NAME_DEFAULT, String::as_str);
    let mut form = format!("Action={action}&Version=2011-06-15&RoleSessionName={}", encode(session));
    for (parameter, name) in [("RoleArn", "role_arn"), ("DurationSeconds", "duration_seconds")] {
        form.extend(role.get(name).map(|value| format!("&{parameter}={}", encode(value))));
    }
    form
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
