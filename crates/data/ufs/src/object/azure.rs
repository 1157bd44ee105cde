//! Azure Blob Storage. See `design/under-stores.md`.
//!
//! A container is a [`super::Bucket`], with the same writers, readers and transports as any other. Where Azure's request
//! differs from S3's only in its headers, `transport` translates it. The other modules build the remaining requests.

pub(super) mod batch;
pub(super) mod blocks;
pub(super) mod copy;
mod headers;
pub(super) mod hierarchy;
pub(super) mod list;
pub(super) mod order;
mod transport;

pub(super) use transport::BlobTransport;

use super::fail::Redactor;
use super::options::BucketOptions;
use super::provider::Provider;
use super::s3::{endpoint_url, normalized_url};
use super::sign::{Signer, SigningTransport};
use super::{ObjectStore, credential, network};
use crate::error::UfsError;
use crate::property::{Properties, Setting};
use reqsign_azure_storage::Credential;
use reqsign_core::hash::base64_decode;
use types::Secret;

impl ObjectStore {
    /// Opens a container without sending a request. Fails on unusable settings.
    pub(crate) fn azure(properties: &Properties<'_>) -> Result<ObjectStore, UfsError> {
        let uri = properties.uri;
        let container = uri.bucket_name();
        let account = account(properties)?;
        let endpoint = endpoint(properties, account)?;
        let url = format!("{endpoint}/{container}");
        let options = BucketOptions::from_properties(properties, &Provider::AZURE)?;
        let network = network::client(&url, options.proxy.as_ref()).map_err(|reason| properties.refuse(reason))?;
        let keys = credential::azure(credential::context(&network), mount_key(properties, account)?);
        let signer = Signer::Azure { keys, container: container.to_owned() };
        let secrets = [properties.text(Setting::Key), properties.text(Setting::SasToken).and_then(signature_of)];
        let redactor = Redactor::new(secrets.into_iter().flatten().map(Secret::new));
        let is_hierarchical = properties.flag(Setting::Accelerated)?;
        Ok(ObjectStore::new(uri, url, SigningTransport { network, signer, options }, redactor, is_hierarchical))
    }
}

pub(super) fn account<'a>(properties: &Properties<'a>) -> Result<&'a str, UfsError> {
    let invalid = |reason: &str| Err(properties.invalid(Setting::Account, reason));
    match (properties.uri.account(), properties.text(Setting::Account)) {
        (Some(addressed), Some(set)) if addressed != set => invalid("differs from the account in the address"),
        (Some(addressed), _) => Ok(addressed),
        (None, Some(set)) if set.bytes().all(|byte| byte.is_ascii_alphanumeric()) => Ok(set),
        (None, Some(_)) => invalid("may contain only letters and digits"),
        (None, None) => invalid("is missing; set it, or use abfss://CONTAINER@ACCOUNT.dfs.core.windows.net"),
    }
}

/// Returns the URL of the account's blob service.
pub(super) fn endpoint(properties: &Properties<'_>, account: &str) -> Result<String, UfsError> {
    let default = format!("{account}.blob.core.windows.net");
    let endpoint = properties.text(Setting::Endpoint).or(properties.uri.account_host()).unwrap_or(&default);
    if endpoint.contains(['?', '@']) {
        return Err(properties.invalid(Setting::Endpoint, "must not contain a credential; pass it as a secret"));
    }
    let url = endpoint_url(properties, &endpoint.replacen(".dfs.", ".blob.", 1))?;
    normalized_url(&url).map_err(|reason| properties.refuse(reason))
}

fn mount_key(properties: &Properties<'_>, account: &str) -> Result<Option<Credential>, UfsError> {
    let is_sas = |token: &str| signature_of(token).is_some() && token.bytes().all(|byte| byte.is_ascii_graphic());
    match (properties.text(Setting::Key), properties.text(Setting::SasToken)) {
        (None, None) => Ok(None),
        (Some(key), None) if base64_decode(key).is_ok() => Ok(Some(Credential::with_shared_key(account, key))),
        (Some(_), None) => Err(properties.invalid(Setting::Key, "must be an account key, in base 64")),
        (None, Some(token)) if is_sas(token) && !token.contains("://") => Ok(Some(Credential::with_sas_token(token))),
        (None, Some(_)) => Err(properties.invalid(Setting::SasToken, "must be the query of a SAS URL: sv=...&sig=...")),
        (Some(_), Some(_)) => Err(properties.invalid(Setting::SasToken, "and an account key are both set; remove one")),
    }
}

fn signature_of(token: &str) -> Option<&str> {
    token.split(['?', '&']).find_map(|parameter| parameter.strip_prefix("sig="))
}

/// Converts an HTTP date, which Azure also uses in documents, to nanoseconds since 1970.
fn time_ns(text: &str) -> Option<i128> {
    jiff::fmt::rfc2822::parse(text).ok().map(|time| time.timestamp().as_nanosecond())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::uri::StoreUri;
    use std::collections::BTreeMap;

    const ADDRESS: &str = "abfs://box@lake.dfs.core.chinacloudapi.cn/p";

    /// Returns the endpoint and whether the mount has a key, or the error.
    fn resolve(address: &str, name: &str, value: &str) -> String {
        let resolve = || -> Result<String, UfsError> {
            let uri = StoreUri::parse(address)?;
            let plain = BTreeMap::new();
            let secrets = BTreeMap::from([(name.to_owned(), Secret::new(value))]);
            let properties = Properties::check(&uri, &plain, &secrets)?;
            let account = account(&properties)?;
            Ok(format!("{} {}", endpoint(&properties, account)?, mount_key(&properties, account)?.is_some()))
        };
        resolve().unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn the_account_selects_the_endpoint_and_the_key() {
        let found = resolve("az://box", "goosefs.underfs.azure.account", "lake");
        assert_eq!(found, "https://lake.blob.core.windows.net false");
        for (account, applies) in [("lake", true), ("other", false)] {
            let name = format!("fs.azure.account.key.{account}.dfs.core.chinacloudapi.cn");
            assert!(crate::is_secret(&name));
            assert_eq!(resolve(ADDRESS, &name, "aGk="), format!("https://lake.blob.core.chinacloudapi.cn {applies}"));
        }
    }

    #[test]
    fn unusable_settings_are_explained_without_their_secrets() {
        for (address, name, value, expected) in [
            ("az://box", "fs.azure.account.key", "hush", "azure.account is missing"),
            ("az://box/p?sv=1&sig=hush", "fs.azure.account.key", "aGk=", "secret property"),
            ("az://box:hush@lake.dfs.test", "fs.azure.account.key", "aGk=", "secret property"),
            ("wasbs://box@lake.blob.test/?sig=hush", "fs.azure.account.key", "aGk=", "use abfss://"),
            (ADDRESS, "fs.azure.account.key", "hush!", "base 64"),
            (ADDRESS, "fs.azure.sas.fixed.token", "hush", "the query of a SAS URL"),
            (ADDRESS, "fs.azure.sas.fixed.token", "", "is empty"),
            (ADDRESS, "goosefs.underfs.azure.account", "other", "differs"),
            (ADDRESS, "goosefs.underfs.azure.endpoint", "lake.test?sig=hush", "must not contain a credential"),
            (ADDRESS, "fs.azure.account.oauth2.client.secret", "hush", "affects security"),
        ] {
            let error = resolve(address, name, value);
            assert!(error.contains(expected) && !error.contains("hush"), "{error}");
        }
    }
}
