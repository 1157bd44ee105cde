//! A string type for cheap slicing and joining of paths.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::ops::{Deref, Range};
use std::sync::Arc;

/// A slice of a shared, reference-counted string. Cloning and slicing copy no characters. It compares, hashes, prints
/// and serialises like a `str`.
#[derive(Clone)]
pub struct Text {
    buffer: Arc<str>,
    start: usize,
    end: usize,
}

impl Text {
    /// Returns the bytes in `range` without copying them. Panics unless the range lies on character boundaries.
    pub(crate) fn slice(&self, range: Range<usize>) -> Text {
        assert!(self.get(range.clone()).is_some(), "{range:?} is not a valid range of {self:?}");
        Text { buffer: self.buffer.clone(), start: self.start + range.start, end: self.start + range.end }
    }

    /// Returns an empty text at this text's start position. Joining it with the text that follows in the same buffer
    /// needs no copy.
    pub fn beginning(&self) -> Text {
        self.slice(0..0)
    }

    /// Concatenates `self`, the separator `between`, `next` and the suffix `end`. Copies nothing if they are already
    /// adjacent, in that order, in one buffer.
    pub fn joined(&self, between: &str, next: &Text, end: &str) -> Text {
        let buffer = &next.buffer;
        if buffer[..next.start].ends_with(between) && buffer[next.end..].starts_with(end) {
            let separator_start = next.start - between.len();
            let is_adjacent = Arc::ptr_eq(&self.buffer, buffer) && self.end == separator_start;
            if is_adjacent || self.is_empty() {
                let start = if self.is_empty() { separator_start } else { self.start };
                return Text { buffer: buffer.clone(), start, end: next.end + end.len() };
            }
        }
        Text::from([self, between, next, end].concat())
    }
}

impl Deref for Text {
    type Target = str;
    fn deref(&self) -> &str {
        &self.buffer[self.start..self.end]
    }
}
impl From<&str> for Text {
    fn from(text: &str) -> Text {
        Text { buffer: text.into(), start: 0, end: text.len() }
    }
}
impl From<String> for Text {
    fn from(text: String) -> Text {
        Text::from(text.as_str())
    }
}
impl From<Text> for String {
    fn from(text: Text) -> String {
        (*text).to_owned()
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Text) -> bool {
        **self == **other
    }
}
impl Eq for Text {}
impl PartialEq<str> for Text {
    fn eq(&self, other: &str) -> bool {
        **self == *other
    }
}
impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        **self == **other
    }
}
impl PartialEq<String> for Text {
    fn eq(&self, other: &String) -> bool {
        **self == **other
    }
}
impl PartialEq<Text> for String {
    fn eq(&self, other: &Text) -> bool {
        **self == **other
    }
}
impl PartialOrd for Text {
    fn partial_cmp(&self, other: &Text) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Text {
    fn cmp(&self, other: &Text) -> Ordering {
        (**self).cmp(&**other)
    }
}
impl Hash for Text {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}
impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self)
    }
}
impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &**self)
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

/// Deserialises a string and converts it with `parse`, without an intermediate copy.
pub(crate) fn deserialize_with<'de, D: Deserializer<'de>, T, E: fmt::Display>(
    deserializer: D,
    parse: fn(&str) -> Result<T, E>,
) -> Result<T, D::Error> {
    struct ParseVisitor<T, E>(fn(&str) -> Result<T, E>, PhantomData<T>);
    impl<T, E: fmt::Display> de::Visitor<'_> for ParseVisitor<T, E> {
        type Value = T;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string")
        }
        fn visit_str<Error: de::Error>(self, text: &str) -> Result<T, Error> {
            (self.0)(text).map_err(Error::custom)
        }
    }
    deserializer.deserialize_str(ParseVisitor(parse, PhantomData))
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
        deserialize_with(deserializer, |text| Ok::<_, fmt::Error>(Text::from(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_slices_are_joined_without_a_copy() {
        let buffer = Text::from("/a/bc/d");
        let (a, bc, d) = (buffer.slice(1..2), buffer.slice(3..5), buffer.slice(6..7));
        let empty = Text::from("");
        let directory = empty.joined("", &a, "/");
        assert_eq!(directory, "a/");
        let below = directory.joined("", &bc, "/");
        assert_eq!(below, "a/bc/");
        let path = empty.joined("/", &a, "").joined("/", &bc, "");
        assert_eq!(path, "/a/bc");
        assert!([&directory, &below, &path].iter().all(|part| Arc::ptr_eq(&part.buffer, &buffer.buffer)));
        assert_eq!(below.joined("", &d, ""), "a/bc/d");
        for copied in [below.joined("", &d, "/"), below.joined("", &Text::from("d"), "/")] {
            assert_eq!(copied, "a/bc/d/");
        }
        assert_eq!(directory.joined("", &d, ""), "a/d", "the text between the slices is not included");
        assert_eq!(empty.joined("", &empty, ""), "");
    }
}
