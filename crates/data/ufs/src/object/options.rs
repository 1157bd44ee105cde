//! Mount options that S3 and COS share: encryption, storage class, part size, credential providers and proxy.

use super::ObjectStore;
use super::checksum::content_md5;
use super::multipart::{PART_BYTES_MAX, PART_BYTES_MIN};
use super::part::to_u64;
use super::provider::Provider;
use crate::error::UfsError;
use crate::percent;
use crate::property::{CredentialSource, Properties, Setting, credential_sources};
use crate::uri::StoreUri;
use http::{HeaderMap, HeaderValue};
use reqsign_core::hash::{base64_decode, base64_encode};
use std::collections::BTreeMap;
use std::fmt;

/// Options of a bucket beyond its address and key. They are read from mount properties; the default sets none.
#[derive(Clone, Debug, Default)]
pub struct BucketOptions {
    part_bytes: Option<u64>,
    pub(super) parts_in_flight: Option<usize>,
    /// The length in bytes from which copies use parts.
    pub(super) copy_threshold: Option<u64>,
    pub(super) credential_sources: Vec<CredentialSource>,
    /// The AWS profile that the mount selects.
    pub(super) profile: Option<String>,
    /// The mount's properties name no region.
    pub(super) lacks_region: bool,
    pub(super) proxy: Option<Proxy>,
    /// Headers for encryption with a key that the store manages.
    pub(super) encryption: HeaderMap,
    /// SSE-C headers, which reads need too.
    pub(super) customer_key: HeaderMap,
    pub(super) acl: HeaderMap,
    pub(super) request_payer: HeaderMap,
    /// The user vouches for a server whose vendor is unknown; see [`Provider::enforces_conditions`].
    pub(super) enforces_conditions: bool,
    storage_class: HeaderMap,
}

/// The URL of an HTTP proxy, which may contain a password.
#[derive(Clone)]
pub(super) struct Proxy(pub reqwest::Url);

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.origin().ascii_serialization())
    }
}

impl BucketOptions {
    pub(super) fn from_properties(properties: &Properties<'_>, provider: &Provider) -> Result<BucketOptions, UfsError> {
        let header = |setting, suffix, value| headers(properties, provider, setting, [(suffix, value)]);
        let smallest_part = provider.part_bytes_min;
        let sources = credential_sources(properties.text(Setting::Providers).unwrap_or(""));
        let class = properties.text(Setting::StorageClass).map(str::to_ascii_uppercase);
        let payer = (properties.flag(Setting::RequesterPays)? == Some(true)).then(|| "requester".to_owned());
        let mut options = BucketOptions {
            // Hadoop's connectors also adjust a size that the store would reject.
            part_bytes: properties.size(Setting::PartSize)?.map(|size| size.clamp(smallest_part, PART_BYTES_MAX)),
            parts_in_flight: properties.count(Setting::PartsInFlight)?,
            copy_threshold: properties.size(Setting::CopyThreshold)?,
            credential_sources: sources.map_err(|reason| properties.invalid(Setting::Providers, &reason))?,
            profile: properties.text(Setting::Profile).map(str::to_owned),
            proxy: proxy(properties)?,
            acl: header(Setting::Acl, "acl", properties.text(Setting::Acl).map(canned_acl))?,
            request_payer: header(Setting::RequesterPays, "request-payer", payer)?,
            enforces_conditions: properties.flag(Setting::EnforcesConditions)? == Some(true),
            storage_class: header(Setting::StorageClass, "storage-class", class)?,
            ..BucketOptions::default()
        };
        if options.profile.is_some() && !options.credential_sources.is_empty() {
            return Err(properties.invalid(Setting::Providers, "and a profile are both set; remove one"));
        }
        if options.profile.is_some() && properties.text(Setting::KeyId).is_none() {
            options.credential_sources = vec![CredentialSource::Profile, CredentialSource::Instance];
        }
        if properties.flag(Setting::Anonymous)? == Some(true) {
            options.credential_sources = vec![CredentialSource::Anonymous];
        }
        options.read_encryption(properties, provider)?;
        Ok(options)
    }

    /// Returns the size of the first parts of an upload.
    pub(super) fn part_bytes(&self) -> u64 {
        self.part_bytes.unwrap_or(to_u64(PART_BYTES_MIN))
    }

    pub(super) fn has_part_size(&self) -> bool {
        self.part_bytes.is_some()
    }

    /// Returns whether the mount has chosen this storage class.
    pub(super) fn has_class(&self, class: &[u8]) -> bool {
        self.storage_class.values().any(|chosen| chosen.as_bytes().eq_ignore_ascii_case(class))
    }

    pub(super) fn new_object_headers(&self) -> HeaderMap {
        let mut headers = self.marker_headers();
        headers.extend(self.storage_class.clone());
        headers
    }

    /// Directory markers get no storage class: an archived marker could not be renamed.
    pub(super) fn marker_headers(&self) -> HeaderMap {
        let all = [&self.encryption, &self.customer_key, &self.acl].into_iter().flatten();
        all.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    fn read_encryption(&mut self, properties: &Properties<'_>, provider: &Provider) -> Result<(), UfsError> {
        let key = properties.text(Setting::EncryptionKey);
        let implied = (properties.flag(Setting::Encrypt)? == Some(true)).then_some("AES256");
        let method = properties.text(Setting::Encryption).or(implied).map(str::to_ascii_uppercase);
        let context = properties.text(Setting::EncryptionContext);
        let is_kms = method.as_deref().is_some_and(|method| method.ends_with("KMS"));
        if context.is_some() && !is_kms {
            return Err(properties.invalid(Setting::EncryptionContext, "requires the algorithm SSE-KMS"));
        }
        let algorithm = match method.as_deref() {
            None => None,
            Some("AES256" | "SSE-S3" | "SSE-COS") => Some("AES256"),
            Some("SSE-KMS" | "KMS") if provider.kms_algorithm.is_some() => provider.kms_algorithm,
            Some("DSSE-KMS") if provider.dual_kms_algorithm.is_some() => provider.dual_kms_algorithm,
            Some("SSE-C") => {
                self.customer_key = customer_key(properties, provider, key)?;
                return Ok(());
            }
            Some(other) => {
                let reason = format!("is {other:?}, which is not supported; use SSE-S3, SSE-COS, SSE-KMS or SSE-C");
                return Err(properties.invalid(Setting::Encryption, &reason));
            }
        };
        if key.is_some() && !is_kms {
            return Err(properties.invalid(Setting::EncryptionKey, "requires the algorithm SSE-KMS or SSE-C"));
        }
        let values = [
            ("server-side-encryption", algorithm.map(str::to_owned)),
            (provider.kms_key_header, key.map(str::to_owned)),
            ("server-side-encryption-context", context.map(|context| base64_encode(context.as_bytes()))),
        ];
        self.encryption = headers(properties, provider, Setting::EncryptionKey, values)?;
        Ok(())
    }
}

/// Returns the `server-side-encryption` header that a mount sends with new objects, such as `AES256` or `aws:kms`.
/// Returns `None` for SSE-C, and for a mount that leaves encryption to the bucket. It needs no secrets.
pub fn encryption_algorithm(uri: &str, properties: &BTreeMap<String, String>) -> Option<String> {
    let (uri, secrets, mut options) = (StoreUri::parse(uri).ok()?, BTreeMap::new(), BucketOptions::default());
    let provider = Provider::of_scheme(uri.scheme)?;
    options.read_encryption(&Properties::check(&uri, properties, &secrets).ok()?, provider).ok()?;
    Some(options.encryption.get(provider.header("server-side-encryption"))?.to_str().ok()?.to_owned())
}

/// Returns the storage class that a mount requests for new objects, if any. It needs no secrets.
pub fn new_object_class(uri: &str, properties: &BTreeMap<String, String>) -> Option<String> {
    let uri = StoreUri::parse(uri).ok()?;
    Properties::check(&uri, properties, &BTreeMap::new()).ok()?.text(Setting::StorageClass).map(str::to_ascii_uppercase)
}

impl ObjectStore {
    /// Returns whether the mount names this KMS key for new objects.
    pub fn uses_kms_key(&self, key_id: &str) -> bool {
        let name = self.bucket.provider.header(self.bucket.provider.kms_key_header);
        self.bucket.options.encryption.get(name).is_some_and(|own| own == key_id)
    }
}

fn customer_key(properties: &Properties<'_>, provider: &Provider, key: Option<&str>) -> Result<HeaderMap, UfsError> {
    let raw = key.and_then(|key| base64_decode(key).ok()).filter(|raw| raw.len() == 32);
    let raw = raw.ok_or_else(|| properties.invalid(Setting::EncryptionKey, "must be a 256-bit key in base 64"))?;
    let values = [
        ("server-side-encryption-customer-algorithm", Some("AES256".to_owned())),
        ("server-side-encryption-customer-key", Some(base64_encode(&raw))),
        ("server-side-encryption-customer-key-md5", Some(content_md5(&raw))),
    ];
    headers(properties, provider, Setting::EncryptionKey, values)
}

/// Builds vendor headers from the values that are set. `Debug` does not show their values.
fn headers<const N: usize>(
    properties: &Properties<'_>,
    provider: &Provider,
    setting: Setting,
    values: [(&str, Option<String>); N],
) -> Result<HeaderMap, UfsError> {
    let mut headers = HeaderMap::new();
    for (suffix, value) in values {
        let Some(value) = value else { continue };
        let mut value =
            HeaderValue::try_from(value).map_err(|_| properties.invalid(setting, "is not printable text"))?;
        value.set_sensitive(true);
        headers.insert(provider.header(suffix), value);
    }
    Ok(headers)
}

/// Converts S3A's spelling (`BucketOwnerFullControl`) to the protocol's (`bucket-owner-full-control`).
fn canned_acl(name: &str) -> String {
    let mut acl = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !acl.is_empty() {
            acl.push('-');
        }
        acl.push(letter.to_ascii_lowercase());
    }
    acl
}

fn proxy(properties: &Properties<'_>) -> Result<Option<Proxy>, UfsError> {
    let Some(host) = properties.text(Setting::ProxyHost) else { return Ok(None) };
    let invalid = || properties.invalid(Setting::ProxyHost, "and the proxy port do not form a valid host:port");
    let port = properties.count(Setting::ProxyPort)?.unwrap_or(80);
    let url = reqwest::Url::parse(&format!("http://{host}:{port}"));
    let mut url = url.ok().filter(|url| url.path() == "/").ok_or_else(invalid)?;
    let encoded = |setting| properties.text(setting).map(percent::encode);
    if let Some(user) = encoded(Setting::ProxyUser) {
        let password = encoded(Setting::ProxyPassword);
        url.set_username(&user).and_then(|()| url.set_password(password.as_deref())).map_err(|()| invalid())?;
    }
    Ok(Some(Proxy(url)))
}
