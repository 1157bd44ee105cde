//! Tracks which key ranges of one directory were compared with the store, and when.
//!
//! A position is a key relative to the directory: a name, with a slash if it is a subdirectory. The empty position
//! precedes all keys. A range excludes its start and includes its end, like a page of a listing.

use super::price::Served;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use types::{LogIndex, Monotonic};

/// One listed range. Its start is its key in [`Ranges`].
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

/// Disjoint ranges, keyed by their start.
#[derive(Default)]
pub struct Ranges(BTreeMap<String, Listed>);

impl Ranges {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds a range, replacing the parts of existing ranges that it overlaps.
    pub fn insert(&mut self, after: &str, listed: Listed) {
        if listed.until.as_deref().is_some_and(|until| until <= after) {
            return;
        }
        if let Some(until) = &listed.until
            && let Some((_, rest)) = self.following(until)
        {
            self.0.insert(until.clone(), rest.clone());
        }
        let end = listed.until.clone().map_or(Unbounded, Excluded);
        self.0.extract_if((Included(after.to_owned()), end), |_, _| true).for_each(drop);
        if let Some((_, previous)) = self.0.range_mut::<str, _>((Unbounded, Excluded(after))).next_back()
            && previous.until.as_deref().is_none_or(|until| until > after)
        {
            previous.until = Some(after.to_owned());
        }
        self.0.insert(after.to_owned(), listed);
    }

    /// Returns the range of the keys that directly follow `position`, with its start.
    pub fn following(&self, position: &str) -> Option<(&str, &Listed)> {
        let (after, listed) = self.0.range::<str, _>((Unbounded, Included(position))).next_back()?;
        listed.until.as_deref().is_none_or(|until| until > position).then_some((after, listed))
    }

    /// Returns the range that includes `key`, with its start.
    pub fn containing(&self, key: &str) -> Option<(&str, &Listed)> {
        let (after, listed) = self.0.range::<str, _>((Unbounded, Excluded(key))).next_back()?;
        listed.until.as_deref().is_none_or(|until| until >= key).then_some((after, listed))
    }

    /// Returns the position at which the usable ranges first leave a gap, or `None` if they cover the directory.
    pub fn first_gap(&self, is_usable: impl Fn(&Listed) -> bool) -> Option<&str> {
        let mut position = "";
        for (after, listed) in &self.0 {
            if after != position || !is_usable(listed) {
                break;
            }
            position = listed.until.as_deref()?;
        }
        Some(position)
    }

    pub fn reaches_end(&self) -> bool {
        self.0.last_key_value().is_some_and(|(_, listed)| listed.until.is_none())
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
