//! Detects names that a store which sorts by UTF-16 has moved across the boundary of a page.
//!
//! UTF-16 puts supplementary characters, such as emoji, before U+E000 to U+FFFF, and UTF-8 after them. The two orders
//! therefore differ only for keys whose first difference is between those ranges.

use crate::error::UfsError;
use crate::key::Key;
use crate::name_order::Position;
use crate::object::scan::{Depth, Listing};
use crate::version::VersionPage;
use std::ops::RangeInclusive;

const HIGH_BASIC: RangeInclusive<char> = '\u{E000}'..='\u{FFFF}';
const SUPPLEMENTARY: RangeInclusive<char> = '\u{10000}'..=char::MAX;

/// Returns whether the `page` that follows `after` may lack keys. Cost: one request for each character of its two
/// boundary keys at which the orders could differ.
pub(in crate::object) async fn may_lack_keys(
    listing: &Listing<'_>,
    after: Option<&str>,
    page: &VersionPage,
) -> Result<bool, UfsError> {
    let last = page.objects.last().filter(|_| page.more).map_or("", |last| last.key.as_str());
    for (key, own, other) in [(after.unwrap_or(""), HIGH_BASIC, SUPPLEMENTARY), (last, SUPPLEMENTARY, HIGH_BASIC)] {
        for (index, character) in key.char_indices() {
            let stem = &key[..index];
            if own.contains(&character)
                && stem.starts_with(listing.prefix.as_str())
                && has_key(listing, stem, &other).await?
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns whether a key continues `stem` with a character of `range`.
async fn has_key(listing: &Listing<'_>, stem: &str, range: &RangeInclusive<char>) -> Result<bool, UfsError> {
    let prefix = Key::unchecked(stem);
    let siblings = Listing { prefix: &prefix, depth: Depth::Level, ..*listing };
    let previous = ('\0'..*range.start()).next_back().unwrap_or_default();
    let entries = siblings.entries_from(Position::After(format!("{stem}{previous}{}", char::MAX))).await?;
    Ok(entries.iter().any(|entry| entry.key[stem.len()..].starts_with(|next: char| range.contains(&next))))
}
