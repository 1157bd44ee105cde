//! Object versions, which renames and deletes record before they change a tree.

use crate::error::Failure;
use crate::key::Key;
use crate::store::Condition;
use std::fmt;
use types::Fingerprint;

/// Maximum number of objects in one [`VersionPage`] or one bulk delete request.
pub const VERSION_BATCH_MAX: usize = 1000;
/// EMR and Hadoop's S3N mark the directory `x/` with an empty object named `x` plus this suffix.
pub const FOLDER_SUFFIX: &str = "_$folder$";

const SECOND_NS: i128 = 1_000_000_000;
/// Prefix of the version id of a symbolic link in a local store.
pub(crate) const LINK_VERSION_PREFIX: &str = "link:";

/// One version of one object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectVersion {
    /// Relative to the mount, and not necessarily a valid [`crate::Key`] (`x//y`). A key that ends in a slash is a
    /// directory marker or a real directory.
    pub key: String,
    pub length: u64,
    pub mtime_ns: Option<i128>,
    pub fingerprint: Option<Fingerprint>,
    pub version_id: Option<String>,
}

/// The result of [`crate::UnderStore::stat_copy_source`].
#[derive(Clone, Debug)]
pub struct CopySource {
    pub version: ObjectVersion,
    /// The headers of the response, if [`crate::ObjectStore::copy_looked_up`] can use them.
    pub(crate) headers: Option<http::HeaderMap>,
    pub(crate) content_type: Option<String>,
}

impl CopySource {
    /// Sets the type for a copy of an object that has none, as in [`crate::ObjectStore::copy_with_type`].
    pub fn with_content_type(self, content_type: Option<&str>) -> CopySource {
        CopySource { content_type: content_type.map(str::to_owned), ..self }
    }
}

impl From<ObjectVersion> for CopySource {
    fn from(version: ObjectVersion) -> CopySource {
        CopySource { version, headers: None, content_type: None }
    }
}

/// A page of [`crate::UnderStore::list_versions`], in byte order of keys.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionPage {
    pub objects: Vec<ObjectVersion>,
    /// More objects may follow the last one. Never set on an empty page.
    pub more: bool,
}

impl ObjectVersion {
    /// Compares length and fingerprint, and modification time and version id where both sides have one. Ignores the
    /// key.
    ///
    /// HEAD reports whole seconds and listings report milliseconds, so a whole second matches any time within it.
    pub fn is_same_version(&self, other: &ObjectVersion) -> bool {
        let floor = |ns: i128| ns - ns.rem_euclid(SECOND_NS);
        self.length == other.length
            && self.fingerprint == other.fingerprint
            && self.mtime_ns.zip(other.mtime_ns).is_none_or(|(a, b)| a == b || floor(a) == b || a == floor(b))
            && self.version_id.as_ref().zip(other.version_id.as_ref()).is_none_or(|(a, b)| a == b)
    }

    /// Returns whether this is a symbolic link in a local store.
    pub fn is_link(&self) -> bool {
        self.version_id.as_ref().is_some_and(|id| id.starts_with(LINK_VERSION_PREFIX))
    }

    /// Returns the condition for overwriting this version. Fails with `Changed` unless it is the one that was `found`.
    pub(crate) fn overwrite_condition(&self, found: Option<&ObjectVersion>) -> Result<Condition, Failure> {
        self.check(found.ok_or_else(|| Failure::Changed { expected: self.to_string(), found: "nothing".into() })?)?;
        Ok(self.fingerprint.clone().map_or(Condition::Any, Condition::Is))
    }

    /// Fails with `Changed` unless `found` is this version.
    pub(crate) fn check(&self, found: &ObjectVersion) -> Result<(), Failure> {
        if self.is_same_version(found) {
            return Ok(());
        }
        Err(Failure::Changed { expected: self.to_string(), found: found.to_string() })
    }
}

/// Returns the key that an error about a whole batch names.
pub(crate) fn first_key(objects: &[ObjectVersion]) -> Key {
    Key::unchecked(objects.first().map_or("", |first| &first.key))
}

impl fmt::Display for ObjectVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.length)?;
        if let Some(fingerprint) = &self.fingerprint {
            write!(f, " with {fingerprint}")?;
        }
        match self.mtime_ns.and_then(|ns| jiff::Timestamp::from_nanosecond(ns).ok()) {
            Some(time) => write!(f, " written at {time}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identical_content_is_distinguished_by_time_and_version_id() {
        let version = |ms: i128, id: Option<&str>| ObjectVersion {
            key: "k".into(),
            length: 1,
            mtime_ns: Some(ms * 1_000_000),
            fingerprint: Some(Fingerprint::Etag("tag".into())),
            version_id: id.map(str::to_owned),
        };
        let listed = version(5_300, None);
        let head = version(5_000, Some("a"));
        assert!(listed.is_same_version(&head) && head.is_same_version(&listed));
        assert!(!listed.is_same_version(&version(5_301, None)));
        assert!(!listed.is_same_version(&version(6_000, None)));
        assert!(!head.is_same_version(&version(5_000, Some("b"))));
    }
}
