//! Under-store options in the settings: those of the root store, and those that a client uses for direct reads.

use super::{Error, Settings, value};
use client::StoreAccess;
use std::collections::BTreeMap;
use types::Secret;
use ufs::{PropertyUse, Scheme, StoreUri};

const ROOT: &str = "goosefs.master.mount.table.root.ufs";
const ROOT_OPTION: &str = "goosefs.master.mount.table.root.option.";

/// Plain options and credentials.
pub(super) type Options = (BTreeMap<String, String>, BTreeMap<String, Secret>);

/// Returns the root store's address. A local path may be relative or contain redundant slashes. The value
/// `none` gives [`StoreUri::NONE`].
pub fn root_uri(settings: &Settings) -> Result<String, Error> {
    let uri = settings.word(ROOT);
    if uri.eq_ignore_ascii_case("none") {
        return Ok(StoreUri::NONE.to_owned());
    }
    if uri.contains(":/") || StoreUri::parse(&uri).is_ok() {
        return Ok(uri);
    }
    let path = value::absolute_path(uri.as_ref()).map_err(|error| settings.unusable(ROOT, error.to_string()))?;
    Ok(path.display().to_string())
}

/// Collects the root store's options. `goosefs.master.mount.table.root.option.*` overrides the site-wide ones.
///
/// Fails on a security option that the store does not support.
pub fn root_properties(settings: &Settings, uri: &str) -> Result<Options, Error> {
    let scheme = scheme_of(uri);
    let specific = settings.below(ROOT_OPTION);
    let mut options = site_wide(settings, scheme);
    options.extend(specific.clone());
    let mut used = BTreeMap::new();
    for (name, value) in options {
        let prefix = if specific.contains_key(&name) { ROOT_OPTION } else { "" };
        match ufs::classify_property(scheme, &name, &value) {
            PropertyUse::Refused(reason) => return Err(settings.unusable(&format!("{prefix}{name}"), reason)),
            PropertyUse::NoEffect => {}
            PropertyUse::Unknown if prefix.is_empty() => {}
            // Opening the store rejects a misspelled option and suggests the correct name.
            PropertyUse::Honoured | PropertyUse::Unknown => drop(used.insert(name, value)),
        }
    }
    Ok(split_secrets(used))
}

/// Explains why `key` does not reach the root store. Returns `None` if it does, or if it is not a store option.
pub(super) fn unused_reason(settings: &Settings, key: &str) -> Option<&'static str> {
    let root = scheme_of(&settings.word(ROOT));
    let belongs_to = |scheme| ufs::property_prefixes(scheme).iter().any(|prefix| key.starts_with(prefix));
    let Some(name) = key.strip_prefix(ROOT_OPTION).or(belongs_to(root).then_some(key)) else {
        let reason =
            "it applies only to a root store of that type; for a namespace, pass it to `ns create` or `ns update`";
        return [Scheme::S3, Scheme::Cos, Scheme::Azure, Scheme::Gcs, Scheme::Oss, Scheme::Hdfs, Scheme::Ofs]
            .into_iter()
            .any(belongs_to)
            .then_some(reason);
    };
    match ufs::classify_property(root, name, &settings.text(key).ok()??) {
        PropertyUse::NoEffect => Some("the store connector does not use this option"),
        PropertyUse::Unknown => Some("the store connector has no such option; check its spelling"),
        PropertyUse::Honoured | PropertyUse::Refused(_) => None,
    }
}

/// Fails if a site-wide security option is missing from a new namespace over `uri`.
///
/// Namespaces do not inherit site-wide options, so the data would be stored without the configured protection.
pub fn check_namespace(settings: &Settings, uri: &str, is_given: impl Fn(&str) -> bool) -> Result<(), Error> {
    let Ok(StoreUri { scheme, bucket, .. }) = StoreUri::parse(uri) else { return Ok(()) };
    for (name, value) in site_wide(settings, scheme) {
        let protects = match ufs::classify_property(scheme, &name, &value) {
            PropertyUse::Refused(_) => true,
            PropertyUse::Honoured => name.contains("encryption") && !value.eq_ignore_ascii_case("false"),
            PropertyUse::NoEffect | PropertyUse::Unknown => false,
        };
        let applies = name.split_once(".bucket.").is_none_or(|(_, rest)| rest.starts_with(&format!("{bucket}.")));
        if protects && applies && !is_given(&name) {
            let reason =
                format!("namespaces do not inherit it; repeat it with --attribute, or pass -D{name}= to omit it");
            return Err(settings.unusable(&name, reason));
        }
    }
    Ok(())
}

/// Returns the scheme of `uri`. An invalid address counts as local here, because opening the store reports the error.
fn scheme_of(uri: &str) -> Scheme {
    StoreUri::parse(uri).map_or(Scheme::Local, |uri| uri.scheme)
}

/// Returns the non-empty options that are set under their own name, such as `fs.cosn.bucket.region`.
fn site_wide(settings: &Settings, scheme: Scheme) -> BTreeMap<String, String> {
    let prefixes = ufs::property_prefixes(scheme);
    let mut options = settings.below("");
    options.retain(|name, value| !value.is_empty() && prefixes.iter().any(|prefix| name.starts_with(prefix)));
    options
}

/// Returns the stores that a client has its own credentials for. The servers' credentials are never used, because all
/// hosts may share one site file.
pub(super) fn client_stores(settings: &Settings) -> Result<Vec<StoreAccess>, Error> {
    const ALL_BUCKETS_PREFIX: &str = "goosefs.user.store.option.";
    const ONE_BUCKET_PREFIX: &str = "goosefs.user.store.bucket.";
    if settings.word("goosefs.user.client.transparent_acceleration.scope") == "GFS" {
        return Ok(Vec::new());
    }
    let mut options: BTreeMap<(&str, Option<String>), BTreeMap<String, String>> = BTreeMap::new();
    for (prefix, is_per_bucket) in [(ALL_BUCKETS_PREFIX, false), (ONE_BUCKET_PREFIX, true)] {
        for (rest, value) in settings.below(prefix) {
            // Bucket names may contain dots too, so match the option's name as a suffix.
            let matched = ufs::known_properties().iter().find_map(|property| {
                let before = rest.strip_suffix(property.name)?;
                let bucket = if is_per_bucket { Some(before.strip_suffix('.')?.to_owned()) } else { None };
                (is_per_bucket || before.is_empty()).then_some((property, bucket))
            });
            let Some((property, bucket)) = matched else {
                let reason =
                    "the key must end with a store option, such as s3a.secretKey; see `goosefs ns create --help`";
                return Err(settings.unusable(&format!("{prefix}{rest}"), reason));
            };
            let scheme = property.scheme.name();
            let shared_options = options.get(&(scheme, None)).cloned().unwrap_or_default();
            options.entry((scheme, bucket)).or_insert(shared_options).insert(property.name.to_owned(), value);
        }
    }
    let access = options.into_iter().map(|((scheme, bucket), store_options)| {
        let (properties, secrets) = split_secrets(store_options);
        StoreAccess { scheme: scheme.to_owned(), bucket, properties, secrets }
    });
    Ok(access.filter(|access| !access.secrets.is_empty()).collect())
}

/// Separates credentials from the other options.
pub(super) fn split_secrets(options: BTreeMap<String, String>) -> Options {
    let (secret, plain): (BTreeMap<_, _>, BTreeMap<_, _>) =
        options.into_iter().partition(|(name, _)| ufs::is_secret(name));
    (plain, secret.into_iter().map(|(name, value)| (name, Secret::new(value))).collect())
}
