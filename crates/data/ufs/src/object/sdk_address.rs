//! Derives the address of a new S3 mount from the host's AWS settings, by the rules of boto3.

use super::credential::{AwsConfig, amazon_endpoint, with_aws_profile};
use super::s3::{AMAZON_ENDPOINT, REGION_DEFAULT, endpoint_url, host_of, is_local, normalized_url};
use super::sign::Region;
use crate::error::UfsError;
use crate::property::{Properties, Setting};
use reqsign_core::{Context, OsEnv};
use types::Endpoint;

/// Reads this process's settings, for the profile that the mount selects.
pub fn host_config(given: &Properties<'_>) -> AwsConfig {
    AwsConfig::read(with_aws_profile(Context::new().with_env(OsEnv), given.text(Setting::Profile)))
}

/// Returns the settings to record, each of which applies only if the mount does not have it.
pub fn resolve(given: &Properties<'_>, config: &AwsConfig) -> Result<Vec<(Setting, String)>, UfsError> {
    let refuse = |reason| given.refuse(reason);
    let has_key = given.text(Setting::KeyId).is_some();
    let own_endpoint = given.text(Setting::Endpoint);
    if given.text(Setting::Profile).is_some() || (!has_key && own_endpoint.is_none()) {
        config.check_profile().map_err(refuse)?;
    }
    let mut region = given.text(Setting::Region).map(str::to_owned);
    if !has_key || own_endpoint.is_none() {
        region = region.or_else(|| config.region());
    }
    let mut settings: Vec<_> = region.iter().map(|name| (Setting::Region, name.clone())).collect();
    let is_path_style = match own_endpoint {
        Some(endpoint) => lacks_subdomains(&endpoint_url(given, endpoint)?),
        None => {
            let endpoint = default_endpoint(config, region.as_deref(), has_key).map_err(refuse)?;
            settings.push((Setting::Endpoint, endpoint.clone()));
            is_path_style(config, &endpoint, &given.uri.bucket)
        }
    };
    if is_path_style {
        settings.push((Setting::PathStyle, true.to_string()));
    }
    Ok(settings)
}

fn default_endpoint(config: &AwsConfig, region: Option<&str>, has_key: bool) -> Result<String, String> {
    match config.s3_endpoint() {
        Some(endpoint) if !has_key => checked_url(&endpoint),
        Some(_) if region.is_none() => Err(
            "a namespace's own key is not sent to the endpoint in the environment; pass --endpoint-url, or --region for \
             Amazon S3"
                .to_owned(),
        ),
        Some(_) | None => endpoint_at_amazon(config, region.unwrap_or(REGION_DEFAULT)),
    }
}

fn endpoint_at_amazon(config: &AwsConfig, region: &str) -> Result<String, String> {
    if !Region::is_valid(region) {
        return Err(format!("{region:?} is not a region; use a name such as eu-west-1"));
    }
    let is_dual_stack = config.is_on("use_dualstack_endpoint") || config.is_on("s3.use_dualstack_endpoint");
    let fips = if config.is_on("use_fips_endpoint") { "-fips" } else { "" };
    let dual_stack = if is_dual_stack { ".dualstack" } else { "" };
    let service = format!("s3{fips}{dual_stack}");
    let endpoint = amazon_endpoint(&service, region);
    // The general name lets a later correction of the region move the endpoint too.
    Ok(if service == "s3" && endpoint.ends_with(".amazonaws.com") { AMAZON_ENDPOINT.to_owned() } else { endpoint })
}

/// Returns whether a mount without a region gets this endpoint from Amazon's defaults, and not by a user's choice.
pub fn is_default_endpoint(config: &AwsConfig, endpoint: &str) -> bool {
    endpoint == AMAZON_ENDPOINT || endpoint_at_amazon(config, REGION_DEFAULT).is_ok_and(|default| default == endpoint)
}

/// Normalises an endpoint that is going to be recorded and printed.
pub fn checked_url(endpoint: &str) -> Result<String, String> {
    if endpoint.contains(['@', '?']) {
        return Err("an endpoint must not contain a credential or a query; remove it".to_owned());
    }
    normalized_url(endpoint)
}

/// Returns whether requests to `endpoint` name the bucket in their path instead of their host.
pub fn is_path_style(config: &AwsConfig, endpoint: &str, bucket: &str) -> bool {
    if bucket.contains(|letter: char| letter == '_' || letter.is_ascii_uppercase()) {
        return true;
    }
    let host = host_of(endpoint).unwrap_or_default();
    match config.profile_value("s3.addressing_style").as_deref() {
        Some("path") => true,
        Some("virtual") => false,
        // Amazon prefers the bucket in the host, and the other providers require it.
        Some(_) | None => Endpoint::parse(&host).service().is_none(),
    }
}

/// Recognises the name of a container or service, such as `minio`.
fn lacks_subdomains(endpoint: &str) -> bool {
    !is_local(endpoint) && host_of(endpoint).is_some_and(|host| !host.contains('.'))
}
