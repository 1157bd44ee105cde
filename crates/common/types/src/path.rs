//! GooseFS names and paths, validated on construction.

use crate::text::{self, Text};
use serde::{Deserialize, Deserializer, Serialize};
use std::{fmt, iter};

/// The maximum length of a name in bytes, as on Linux file systems.
pub const MAX_NAME_BYTES: usize = 255;
/// The maximum length of a path in bytes, including slashes.
pub const MAX_PATH_BYTES: usize = 4096;
/// The most paths that one job takes.
pub const JOB_PATHS_MAX: usize = 50_000;
/// The maximum number of names in a path.
pub const MAX_DEPTH: usize = 256;

/// The reason why a string is not a valid GooseFS path or name.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum PathError {
    #[error("the path is empty; an absolute path such as /data/file is needed")]
    Empty,
    #[error("path \"{0}\" is not absolute; begin it with /")]
    Relative(String),
    #[error("path of {bytes} bytes is longer than {MAX_PATH_BYTES}: \"{head}…\"; use shorter names or fewer levels")]
    TooLong { bytes: usize, head: String },
    #[error("path has {depth} levels, at most {MAX_DEPTH} are allowed: \"{head}…\"")]
    TooDeep { depth: usize, head: String },
    #[error("name \"{head}…\" has {bytes} bytes, at most {MAX_NAME_BYTES} are allowed")]
    NameTooLong { bytes: usize, head: String },
    #[error("name {0:?} is not allowed: a name must not be empty, . or .., or contain / or NUL")]
    BadName(String),
}

/// Returns the text before the first slash. Scans byte by byte, because names are short and a search that is optimised
/// for long strings has a higher setup cost.
fn first_component(text: &str) -> &str {
    text.bytes().position(|byte| byte == b'/').map_or(text, |offset| &text[..offset])
}

/// Returns the non-empty components between slashes.
fn names(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    let parts = iter::from_fn(move || {
        let part = first_component(rest?);
        rest = rest?.get(part.len() + 1..);
        Some(part)
    });
    parts.filter(|part| !part.is_empty())
}

/// Returns the first characters of `text`, for an error message.
fn head(text: &str) -> String {
    text.chars().take(60).collect()
}

/// One name in a directory: not empty, no slash, no NUL, not `.` or `..`, at most [`MAX_NAME_BYTES`].
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub struct Name(Text);

impl Name {
    pub fn new(text: &str) -> Result<Name, PathError> {
        check_name(text)?;
        Ok(Name(text.into()))
    }
    pub fn as_str(&self) -> &str {
        &self.0
    }
    /// Returns the name as a shared [`Text`], which can be joined with others.
    pub fn text(&self) -> &Text {
        &self.0
    }
}

fn check_name(text: &str) -> Result<(), PathError> {
    if text.is_empty() || text == "." || text == ".." || text.bytes().any(|b| b == b'/' || b == 0) {
        return Err(PathError::BadName(head(text)));
    }
    if text.len() > MAX_NAME_BYTES {
        return Err(PathError::NameTooLong { bytes: text.len(), head: head(text) });
    }
    Ok(())
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Name, D::Error> {
        text::deserialize_with(deserializer, Name::new)
    }
}
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

/// An absolute, normalised path inside GooseFS: `/` or `/a/b`, no empty, `.` or `..` part, no trailing slash.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub struct GfsPath(Text);

impl GfsPath {
    /// Parses a path. Collapses repeated slashes and removes trailing ones; all other text is either accepted unchanged
    /// or rejected.
    pub fn parse(text: &str) -> Result<GfsPath, PathError> {
        if text.is_empty() {
            return Err(PathError::Empty);
        }
        if !text.starts_with('/') {
            return Err(PathError::Relative(head(text)));
        }
        if text.len() > MAX_PATH_BYTES {
            return Err(PathError::TooLong { bytes: text.len(), head: head(text) });
        }
        let (mut depth, mut bytes) = (0, 0);
        for name in names(text) {
            check_name(name)?;
            depth += 1;
            bytes += 1 + name.len();
        }
        if depth > MAX_DEPTH {
            return Err(PathError::TooDeep { depth, head: head(text) });
        }
        Ok(match bytes {
            0 => GfsPath::root(),
            bytes if bytes == text.len() => GfsPath(text.into()),
            _ => GfsPath(names(text).flat_map(|name| ["/", name]).collect::<String>().into()),
        })
    }

    pub fn root() -> GfsPath {
        GfsPath("/".into())
    }
    pub fn is_root(&self) -> bool {
        self.0 == "/"
    }
    pub fn as_str(&self) -> &str {
        &self.0
    }
    /// Returns the path as a shared [`Text`], which can be joined with others.
    pub fn text(&self) -> &Text {
        &self.0
    }

    /// Returns the root path `/`. It shares this path's buffer, so it costs only a reference count.
    pub fn top(&self) -> GfsPath {
        GfsPath(self.0.slice(0..1))
    }

    /// Returns the names from the root downwards. The path `/` has none.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        names(&self.0)
    }

    /// Returns each name, from the root downwards, with the prefix of this path that ends in that name. The results
    /// share this path's buffer.
    pub fn levels(&self) -> impl Iterator<Item = (Name, GfsPath)> {
        let mut start = 1; // Skip the leading slash.
        iter::from_fn(move || {
            let rest = self.0.get(start..).filter(|rest| !rest.is_empty())?;
            let end = start + first_component(rest).len();
            let level = (Name(self.0.slice(start..end)), GfsPath(self.0.slice(0..end)));
            start = end + 1;
            Some(level)
        })
    }

    pub fn depth(&self) -> usize {
        if self.is_root() { 0 } else { self.0.bytes().filter(|byte| *byte == b'/').count() }
    }

    /// Returns the last name. It is empty for `/`, as in the official protocol.
    pub fn file_name(&self) -> &str {
        self.0.rsplit('/').next().unwrap_or("")
    }

    /// Returns the parent path, or `None` for `/`.
    pub fn parent(&self) -> Option<GfsPath> {
        if self.is_root() {
            return None;
        }
        match self.0.rfind('/') {
            Some(0) | None => Some(GfsPath::root()),
            Some(offset) => Some(GfsPath(self.0.slice(0..offset))),
        }
    }

    /// Returns this path with `name` appended. Fails if the result is too long or too deep.
    pub fn join(&self, name: &Name) -> Result<GfsPath, PathError> {
        let base = if self.is_root() { "" } else { &*self.0 };
        GfsPath::parse(&format!("{base}/{name}"))
    }

    /// Returns this path with `name` appended, without checking the limits on length and depth. A rename can move a
    /// tree so deep that its leaves appear in listings but cannot be named in a request.
    pub fn child(&self, name: &Name) -> GfsPath {
        let base = if self.is_root() { &self.0.beginning() } else { &self.0 };
        GfsPath(base.joined("/", &name.0, ""))
    }

    /// Returns whether `self` is `other` or a descendant of it.
    pub fn is_within(&self, other: &GfsPath) -> bool {
        other.is_root() || self == other || (self.0.starts_with(&*other.0) && self.0.as_bytes()[other.0.len()] == b'/')
    }

    /// Returns this path relative to `base`, without a leading slash. The result is empty if the paths are equal, and
    /// `None` if this path is not within `base`.
    pub fn below(&self, base: &GfsPath) -> Option<&str> {
        if !self.is_within(base) {
            return None;
        }
        let skip = if base.is_root() { 0 } else { base.0.len() };
        Some(self.0[skip..].trim_start_matches('/'))
    }
}

impl<'de> Deserialize<'de> for GfsPath {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<GfsPath, D::Error> {
        text::deserialize_with(deserializer, GfsPath::parse)
    }
}
impl std::str::FromStr for GfsPath {
    type Err = PathError;
    fn from_str(text: &str) -> Result<GfsPath, PathError> {
        GfsPath::parse(text)
    }
}
impl fmt::Display for GfsPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
impl fmt::Debug for GfsPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn slashes_are_collapsed_and_invalid_names_rejected() {
        let path = |text: &str| GfsPath::parse(text).map(|p| p.to_string());
        assert_eq!(path("//a///b/").as_deref(), Ok("/a/b"));
        assert_eq!(path("/").as_deref(), Ok("/"));
        assert_eq!(path("/ü b/ #?%").as_deref(), Ok("/ü b/ #?%"));
        assert_eq!(path(""), Err(PathError::Empty));
        assert!(matches!(path("a/b"), Err(PathError::Relative(_))));
        assert!(matches!(path("/a/../b"), Err(PathError::BadName(_))));
        assert!(matches!(path("/a/./b"), Err(PathError::BadName(_))));
        assert!(matches!(path("/a\0b"), Err(PathError::BadName(_))));
        assert!(matches!(path(&format!("/{}", "x".repeat(256))), Err(PathError::NameTooLong { .. })));
        assert!(matches!(path(&"/x".repeat(1000)), Err(PathError::TooDeep { .. })));
        assert!(matches!(path(&format!("/{}", "y/".repeat(5000))), Err(PathError::TooLong { .. })));
    }

    #[test]
    fn sibling_with_a_common_prefix_is_not_within() {
        let path = |text: &str| GfsPath::parse(text).expect("a valid path");
        assert!(path("/a/b").is_within(&path("/a")));
        assert!(!path("/ab").is_within(&path("/a")));
        assert!(path("/a").is_within(&GfsPath::root()));
        assert_eq!(path("/a/b/c").below(&path("/a")), Some("b/c"));
        assert_eq!(path("/a").below(&GfsPath::root()), Some("a"));
    }

    proptest! {
        #[test]
        fn parsing_is_idempotent(text in "(/[a-zé .]{0,4}){0,8}") {
            if let Ok(path) = GfsPath::parse(&text) {
                prop_assert_eq!(GfsPath::parse(path.as_str()), Ok(path.clone()));
                let levels: Vec<(Name, GfsPath)> = path.levels().collect();
                prop_assert_eq!(levels.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), path.names().collect::<Vec<_>>());
                let mut prefix = GfsPath::root();
                for (name, reached) in levels {
                    prefix = prefix.child(&name);
                    prop_assert_eq!(&reached, &prefix);
                }
                prop_assert_eq!(prefix, path.clone());
                if let Some(parent) = path.parent() { prop_assert!(path.is_within(&parent)); }
            }
        }
    }
}
