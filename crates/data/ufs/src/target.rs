//! Decides once which service a new mount addresses.
//!
//! An S3 URI names only a bucket, and the environment may supply the endpoint. A mount records that endpoint among its
//! properties, so a server that starts with other variables cannot serve another bucket of the same name.

use crate::error::UfsError;
use crate::object::{endpoint_of, sdk_address};
use crate::property::{Properties, S3_PROFILE, Setting};
use crate::uri::{Scheme, StoreUri};
use std::collections::BTreeMap;
use types::Secret;

/// A store whose address no longer depends on the environment.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoreTarget {
    pub uri: String,
    /// The URL of the service. `None` for a store that is not an object store.
    pub endpoint: Option<String>,
    /// The given properties, and those that record the address.
    pub properties: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, Secret>,
}

impl StoreTarget {
    /// Completes the address from this process's variables and AWS files. Sends no request.
    pub fn resolve(
        uri: &str,
        properties: &BTreeMap<String, String>,
        secrets: &BTreeMap<String, Secret>,
    ) -> Result<StoreTarget, UfsError> {
        let parsed = StoreUri::parse(uri)?;
        let given = Properties::check(&parsed, properties, secrets)?;
        let mut recorded = properties.clone();
        // An empty endpoint asks each server to follow its own environment.
        let is_left_open = properties.get(given.name(Setting::Endpoint)).is_some_and(String::is_empty);
        if parsed.scheme == Scheme::S3 && !is_left_open {
            let address = sdk_address::resolve(&given, &sdk_address::host_config(&given))?;
            let missing = address.into_iter().filter(|(setting, _)| given.text(*setting).is_none());
            recorded.extend(missing.map(|(setting, value)| (given.name(setting).to_owned(), value)));
        }
        StoreTarget::existing(uri, &recorded, secrets)
    }

    /// Describes the store of an existing mount, and adds no property.
    pub fn existing(
        uri: &str,
        properties: &BTreeMap<String, String>,
        secrets: &BTreeMap<String, Secret>,
    ) -> Result<StoreTarget, UfsError> {
        let endpoint = endpoint_of(&Properties::check(&StoreUri::parse(uri)?, properties, secrets)?)?;
        Ok(StoreTarget { uri: uri.to_owned(), endpoint, properties: properties.clone(), secrets: secrets.clone() })
    }

    /// Returns the same S3 store with another region. A store at one of Amazon's regional endpoints stays as it is,
    /// because its requests are moved only while the configured region is that of the endpoint.
    pub fn in_region(&self, region: &str) -> Result<StoreTarget, UfsError> {
        let uri = StoreUri::parse(&self.uri)?;
        let given = Properties::check(&uri, &self.properties, &self.secrets)?;
        let mut properties = self.properties.clone();
        properties.insert(given.name(Setting::Region).to_owned(), region.to_owned());
        let moved = StoreTarget::existing(&self.uri, &properties, &self.secrets)?;
        let is_at_amazon =
            self.endpoint.as_ref().is_some_and(|url| types::Endpoint::parse(url).service() == Some("s3"));
        Ok(if is_at_amazon && moved.endpoint == self.endpoint { self.clone() } else { moved })
    }

    /// Returns the endpoint that this process's AWS settings name, if they would apply to a mount without a key.
    pub fn ambient_endpoint(uri: &str, properties: &BTreeMap<String, String>) -> Option<String> {
        let uri = StoreUri::parse(uri).ok().filter(|uri| uri.scheme == Scheme::S3)?;
        let secrets = BTreeMap::new();
        let given = Properties::check(&uri, properties, &secrets).ok()?;
        if given.text(Setting::Endpoint).is_some() {
            return None;
        }
        sdk_address::checked_url(&sdk_address::host_config(&given).s3_endpoint()?).ok()
    }
}

/// Adds the address in an S3 mount's `current` properties to the `new` ones, unless those name another endpoint.
pub fn keep_address(
    uri: &str,
    current: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, UfsError> {
    let uri = StoreUri::parse(uri)?;
    let mut merged = new.clone();
    if uri.scheme != Scheme::S3 {
        return Ok(merged);
    }
    let secrets = BTreeMap::new();
    let current = Properties::check(&uri, current, &secrets)?;
    let new = Properties::check(&uri, new, &secrets)?;
    let Some(endpoint) = current.text(Setting::Endpoint) else { return Ok(merged) };
    if new.text(Setting::Endpoint).is_some_and(|other| other != endpoint) {
        return Ok(merged);
    }
    let mut kept = vec![Setting::Region, Setting::PathStyle];
    if new.text(Setting::Endpoint).is_none() {
        kept.extend([Setting::Endpoint, Setting::Https]);
    }
    for setting in kept {
        if let (Some(value), None) = (current.text(setting), new.text(setting)) {
            // A property with an empty value stays, and so resets the setting.
            merged.entry(current.name(setting).to_owned()).or_insert_with(|| value.to_owned());
        }
    }
    Ok(merged)
}

/// Returns whether the properties select an AWS profile, which releases before 0.5.0 refuse.
pub fn names_profile(properties: &BTreeMap<String, String>) -> bool {
    properties.contains_key(S3_PROFILE)
}

/// A choice that each kind of store has under its own property name.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum StoreSelection<'a> {
    /// An endpoint as AWS's tools take it. It has a scheme, and most S3 services then get the bucket in the path.
    EndpointUrl(&'a str),
    Region(&'a str),
    Profile(&'a str),
    Anonymous,
}

impl StoreSelection<'_> {
    /// Returns the properties to add to `given`. Fails if the store lacks the setting, or `given` contradicts it.
    pub fn properties(self, uri: &str, given: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>, UfsError> {
        let uri = StoreUri::parse(uri)?;
        let secrets = BTreeMap::new();
        let given = Properties::check(&uri, given, &secrets)?;
        let (setting, value) = match self {
            StoreSelection::EndpointUrl(url) => (Setting::Endpoint, url),
            StoreSelection::Region(name) => (Setting::Region, name),
            StoreSelection::Profile(name) => (Setting::Profile, name),
            StoreSelection::Anonymous if uri.scheme == Scheme::Cos => {
                (Setting::Providers, "AnonymousCredentialsProvider")
            }
            StoreSelection::Anonymous => (Setting::Anonymous, "true"),
        };
        if !given.supports(setting) {
            return Err(given.refuse(format!("it does not apply to {} stores; remove it", uri.scheme.name())));
        }
        if value.trim().is_empty() {
            return Err(given.refuse("its value is empty; give one, or remove it".to_owned()));
        }
        if given.text(setting).is_some_and(|other| other != value) {
            return Err(given.invalid(setting, "has another value; remove one of the two"));
        }
        let mut added = BTreeMap::from([(given.name(setting).to_owned(), value.to_owned())]);
        if setting != Setting::Endpoint {
            return Ok(added);
        }
        let url = sdk_address::checked_url(value).map_err(|reason| given.refuse(reason))?;
        if !value.starts_with("http://") && !value.starts_with("https://") {
            return Err(given.refuse(format!("{value:?} is not a URL; start it with http:// or https://")));
        }
        if uri.scheme == Scheme::S3
            && given.text(Setting::PathStyle).is_none()
            && sdk_address::is_path_style(&sdk_address::host_config(&given), &url, &uri.bucket)
        {
            added.insert(given.name(Setting::PathStyle).to_owned(), true.to_string());
        }
        Ok(added)
    }
}
