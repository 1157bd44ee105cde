//! Alibaba Cloud Object Storage Service (OSS), over its native protocol.

use super::options::BucketOptions;
use super::provider::Provider;
use super::request::{Call, Head};
use super::s3::{Address, Credential, endpoint_url, host_of, is_local, service_url};
use super::sign::{Signer, SigningTransport};
use super::{ObjectStore, credential, network};
use crate::error::UfsError;
use crate::key::Key;
use crate::property::{Properties, Setting};
use crate::version::ObjectVersion;
use futures::future::try_join_all;
use reqsign_aliyun_oss::{RequestSigner, SigningVersion};

/// The object type of a symbolic link.
pub(super) const LINK_TYPE: &str = "Symlink";
const LINK_LOOKUPS_IN_FLIGHT: usize = 32;

impl ObjectStore {
    /// Opens an OSS bucket without sending a request. Fails on unusable settings.
    pub(crate) fn oss(properties: &Properties<'_>) -> Result<ObjectStore, UfsError> {
        let uri = properties.uri;
        let address = address(properties)?;
        let options = BucketOptions::from_properties(properties, &Provider::OSS)?;
        if !options.customer_key.is_empty() {
            return Err(properties.invalid(Setting::Encryption, "must be AES256 or KMS"));
        }
        let network =
            network::client(&address.url, options.proxy.as_ref()).map_err(|reason| properties.refuse(reason))?;
        let key = Credential::from_properties(properties)?;
        let keys = credential::alibaba(credential::context(&network), key.as_ref());
        let signer = RequestSigner::new(&uri.bucket).with_region(address.region.as_str());
        let signer = Signer::Oss { keys, signer: signer.with_signing_version(SigningVersion::V4) };
        Ok(address.open(uri, SigningTransport { network, signer, options }, key.as_ref()))
    }
}

pub(super) fn is_link(head: &Head) -> bool {
    head.headers.get("x-oss-object-type").is_some_and(|kind| kind == LINK_TYPE)
}

/// Gives the `links` among the entries of a listing the length and version of their targets, as HEAD and GET do.
pub(super) async fn resolve_links(
    listing: &Call<'_>,
    entries: &mut [ObjectVersion],
    links: &[usize],
) -> Result<(), UfsError> {
    for batch in links.chunks(LINK_LOOKUPS_IN_FLIGHT) {
        let lookups: Vec<_> = batch.iter().map(|index| resolve_link(listing, entries[*index].clone())).collect();
        let targets = try_join_all(lookups).await?;
        for (index, target) in batch.iter().zip(targets) {
            entries[*index] = target;
        }
    }
    Ok(())
}

async fn resolve_link(listing: &Call<'_>, link: ObjectVersion) -> Result<ObjectVersion, UfsError> {
    let Some(key) = link.key.strip_prefix(&listing.bucket.prefix).map(Key::unchecked) else { return Ok(link) };
    match listing.bucket.send_head(listing.verb, &key).await {
        Ok(Some(head)) => Ok(ObjectVersion { key: link.key, ..head.version }),
        Err(error) if error.kind().is_transient() => Err(error),
        // A link without a readable target stays listed, so that the delete of its directory removes it.
        Ok(None) | Err(_) => Ok(link),
    }
}

/// Derives the endpoint from the region, or the region from the endpoint.
pub(super) fn address(properties: &Properties<'_>) -> Result<Address, UfsError> {
    let bucket = &properties.uri.bucket;
    let missing = || properties.invalid(Setting::Region, "is missing");
    let region = properties.text(Setting::Region).map(|region| region.trim_start_matches("oss-"));
    let endpoint = match properties.text(Setting::Endpoint) {
        Some(endpoint) => endpoint.to_owned(),
        None => format!("oss-{}.aliyuncs.com", region.ok_or_else(missing)?),
    };
    let endpoint =
        service_url(&endpoint_url(properties, &endpoint)?, bucket).map_err(|reason| properties.refuse(reason))?;
    let host = host_of(&endpoint).unwrap_or_default();
    let region = region.or_else(|| region_of(&host)).ok_or_else(missing)?;
    let is_path_style = is_local(&endpoint);
    Ok(Address::new(region.to_owned(), endpoint, bucket, is_path_style))
}

fn region_of(host: &str) -> Option<&str> {
    let name = host.strip_prefix("oss-")?.strip_suffix(".aliyuncs.com")?.trim_end_matches("-internal");
    Some(name).filter(|name| !name.starts_with("accelerate"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::uri::StoreUri;
    use std::collections::BTreeMap;

    fn resolve(name: &str, value: &str) -> Option<String> {
        let uri = StoreUri::parse("oss://b").expect("a URI");
        let plain = BTreeMap::from([(format!("fs.oss.{name}"), value.to_owned())]);
        let found = address(&Properties::check(&uri, &plain, &BTreeMap::new()).expect("a known property")).ok()?;
        Some(format!("{} {}", found.region, found.url))
    }

    #[test]
    fn a_region_or_a_regional_endpoint_suffices() {
        assert_eq!(resolve("region", "oss-cn-x").as_deref(), Some("cn-x https://b.oss-cn-x.aliyuncs.com"));
        let internal = resolve("endpoint", "b.oss-cn-x-internal.aliyuncs.com");
        assert_eq!(internal.as_deref(), Some("cn-x https://b.oss-cn-x-internal.aliyuncs.com"));
        assert_eq!(resolve("endpoint", "oss-accelerate.aliyuncs.com"), None);
    }
}
