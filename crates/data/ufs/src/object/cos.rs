//! Tencent Cloud Object Storage (COS), over its native protocol.

use super::network::Transport;
use super::options::BucketOptions;
use super::provider::Provider;
use super::request::Head;
use super::s3::{Credential, endpoint_url, service_url, virtual_host};
use super::sign::SigningTransport;
use super::{ObjectStore, bad_setting, credential, network};
use crate::error::UfsError;
use crate::property::{Properties, Setting};
use crate::uri::{Scheme, StoreUri};
use std::sync::Arc;

/// Returns whether APPEND Object has created this object. COS does not copy those.
pub(super) fn is_appendable(head: &Head) -> bool {
    head.headers.get("x-cos-object-type").is_some_and(|kind| kind == "appendable")
}

/// The address and credential of a COS bucket.
#[derive(Clone, Debug)]
pub struct CosOptions {
    /// The bucket name, including the account number: `bucket-1250000000`.
    pub bucket: String,
    /// The key prefix, without leading or trailing slashes. May be empty.
    pub prefix: String,
    /// The service URL, with the scheme and without the bucket: `https://cos.ap-guangzhou.myqcloud.com`.
    pub endpoint: String,
    /// With `None`, the first request obtains a credential from the environment or the provider chain.
    pub credential: Option<Credential>,
    /// Whether the bucket is metadata-accelerated. `None`: the first request detects it.
    pub is_accelerated: Option<bool>,
    pub common: BucketOptions,
}

impl CosOptions {
    /// Reads the options from mount properties, for use with [`ObjectStore::cos_with_transport`].
    #[cfg(feature = "test-support")]
    pub fn parse(uri: &str, properties: &std::collections::BTreeMap<String, String>) -> Result<CosOptions, UfsError> {
        CosOptions::from_properties(&Properties::check(&StoreUri::parse(uri)?, properties, &Default::default())?)
    }

    pub(crate) fn from_properties(properties: &Properties<'_>) -> Result<CosOptions, UfsError> {
        let endpoint = match (properties.text(Setting::Endpoint), properties.text(Setting::Region)) {
            (Some(suffix), _) => suffix.trim_start_matches('.').to_owned(),
            (None, Some(region)) => format!("cos.{region}.myqcloud.com"),
            (None, None) => return Err(properties.invalid(Setting::Region, "is missing")),
        };
        let mut bucket = properties.uri.bucket.clone();
        if let Some(app_id) = properties.count(Setting::AppId)?.filter(|_| !has_app_id(&bucket)) {
            bucket = format!("{bucket}-{app_id}");
        }
        Ok(CosOptions {
            bucket,
            prefix: properties.uri.base.clone(),
            endpoint: endpoint_url(properties, &endpoint)?,
            credential: Credential::from_properties(properties)?,
            is_accelerated: properties.flag(Setting::Accelerated)?,
            common: BucketOptions::from_properties(properties, &Provider::COS)?,
        })
    }
}

/// Returns whether the name ends in an account number, which need not be the configured one.
fn has_app_id(bucket: &str) -> bool {
    const DIGITS_MIN: usize = 7;
    bucket.rsplit_once('-').is_some_and(|(_, id)| id.len() >= DIGITS_MIN && id.parse::<u64>().is_ok())
}

impl ObjectStore {
    /// Opens a COS bucket without sending a request. Fails on unusable settings.
    pub fn cos(options: CosOptions) -> Result<ObjectStore, UfsError> {
        ObjectStore::open_cos(options, None)
    }

    /// Opens a COS bucket whose requests go to `transport` instead of the network, for tests.
    #[cfg(feature = "test-support")]
    pub fn cos_with_transport(
        options: CosOptions,
        transport: impl Transport + 'static,
    ) -> Result<ObjectStore, UfsError> {
        ObjectStore::open_cos(options, Some(Arc::new(transport)))
    }

    fn open_cos(options: CosOptions, transport: Option<Arc<dyn Transport>>) -> Result<ObjectStore, UfsError> {
        let CosOptions { bucket, prefix, endpoint, credential: key, is_accelerated, common } = options;
        let uri = StoreUri { scheme: Scheme::Cos, bucket, base: prefix };
        let endpoint = service_url(&endpoint, &uri.bucket).map_err(|reason| bad_setting(&uri, reason))?;
        let url = virtual_host(&endpoint, &uri.bucket);
        let network = match transport {
            Some(transport) => transport,
            None => network::client(&url, common.proxy.as_ref()).map_err(|reason| bad_setting(&uri, reason))?,
        };
        let signer = credential::tencent(credential::context(&network), &common.credential_sources, key.as_ref());
        let signed = SigningTransport { network, signer, options: common };
        Ok(ObjectStore::new(&uri, url, signed, Credential::redactor(key.as_ref()), is_accelerated))
    }
}
