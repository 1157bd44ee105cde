//! Object keys relative to a mount.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use types::{GfsPath, MAX_DEPTH, MAX_PATH_BYTES, Name, PathError};

/// Name prefix of GooseFS's unfinished writes. No key may use it, and listings hide it.
pub const RESERVED_PREFIX: &str = ".goosefs-tmp-";

/// Why a string is not a [`Key`].
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum KeyError {
    #[error("it begins with a slash, but a key is relative to its mount")]
    Absolute,
    #[error(transparent)]
    Part(#[from] PathError),
    #[error("the name {0:?} begins with {RESERVED_PREFIX}, which is reserved for unfinished writes")]
    Reserved(String),
}

/// A location relative to a mount's base: `a/b` is an object, `a/b/` is a directory, and the empty key is the base.
///
/// Every component is a valid [`Name`]. A key has at most [`MAX_PATH_BYTES`] bytes and [`MAX_DEPTH`] components. Keys
/// sort by bytes, like object store listings: `a`, `a!`, `a/`, `a/b`.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Key(Arc<str>);

impl Key {
    /// Returns the key of the mount's base directory.
    pub fn root() -> Key {
        Key("".into())
    }

    /// Validates `text` as a key, without any normalisation or trimming.
    pub fn parse(text: &str) -> Result<Key, KeyError> {
        if text.is_empty() {
            return Ok(Key::root());
        }
        if text.starts_with('/') {
            return Err(KeyError::Absolute);
        }
        if text.len() > MAX_PATH_BYTES {
            return Err(PathError::TooLong { bytes: text.len(), head: excerpt(text) }.into());
        }
        let mut depth = 0;
        for part in text.strip_suffix('/').unwrap_or(text).split('/') {
            Name::new(part)?;
            if part.starts_with(RESERVED_PREFIX) {
                return Err(KeyError::Reserved(excerpt(part)));
            }
            depth += 1;
        }
        if depth > MAX_DEPTH {
            return Err(PathError::TooDeep { depth, head: excerpt(text) }.into());
        }
        Ok(Key(text.into()))
    }

    /// Wraps the raw key of an [`crate::ObjectVersion`], for requests and error messages only.
    pub fn unchecked(text: &str) -> Key {
        Key(text.into())
    }

    /// Returns the key of `path` relative to `mount`. Returns `None` unless `path` is strictly below `mount`, and an
    /// error if the result is not a valid key.
    pub fn of_path(path: &GfsPath, mount: &GfsPath) -> Option<Result<Key, KeyError>> {
        path.below(mount).filter(|below| !below.is_empty()).map(Key::parse)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }
    /// Returns whether the key refers to a directory, meaning that it is the base or ends in a slash.
    pub fn is_dir(&self) -> bool {
        self.0.is_empty() || self.0.ends_with('/')
    }

    /// Returns the last component without a slash, or an empty string for the base.
    pub fn name(&self) -> &str {
        self.trimmed().rsplit('/').next().unwrap_or("")
    }

    /// Returns the parent directory, or `None` for the base.
    pub fn parent(&self) -> Option<Key> {
        if self.is_root() {
            return None;
        }
        Some(self.trimmed().rfind('/').map_or_else(Key::root, |slash| Key(self.0[..=slash].into())))
    }

    /// Returns this key in directory form, with a trailing slash.
    pub fn to_dir(&self) -> Key {
        if self.is_dir() { self.clone() } else { Key(format!("{}/", self.0).into()) }
    }

    /// Returns this key in object form, without a trailing slash. The base is unchanged.
    pub fn to_file(&self) -> Key {
        Key(self.trimmed().into())
    }

    /// Returns the key of the object `name` in this directory. Fails if it is too long or too deep, or the name is
    /// reserved.
    pub fn join(&self, name: &Name) -> Result<Key, KeyError> {
        Key::parse(&format!("{}{name}", self.to_dir().as_str()))
    }

    fn trimmed(&self) -> &str {
        self.0.strip_suffix('/').unwrap_or(&self.0)
    }
}

fn excerpt(text: &str) -> String {
    text.chars().take(60).collect()
}

impl TryFrom<String> for Key {
    type Error = KeyError;
    fn try_from(text: String) -> Result<Key, KeyError> {
        Key::parse(&text)
    }
}
impl From<Key> for String {
    fn from(key: Key) -> String {
        key.0.as_ref().to_owned()
    }
}
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key(text: &str) -> Key {
        Key::parse(text).expect("a valid key")
    }

    #[test]
    fn invalid_keys_are_rejected() {
        for bad in ["/a", "a//b", "//", "/", ".", "a/../b", "a/./b", "a\0b"] {
            assert!(Key::parse(bad).is_err(), "{bad:?} was accepted");
        }
        assert!(Key::parse(&"x".repeat(256)).is_err());
        assert!(Key::parse(&"x/".repeat(257)).is_err());
        assert!(matches!(Key::parse("a/.goosefs-tmp-1"), Err(KeyError::Reserved(_))));
        assert_eq!(key(" a /b ").as_str(), " a /b ", "spaces are part of a name");
    }

    #[test]
    fn directory_keys_end_in_a_slash() {
        assert!(key("a/b/").is_dir() && !key("a/b").is_dir() && Key::root().is_dir());
        assert_eq!((key("a/b/").name(), key("a/b").name(), Key::root().name()), ("b", "b", ""));
        assert_eq!(key("a/b/").parent(), Some(key("a/")));
        assert_eq!(key("a").parent(), Some(Key::root()));
        assert_eq!(Key::root().parent(), None);
        assert_eq!(key("a/b").to_dir(), key("a/b/"));
        assert_eq!(key("a/b/").to_file(), key("a/b"));
        assert_eq!(key("a/").join(&Name::new("c").expect("a name")), Ok(key("a/c")));
        assert_eq!(Key::root().join(&Name::new("c").expect("a name")), Ok(key("c")));
    }

    #[test]
    fn path_maps_to_a_key_relative_to_its_mount() {
        let path = |text: &str| GfsPath::parse(text).expect("a valid path");
        assert_eq!(Key::of_path(&path("/m/a/b"), &path("/m")), Some(Ok(key("a/b"))));
        assert_eq!(Key::of_path(&path("/m"), &path("/m")), None);
        assert_eq!(Key::of_path(&path("/x"), &path("/m")), None);
    }

    proptest! {
        #[test]
        fn parent_joined_with_name_equals_the_key(text in "([a-z .é]{1,3}/){0,5}[a-z .é]{0,3}") {
            if let Ok(key) = Key::parse(&text) {
                prop_assert_eq!(Key::parse(key.as_str()), Ok(key.clone()));
                if let Some(parent) = key.parent() {
                    prop_assert!(parent.is_dir());
                    prop_assert!(key.as_str().starts_with(parent.as_str()));
                    let joined = parent.join(&Name::new(key.name()).expect("a component is a valid name"));
                    prop_assert_eq!(joined, Ok(key.to_file()));
                }
            }
        }
    }

    #[test]
    fn fuzz_store_key() {
        let samples = ["a/b/c", "dir/", "", "a//b", "../x"].map(|text| text.as_bytes().to_vec());
        testkit::fuzz::fuzz("store_key", &samples, |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let Ok(key) = Key::parse(&text) else { return };
            assert_eq!(key.as_str(), text, "parsing does not normalise the key");
            assert!(!key.as_str().split('/').any(|part| matches!(part, "." | "..")));
        });
    }
}
