//! Amazon S3 and compatible stores.

use super::credential::{AwsConfig, amazon_endpoint, with_aws_profile};
use super::fail::Redactor;
use super::options::BucketOptions;
use super::provider::Provider;
use super::sdk_address::is_default_endpoint;
use super::sign::{Region, SigningTransport};
use super::{ObjectStore, bad_setting, credential, network};
use crate::error::{Failure, UfsError};
use crate::property::{Properties, Setting};
use crate::uri::{Scheme, StoreUri};
use reqsign_core::{Context, OsEnv};
use rustls::pki_types::CertificateDer;
use std::net::IpAddr;
use types::Secret;

/// Most stores do not check the region, and Amazon's response names the right one.
pub(super) const REGION_DEFAULT: &str = "us-east-1";
/// Stands for Amazon's endpoint in the bucket's region.
pub(super) const AMAZON_ENDPOINT: &str = "https://s3.amazonaws.com";

/// The address and credential of an S3 bucket.
#[derive(Clone, Debug)]
pub struct S3Options {
    pub bucket: String,
    /// The key prefix, without leading or trailing slashes. May be empty.
    pub prefix: String,
    /// The service URL, including the scheme. `None` selects the AWS endpoint of the region.
    pub endpoint: Option<String>,
    /// With `None`, the region comes from the environment.
    pub region: Option<String>,
    /// Puts the bucket in the URL's path instead of its host name.
    pub is_path_style: bool,
    /// With `None`, the first request obtains a credential from the environment or the provider chain.
    pub credential: Option<Credential>,
    pub common: BucketOptions,
}

/// An access key.
#[derive(Clone, Debug)]
pub struct Credential {
    pub id: Secret,
    pub key: Secret,
    pub token: Option<Secret>,
}

impl Credential {
    /// Reads the credential, if any. The id and key must be set together, and a token requires both.
    pub(super) fn from_properties(properties: &Properties<'_>) -> Result<Option<Credential>, UfsError> {
        match (properties.secret(Setting::KeyId)?, properties.secret(Setting::Key)?, properties.secret(Setting::Token)?)
        {
            (None, None, None) => Ok(None),
            (Some(id), Some(key), token) => Ok(Some(Credential { id, key, token })),
            _ => {
                let (id, key) = (properties.name(Setting::KeyId), properties.name(Setting::Key));
                Err(properties.refuse(format!("the credential is incomplete; set both {id} and {key}")))
            }
        }
    }

    pub(super) fn redactor(credential: Option<&Credential>) -> Redactor {
        Redactor::new(credential.into_iter().flat_map(|credential| {
            [Some(credential.id.clone()), Some(credential.key.clone()), credential.token.clone()].into_iter().flatten()
        }))
    }

    /// Returns the id, key and token in plain text.
    pub(super) fn exposed(&self) -> (&str, &str, &str) {
        (
            self.id.expose_str().unwrap_or(""),
            self.key.expose_str().unwrap_or(""),
            self.token.as_ref().and_then(Secret::expose_str).unwrap_or(""),
        )
    }
}

impl S3Options {
    pub(crate) fn from_properties(properties: &Properties<'_>) -> Result<S3Options, UfsError> {
        let endpoint = properties.text(Setting::Endpoint).map(|text| endpoint_url(properties, text)).transpose()?;
        let region = properties.text(Setting::Region).map(str::to_owned);
        let mut common = BucketOptions::from_properties(properties, &Provider::S3)?;
        common.lacks_region = region.is_none();
        Ok(S3Options {
            bucket: properties.uri.bucket.clone(),
            prefix: properties.uri.base.clone(),
            region: region.or_else(|| endpoint.as_ref().map(|_| REGION_DEFAULT.to_owned())),
            is_path_style: properties.flag(Setting::PathStyle)?.unwrap_or(endpoint.as_deref().is_some_and(is_local)),
            endpoint,
            credential: Credential::from_properties(properties)?,
            common,
        })
    }

    /// Fills in the region and endpoint from the host's AWS configuration and from AWS's defaults.
    ///
    /// Only mounts without a recorded address need this, and they must keep theirs. `sdk_address` serves new mounts.
    pub(super) fn address(&self, config: &AwsConfig) -> Result<Address, String> {
        let region = self.region.clone().or_else(|| config.region());
        let region =
            region.ok_or("the region is missing; set goosefs.underfs.s3.region or goosefs.underfs.s3.endpoint")?;
        // A mount's own key is never sent to an endpoint that only the environment names.
        let ambient = config.s3_endpoint().filter(|_| self.credential.is_none());
        // In path style, a host that starts with the bucket's name is a coincidence.
        let configured = self.endpoint.clone().or(ambient).map(|endpoint| match self.is_path_style {
            true => normalized_url(&endpoint),
            false => service_url(&endpoint, &self.bucket),
        });
        let configured = configured.transpose()?;
        let endpoint = match configured.filter(|endpoint| endpoint != AMAZON_ENDPOINT) {
            Some(endpoint) => endpoint,
            None => amazon_endpoint("s3", &region),
        };
        // A wildcard certificate does not cover a bucket name with dots.
        let is_path_style =
            self.is_path_style || self.bucket.contains('.') || (self.endpoint.is_none() && is_local(&endpoint));
        Ok(Address::new(region, endpoint, &self.bucket, is_path_style))
    }
}

/// The location of a bucket whose objects are read as in S3.
pub(super) struct Address {
    pub region: String,
    pub endpoint: String,
    /// The endpoint combined with the bucket.
    pub url: String,
}

impl Address {
    pub fn new(region: String, endpoint: String, bucket: &str, is_path_style: bool) -> Address {
        let url = if is_path_style { format!("{endpoint}/{bucket}") } else { virtual_host(&endpoint, bucket) };
        Address { region, endpoint, url }
    }

    /// Opens the bucket. Its errors do not show `key`.
    pub fn open(self, uri: &StoreUri, signed: SigningTransport, key: Option<&Credential>) -> ObjectStore {
        ObjectStore::new(uri, self.url, signed, Credential::redactor(key), Some(false))
    }
}

pub(super) fn is_local(endpoint: &str) -> bool {
    host_of(endpoint).is_some_and(|host| host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok())
}

/// Validates a configured endpoint and gives it the configured scheme if it has none.
pub(super) fn endpoint_url(properties: &Properties<'_>, endpoint: &str) -> Result<String, UfsError> {
    let https = properties.flag(Setting::Https)?;
    let url = with_scheme(endpoint, if https == Some(false) { "http" } else { "https" });
    if host_of(&url).is_none() {
        return Err(properties.invalid(Setting::Endpoint, &format!("is no endpoint: {url:?}")));
    }
    if https == Some(true) && !url.starts_with("https://") {
        return Err(
            properties.invalid(Setting::Https, &format!("is true, but the endpoint is {url}; change one of them"))
        );
    }
    Ok(url)
}

fn with_scheme(endpoint: &str, scheme: &str) -> String {
    if endpoint.contains("://") { endpoint.to_owned() } else { format!("{scheme}://{endpoint}") }
}

/// Normalises an endpoint, and removes a leading bucket name from its host.
pub(super) fn service_url(endpoint: &str, bucket: &str) -> Result<String, String> {
    normalized_url(&with_scheme(endpoint, "https").replacen(&format!("//{bucket}."), "//", 1))
}

/// Normalises an endpoint as the HTTP client will, since the host is signed.
pub(super) fn normalized_url(endpoint: &str) -> Result<String, String> {
    let url = reqwest::Url::parse(&with_scheme(endpoint, "https"));
    let url = url.map_err(|error| format!("the endpoint {endpoint:?} is invalid: {error}"))?;
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

pub(super) fn virtual_host(endpoint: &str, bucket: &str) -> String {
    endpoint.replacen("//", &format!("//{bucket}."), 1)
}

/// Returns the host of an HTTP or HTTPS URL, or `None` for any other input.
pub(super) fn host_of(endpoint: &str) -> Option<String> {
    let uri: http::Uri = endpoint.parse().ok()?;
    let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
    uri.host().filter(|host| is_http && !host.is_empty()).map(str::to_owned)
}

fn ca_bundle(config: &AwsConfig) -> Result<network::Bundle, String> {
    if let Some(path) = config.setting("ca_bundle") {
        return network::read_bundle(&path);
    }
    // This variable is often set for other programs, and may name a directory, or a file that is of no use.
    let bundle = config.variable("REQUESTS_CA_BUNDLE").and_then(|path| network::read_bundle(&path).ok());
    let is_usable = |certificate: &CertificateDer<'_>| webpki::anchor_from_trusted_cert(certificate).is_ok();
    Ok(bundle.into_iter().flatten().filter(is_usable).collect())
}

impl ObjectStore {
    /// Opens an S3 bucket without sending a request. Fails on unusable settings.
    pub fn s3(options: S3Options) -> Result<ObjectStore, UfsError> {
        let uri = StoreUri { scheme: Scheme::S3, bucket: options.bucket.clone(), base: options.prefix.clone() };
        let config =
            AwsConfig::read(with_aws_profile(Context::new().with_env(OsEnv), options.common.profile.as_deref()));
        let address = options.address(&config).map_err(|reason| bad_setting(&uri, reason))?;
        let has_default_region = options.common.lacks_region
            && options.endpoint.as_deref().is_some_and(|endpoint| is_default_endpoint(&config, endpoint));
        let (key, common) = (options.credential.as_ref(), options.common);
        let bundle = ca_bundle(&config).map_err(|reason| bad_setting(&uri, reason))?;
        let network = network::client_trusting(&address.url, common.proxy.as_ref(), &bundle)
            .map_err(|reason| bad_setting(&uri, reason))?;
        let region = Region::new(&address.region, &address.url);
        let region = if has_default_region { region.into_default() } else { region };
        let context = with_aws_profile(credential::context(&network), common.profile.as_deref());
        let signer = credential::aws(context, &common.credential_sources, key, region);
        let signed = SigningTransport { network, signer, options: common };
        Ok(address.open(&uri, signed, key))
    }

    /// Adds a remedy to a failure to reach the store, if the region is a guess.
    pub(crate) fn explain_region(&self, failure: Failure) -> Failure {
        match &self.bucket.region {
            Some(region) => region.explain(failure),
            None => failure,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn url(uri: &str, properties: &[(&str, &str)]) -> String {
        let uri = StoreUri::parse(uri).expect("a URI");
        let plain = properties.iter().map(|(name, value)| (format!("fs.s3a.{name}"), value.to_string())).collect();
        let options = S3Options::from_properties(&Properties::check(&uri, &plain, &BTreeMap::new()).expect("known"));
        options.expect("valid").address(&AwsConfig::read(Context::new())).expect("an address").url
    }

    #[test]
    fn the_url_follows_the_region_and_the_bucket_name() {
        assert_eq!(url("s3://b", &[("endpoint.region", "eu-west-1")]), "https://b.s3.eu-west-1.amazonaws.com");
        assert_eq!(url("s3://b", &[("endpoint.region", "cn-north-1")]), "https://b.s3.cn-north-1.amazonaws.com.cn");
        assert_eq!(url("s3://a.b", &[("endpoint.region", "eu-west-1")]), "https://s3.eu-west-1.amazonaws.com/a.b");
        assert_eq!(url("s3://b", &[("endpoint", "b.store.test:443/")]), "https://b.store.test");
        assert_eq!(url("s3://b", &[("endpoint", "[::1]:9"), ("connection.ssl.enabled", "false")]), "http://[::1]:9/b");
    }

    #[test]
    fn path_style_keeps_a_host_that_starts_with_the_bucket_name() {
        let properties = [("endpoint", "minio.s3.test"), ("path.style.access", "true")];
        assert_eq!(url("s3://minio", &properties), "https://minio.s3.test/minio");
    }

    #[test]
    fn a_per_bucket_option_applies_to_its_bucket_only() {
        let properties = [("endpoint", "all.test"), ("bucket.b.endpoint", "own.test")];
        assert_eq!(url("s3://b", &properties), "https://b.own.test");
        assert_eq!(url("s3://c", &properties), "https://c.all.test");
    }
}
