//! The sizes of server-side copies.
//!
//! The proxy has no credentials to ask for the size of a source. It remembers the sizes in the responses to HEAD, which
//! clients send before a copy to choose between one request and parts.

use std::collections::HashMap;

/// Smaller objects are not remembered, because their copies take about a millisecond.
const REMEMBERED_BYTES_MIN: u64 = 64 << 10;
/// When this many objects are remembered, all are forgotten.
const OBJECTS_MAX: usize = 100_000;

/// Object sizes by decoded `bucket/key`.
#[derive(Default)]
pub(super) struct ObjectSizes(HashMap<Vec<u8>, u64>);

impl ObjectSizes {
    /// Records the size of the object at the request target `target`.
    pub(super) fn record(&mut self, target: &str, bytes: u64) {
        if bytes < REMEMBERED_BYTES_MIN {
            self.0.remove(&object_name(target));
            return;
        }
        if self.0.len() >= OBJECTS_MAX {
            self.0.clear();
        }
        self.0.insert(object_name(target), bytes);
    }

    /// Returns the size of a copy with these values of `x-amz-copy-source` and `x-amz-copy-source-range`, or 0 if it
    /// is unknown.
    pub(super) fn copied_bytes(&self, source: &str, range: Option<&str>) -> u64 {
        range.and_then(range_bytes).or_else(|| self.0.get(&object_name(source)).copied()).unwrap_or(0)
    }
}

/// Returns the length of `bytes=FIRST-LAST`.
fn range_bytes(range: &str) -> Option<u64> {
    let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
    last.parse::<u64>().ok()?.checked_sub(first.parse().ok()?)?.checked_add(1)
}

/// Removes the leading slash and the query, and decodes percent signs.
fn object_name(target: &str) -> Vec<u8> {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    let mut pieces = path.split('%');
    let mut name = pieces.next().unwrap_or("").as_bytes().to_vec();
    for piece in pieces {
        match piece.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => {
                name.push(byte);
                name.extend(&piece.as_bytes()[2..]);
            }
            None => {
                name.push(b'%');
                name.extend(piece.as_bytes());
            }
        }
    }
    name.strip_prefix(b"/").unwrap_or(&name).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_the_size_of_its_range_or_of_its_source() {
        let mut sizes = ObjectSizes::default();
        sizes.record("/bucket/a%20b/c?versionId=1", 1 << 20);
        assert_eq!(sizes.copied_bytes("bucket%2Fa%20b%2Fc", None), 1 << 20);
        assert_eq!(sizes.copied_bytes("/bucket/a%20b/c", Some("bytes=10-19")), 10);
        assert_eq!(sizes.copied_bytes("/bucket/100%", None), 0);
        sizes.record("/bucket/a%20b/c", 1);
        assert_eq!(sizes.copied_bytes("/bucket/a%20b/c", None), 0);
    }
}
