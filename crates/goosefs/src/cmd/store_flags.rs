//! The flags that select a store as in AWS's tools, and the check of a store while the user waits.

use anyhow::anyhow;
use std::collections::BTreeMap;
use std::time::Duration;
use types::Secret;
use ufs::{StoreSelection, StoreTarget, StoreUri, Verified};

/// A silent host looks like a slow store, so after this time the user gets the likely causes and the wait continues.
const NOTICE_DELAY: Duration = Duration::from_millis(2500);

/// Short forms of the most common store properties.
#[derive(clap::Args, Clone, PartialEq, Eq, Default, Debug)]
pub struct StoreFlags {
    /// URL of the object store, such as http://minio:9000
    #[arg(long, value_name = "URL", aliases = ["url", "s3-endpoint"])]
    endpoint_url: Option<String>,
    /// Region of the bucket
    #[arg(long, alias = "s3-region")]
    region: Option<String>,
    /// AWS profile, from the files of each host that contacts the store
    #[arg(long, alias = "s3-profile")]
    profile: Option<String>,
    /// Use no credentials, for a public bucket
    #[arg(long)]
    no_sign_request: bool,
}

impl StoreFlags {
    /// Adds the flags to the properties of the store at `uri`. Fails if a flag does not apply to that kind of store,
    /// or if a property contradicts it.
    pub fn added_to(
        &self,
        uri: &str,
        mut properties: BTreeMap<String, String>,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        // The profile comes first, because it can set the endpoint's addressing style.
        let flags = [
            ("--profile", self.profile.as_deref().map(StoreSelection::Profile)),
            ("--endpoint-url", self.endpoint_url.as_deref().map(StoreSelection::EndpointUrl)),
            ("--region", self.region.as_deref().map(StoreSelection::Region)),
            ("--no-sign-request", self.no_sign_request.then_some(StoreSelection::Anonymous)),
        ];
        for (flag, selection) in flags {
            let Some(selection) = selection else { continue };
            StoreUri::parse(uri)?;
            let added = selection.properties(uri, &properties);
            properties.extend(added.map_err(|error| anyhow!("cannot use {flag}: {}", error.failure()))?);
        }
        Ok(properties)
    }
}

pub type StoreReport = Verified;

/// Checks a store with this process's environment. Warns if it is silent, or if its prefix is empty.
pub async fn inspect(
    uri: &str,
    properties: &BTreeMap<String, String>,
    secrets: &BTreeMap<String, Secret>,
) -> anyhow::Result<StoreReport> {
    let report = with_notice(StoreTarget::resolve(uri, properties, secrets)?.verify()).await?;
    if report.is_prefix_empty {
        warn_about_empty_prefix(uri);
    }
    Ok(report)
}

/// Waits for the check of a store, and tells the user if it takes long.
pub async fn with_notice<T>(mut check: impl Future<Output = T> + Unpin) -> T {
    if let Ok(outcome) = tokio::time::timeout(NOTICE_DELAY, &mut check).await {
        return outcome;
    }
    eprintln!(
        "Still waiting for a response. Unless the store is just slow, check its endpoint, its region and any \
         firewall, and that credentials are configured: without them, the cloud's metadata service is tried."
    );
    check.await
}

pub fn warn_about_empty_prefix(uri: &str) {
    eprintln!("warning: there are no objects below {uri:?}; if you expected some, check the spelling of the prefix");
}
