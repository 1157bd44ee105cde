//! The mount properties that each kind of store supports.

mod classify;
mod table;

use crate::error::{Failure, UfsError, Verb};
use crate::uri::{Scheme, StoreUri};
pub(crate) use classify::{CredentialSource, credential_sources, is_hdfs_client_option};
pub use classify::{PropertyUse, classify_property, property_prefixes};
use std::collections::BTreeMap;
use table::PROPERTIES;
pub use table::Property;
pub(crate) use table::{S3_PROFILE, Setting};
use types::Secret;

/// Hadoop connectors let `<prefix>bucket.<name>.<option>` override `<prefix><option>` for one bucket.
const PER_BUCKET_PREFIXES: [&str; 2] = ["fs.s3a.", "fs.cosn."];
/// Longest part of an unknown name that is compared and shown.
const NAME_CHARS_MAX: usize = 100;
/// Applies to every kind of store. The master reads it, not the connector.
const WARMING: &str = "goosefs.underfs.warming.enabled";

/// Returns whether the properties of a mount leave automatic warming on.
pub fn allows_warming(properties: &BTreeMap<String, String>) -> bool {
    !properties.get(WARMING).is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
}

/// Returns every property that takes effect, for the manual.
pub fn known_properties() -> &'static [Property] {
    PROPERTIES
}

/// Returns whether a property's value is a credential. Unknown names that sound like one count too.
pub fn is_secret(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let secret_words = [
        "secret",
        "password",
        "token",
        "accesskey",
        "access.key",
        "account.key",
        ".sas.",
        "encryption.key",
        "credential",
    ];
    find(name).map_or_else(|| secret_words.iter().any(|word| lower.contains(word)), |property| property.is_secret)
}

/// Finds a property by its name or its per-bucket name.
fn find(name: &str) -> Option<&'static Property> {
    let exact = PROPERTIES.iter().find(|property| property.name == name);
    exact.or_else(|| PROPERTIES.iter().find(|property| bucket_of(name, property).is_some()))
}

/// Returns the bucket if `name` is a per-bucket name of `property`. Azure's names end in the host of an account
/// instead, and give that account.
fn bucket_of<'a>(name: &'a str, property: &Property) -> Option<&'a str> {
    if property.name.starts_with("fs.azure.") {
        let (account, domain) = name.strip_prefix(property.name)?.strip_prefix('.')?.split_once('.')?;
        return (domain.starts_with("dfs.") || domain.starts_with("blob.")).then_some(account);
    }
    PER_BUCKET_PREFIXES.iter().find_map(|prefix| {
        let option = property.name.strip_prefix(prefix)?;
        name.strip_prefix(prefix)?.strip_prefix("bucket.")?.strip_suffix(option)?.strip_suffix('.')
    })
}

/// The properties and secrets of one mount, with checked names.
pub(crate) struct Properties<'a> {
    pub uri: &'a StoreUri,
    /// Trimmed and not empty.
    values: BTreeMap<&'a str, &'a str>,
}

impl<'a> Properties<'a> {
    /// Refuses unknown names and unsupported security options. A secret overrides a plain property of the same name.
    pub fn check(
        uri: &'a StoreUri,
        plain: &'a BTreeMap<String, String>,
        secrets: &'a BTreeMap<String, Secret>,
    ) -> Result<Properties<'a>, UfsError> {
        let values = plain.iter().map(|(name, value)| (name.as_str(), value.trim())).collect();
        let mut properties = Properties { uri, values };
        for (name, secret) in secrets {
            // An empty key would silently fall back to the host's role.
            let is_key = find(name)
                .is_some_and(|known| matches!(known.setting, Setting::KeyId | Setting::Key | Setting::SasToken));
            match secret.expose_str().map(str::trim).filter(|text| !(is_key && text.is_empty())) {
                Some(text) => properties.values.insert(name, text),
                None => return Err(properties.refuse(format!("property {name} is empty or not printable text"))),
            };
        }
        for (name, value) in &properties.values {
            match classify_property(uri.scheme, name, value) {
                PropertyUse::Honoured | PropertyUse::NoEffect => {}
                PropertyUse::Refused(reason) => return Err(properties.refuse(reason)),
                PropertyUse::Unknown => return Err(properties.refuse(unknown_property_message(uri.scheme, name))),
            }
        }
        properties.values.retain(|_, value| !value.is_empty());
        Ok(properties)
    }

    /// Returns the name under which a setting is given, or else its main name.
    pub fn name(&self, setting: Setting) -> &'a str {
        let rows = || PROPERTIES.iter().filter(|row| row.scheme == self.uri.scheme && row.setting == setting);
        let given = || self.values.keys().copied();
        let account = self.uri.account().or_else(|| self.values.get(table::AZURE_ACCOUNT).copied());
        let scope = account.unwrap_or(&self.uri.bucket);
        rows()
            .find_map(|row| given().find(|name| bucket_of(name, row) == Some(scope)))
            .or_else(|| rows().find_map(|row| given().find(|name| *name == row.name)))
            .unwrap_or_else(|| rows().next().map_or("", |row| row.name))
    }

    /// Returns whether this kind of store has a property for the setting.
    pub fn supports(&self, setting: Setting) -> bool {
        !self.name(setting).is_empty()
    }

    pub fn text(&self, setting: Setting) -> Option<&'a str> {
        self.values.get(self.name(setting)).copied()
    }

    pub fn all(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.values.iter().map(|(name, value)| (*name, *value))
    }

    pub fn flag(&self, setting: Setting) -> Result<Option<bool>, UfsError> {
        self.parsed(setting, "true or false", |text| text.to_ascii_lowercase().parse().ok())
    }

    pub fn count(&self, setting: Setting) -> Result<Option<usize>, UfsError> {
        self.parsed(setting, "a positive number", |text| text.parse().ok().filter(|count| *count > 0))
    }

    pub fn size(&self, setting: Setting) -> Result<Option<u64>, UfsError> {
        self.parsed(setting, "a size such as 8388608 or 8MB", parse_size)
    }

    pub fn secret(&self, setting: Setting) -> Result<Option<Secret>, UfsError> {
        match self.text(setting) {
            Some(text) if text.contains(char::is_control) => Err(self.invalid(setting, "is not printable text")),
            text => Ok(text.map(Secret::new)),
        }
    }

    fn parsed<T>(&self, setting: Setting, form: &str, parse: fn(&str) -> Option<T>) -> Result<Option<T>, UfsError> {
        let parse = |text| parse(text).ok_or_else(|| self.invalid(setting, &format!("is {text:?}; it must be {form}")));
        self.text(setting).map(parse).transpose()
    }

    pub fn invalid(&self, setting: Setting, reason: &str) -> UfsError {
        self.refuse(format!("property {} {reason}", self.name(setting)))
    }

    pub fn refuse(&self, message: String) -> UfsError {
        UfsError::new(Verb::Open, self.uri.to_string(), None, Failure::BadSetting { words: message })
    }
}

/// Parses a size as Hadoop (`64M`) or GooseFS (`64MB`) writes it.
fn parse_size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit = text[digits.len()..].to_ascii_lowercase();
    let power = ["", "k", "m", "g"].iter().position(|known| *known == unit.strip_suffix('b').unwrap_or(&unit))?;
    digits.trim().parse::<u64>().ok()?.checked_mul(1 << (10 * power))
}

fn unknown_property_message(scheme: Scheme, name: &str) -> String {
    let shown: String = name.chars().take(NAME_CHARS_MAX).collect();
    match nearest(scheme, name) {
        Some(nearest) => format!("{} stores have no property {shown:?}; the nearest is {nearest}", scheme.name()),
        None => format!("{} stores have no properties, but {shown:?} is given", scheme.name()),
    }
}

fn nearest(scheme: Scheme, name: &str) -> Option<&'static str> {
    let name: String = name.chars().take(NAME_CHARS_MAX).collect();
    let known = PROPERTIES.iter().filter(|property| property.scheme == scheme).map(|property| property.name);
    known.min_by_key(|known| distance(&name, known))
}

/// Levenshtein distance in characters, ignoring case.
fn distance(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.to_lowercase().chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (i, a) in left.to_lowercase().chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b) in right.iter().enumerate() {
            let replaced = diagonal + usize::from(a != *b);
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[right.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_error(uri: &str, plain: &[(&str, &str)]) -> String {
        let uri = StoreUri::parse(uri).expect("a valid address");
        let plain = plain.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        match Properties::check(&uri, &plain, &BTreeMap::new()) {
            Ok(_) => String::new(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn an_unknown_property_names_the_nearest_known_one() {
        let error = check_error("s3://b", &[("goosefs.underfs.s3.endpiont", "http://x")]);
        assert!(
            error.contains("\"goosefs.underfs.s3.endpiont\"; the nearest is goosefs.underfs.s3.endpoint"),
            "{error}"
        );
        let error = check_error("cosn://b", &[("fs.cosn.userinfo.secretid", "x")]);
        assert!(error.contains("the nearest is fs.cosn.userinfo.secretId"), "{error}");
        assert!(check_error("/dir", &[("x", "y")]).contains("file stores have no properties"));
        assert!(check_error("s3://b", &[("fs.cosn.bucket.region", "x")]).contains("s3 stores have no property"));
        assert_eq!(check_error("s3://b", &[("goosefs.underfs.s3.region", "x")]), "");
    }

    #[test]
    fn fuzz_store_size() {
        let samples = ["8388608", "8M", "8 mb", "8192KB"];
        assert_eq!(samples.map(parse_size), [Some(8 << 20); 4]);
        testkit::fuzz::fuzz("store_size", &samples.map(|text| text.as_bytes().to_vec()), |bytes| {
            assert!(parse_size(&String::from_utf8_lossy(bytes)).is_none() || bytes.iter().any(u8::is_ascii_digit));
        });
    }

    #[test]
    fn credential_like_names_are_secret() {
        assert!(is_secret("s3a.secretKey") && is_secret("fs.cosn.userinfo.sessionToken") && is_secret("my.password"));
        assert!(!is_secret("fs.cosn.bucket.region"));
    }
}
