//! Chooses the current metadata file of an Iceberg table that is named by its path.

use super::metadata::Metadata;
use crate::storage::decode;
use crate::{Entry, Result, Storage};
use std::cmp::Reverse;

const CANDIDATES_MAX: usize = 8;

/// Returns the highest version of the table that was updated last. `names` are at least one of [`candidates`].
pub(crate) async fn latest_metadata_file(storage: &dyn Storage, directory: &str, names: &[String]) -> Result<String> {
    let mut chosen = format!("{directory}/{}", names[0]);
    if names.len() == 1 {
        return Ok(chosen);
    }
    let mut latest = decode(storage, chosen.clone(), Metadata::parse).await?;
    for name in &names[1..] {
        let location = format!("{directory}/{name}");
        let other = decode(storage, location.clone(), |bytes| Ok(Metadata::parse(bytes).ok())).await?;
        // A failed commit may leave an incomplete file.
        let Some(other) = other else { continue };
        if other.table_uuid != latest.table_uuid && other.last_updated_ms > latest.last_updated_ms {
            chosen = location;
            latest = other;
        }
    }
    Ok(chosen)
}

/// Returns the names of the files that may be current, in descending order of version.
///
/// A dropped table may leave its files, and its successor counts from 0 again. The successor's last file is the newest.
/// In case the modification times cannot show that, it also has the highest version that occurs twice.
pub(crate) fn candidates(entries: &[Entry]) -> Vec<String> {
    let mut files: Vec<&Entry> = entries.iter().filter(|entry| version(entry).is_some()).collect();
    files.sort_by_cached_key(|entry| Reverse((version(entry), entry.modified_unix_ms)));
    let highest = files.first().map(|entry| &entry.name);
    let newest = files.iter().min_by_key(|entry| Reverse(entry.modified_unix_ms)).map(|entry| &entry.name);
    let repeated = files.windows(2).find(|pair| version(pair[0]) == version(pair[1])).and_then(|pair| version(pair[0]));
    files.retain(|entry| [highest, newest].contains(&Some(&entry.name)) || version(entry) == repeated);
    files.iter().take(CANDIDATES_MAX).map(|entry| entry.name.clone()).collect()
}

/// Parses `v7.metadata.json` or `00007-UUID.metadata.json`.
fn version(entry: &Entry) -> Option<u64> {
    let stem = entry.name.trim_end_matches(".gz").strip_suffix(".metadata.json")?.trim_end_matches(".gz");
    // A file that is not committed yet may be named by a UUID alone.
    let numbered = stem.split_once('-').filter(|(_, id)| uuid::Uuid::try_parse(id).is_ok()).map(|it| it.0);
    stem.strip_prefix('v').or(numbered)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "12345678-1234-4234-8234-123456789abc";

    #[test]
    fn the_latest_metadata_file_has_the_highest_version() {
        for stem in ["v10", "v10.gz", format!("00010-{UUID}").as_str()] {
            let entry = |stem| Entry { name: format!("{stem}.metadata.json"), modified_unix_ms: 0 };
            let entries = [stem, "v9", UUID].map(entry);
            assert_eq!(candidates(&entries), [entries[0].name.as_str()]);
        }
    }
}
