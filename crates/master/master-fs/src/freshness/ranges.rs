//! Tracks which key ranges of one directory were compared with the store, and when.
//!
//! A position is a key relative to the directory: a name, with a slash if it is a subdirectory. The empty position
//! precedes all keys. A range excludes its start and includes its end, like a page of a listing.

use super::price::Served;
use types::{LogIndex, Monotonic};

/// One listed range. [`Ranges`] holds its start.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The inclusive end of the range, or `None` for the end of the directory.
    pub until: Option<String>,
    /// The time at which the request was sent to the store.
    pub at: Monotonic,
    /// The applied index at that time. If `None`, the range is valid only while the directory is marked as loaded.
    pub seen: Option<LogIndex>,
    pub served: Served,
}

impl Listed {
    pub fn new(until: Option<String>, at: Monotonic, seen: Option<LogIndex>) -> Listed {
        Listed { until, at, seen, served: Served::default() }
    }
}

/// Disjoint ranges, sorted by their start.
///
/// Most directories have one range, for which the node of a B-tree would take ten times the memory.
pub struct Ranges(Vec<Range>);

struct Range {
    after: String,
    listed: Listed,
}

impl Default for Ranges {
    fn default() -> Ranges {
        Ranges(Vec::with_capacity(1))
    }
}

impl Ranges {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds a range, replacing the parts of existing ranges that it overlaps.
    pub fn insert(&mut self, after: &str, listed: Listed) {
        let until = listed.until.as_deref();
        if until.is_some_and(|until| until <= after) {
            return;
        }
        let rest = until.and_then(|until| {
            let (start, overlapped) = self.following(until)?;
            (start < until).then(|| Range { after: until.to_owned(), listed: overlapped.clone() })
        });
        let replaced = self.count_before(after)..until.map_or(self.len(), |until| self.count_before(until));
        if let Some(previous) = self.0[..replaced.start].last_mut()
            && previous.listed.until.as_deref().is_none_or(|until| until > after)
        {
            previous.listed.until = Some(after.to_owned());
        }
        self.0.splice(replaced, std::iter::once(Range { after: after.to_owned(), listed }).chain(rest));
    }

    /// Returns the range of the keys that directly follow `position`, with its start.
    pub fn following(&self, position: &str) -> Option<(&str, &Listed)> {
        let count = self.0.partition_point(|range| range.after.as_str() <= position);
        let Range { after, listed } = self.0[..count].last()?;
        listed.until.as_deref().is_none_or(|until| until > position).then_some((after, listed))
    }

    /// Returns the range that includes `key`, with its start.
    pub fn containing(&self, key: &str) -> Option<(&str, &Listed)> {
        let Range { after, listed } = self.0[..self.count_before(key)].last()?;
        listed.until.as_deref().is_none_or(|until| until >= key).then_some((after, listed))
    }

    /// Returns the position at which the usable ranges first leave a gap, or `None` if they cover the directory.
    pub fn first_gap(&self, is_usable: impl Fn(&Listed) -> bool) -> Option<&str> {
        let mut position = "";
        for Range { after, listed } in &self.0 {
            if after != position || !is_usable(listed) {
                break;
            }
            position = listed.until.as_deref()?;
        }
        Some(position)
    }

    pub fn reaches_end(&self) -> bool {
        self.0.last().is_some_and(|range| range.listed.until.is_none())
    }

    /// Returns the number of ranges that start before `position`.
    fn count_before(&self, position: &str) -> usize {
        self.0.partition_point(|range| range.after.as_str() < position)
    }
}

/// Returns a position before `key`, chosen so that almost no other key lies in between.
pub fn just_before(key: &str) -> String {
    let mut chars = key.chars();
    let previous = chars.next_back().and_then(|last| ('\u{1}'..last).next_back()).filter(|it| !it.is_control());
    previous.map_or_else(|| chars.as_str().to_owned(), |previous| format!("{}{previous}{}", chars.as_str(), char::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::time::Duration;

    const KEYS: [&str; 7] = ["", "a", "a.b", "a/", "b", "c", "c/"];

    proptest! {
        #[test]
        fn each_key_has_the_time_of_the_last_range_that_included_it(
            inserted in prop::collection::vec((0..KEYS.len(), 0..=KEYS.len()), 0..12),
        ) {
            let (mut ranges, mut model) = (Ranges::default(), [None; KEYS.len() + 1]);
            for ((after, until), second) in inserted.into_iter().zip(0..) {
                let at = Monotonic(Duration::from_secs(second));
                ranges.insert(KEYS[after], Listed::new(KEYS.get(until).map(|&key| key.into()), at, None));
                (after + 1..=until).for_each(|key| model[key] = Some(at));
            }
            for (number, key) in KEYS.into_iter().enumerate() {
                prop_assert_eq!(ranges.containing(key).map(|(_, listed)| listed.at), model[number]);
                prop_assert_eq!(ranges.following(key).map(|(_, listed)| listed.at), model[number + 1]);
            }
            let gap = model[1..].iter().position(Option::is_none).map(|number| KEYS[number]);
            prop_assert_eq!(ranges.first_gap(|_| true), gap);
        }

        #[test]
        fn just_before_precedes_its_key(key in any::<String>()) {
            prop_assert!(just_before(&key) < key || key.is_empty());
        }
    }
}
