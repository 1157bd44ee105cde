//! Warnings about known settings that are accepted, but not applied as written.
//!
//! They let a site file written for Tencent's GooseFS work unchanged.

use super::client::{CHECKSUM, CHUNK_BYTES_MAX, READ_CHUNK, READ_TYPE, WRITE_CHUNK};
use super::{Role, Settings, stores, table};

pub const JOURNAL_TYPE: &str = "goosefs.master.journal.type";

impl Settings {
    /// Returns the key and a warning for each setting that has no effect, or whose value is adjusted.
    pub fn not_applied(&self) -> Vec<(&str, String)> {
        let deviations =
            self.entries.iter().filter_map(|(key, entry)| Some((key, &entry.source, self.deviation(key)?)));
        deviations
            .map(|(key, source, deviation)| (key.as_str(), format!("setting {key} ({source}) {deviation}")))
            .collect()
    }

    fn deviation(&self, key: &str) -> Option<String> {
        let row = table::find(key)?;
        match key {
            _ if row.role == Role::Nobody => Some(format!("has no effect: {}", row.about)),
            READ_CHUNK | WRITE_CHUNK if self.bytes(key) > CHUNK_BYTES_MAX => {
                Some(format!("is reduced to {CHUNK_BYTES_MAX} bytes, the most that fits in one message"))
            }
            READ_TYPE if self.word(key) == "CACHE_PROMOTE" => {
                Some("is treated as CACHE; to promote on every read, use `ns setPolicy --rPolicy CACHE_PROMOTE`".into())
            }
            CHECKSUM if self.word(key) == "CRC32" => Some("is treated as CRC32C".into()),
            JOURNAL_TYPE if self.word(key) == "UFS" && !self.switch(super::zookeeper::ENABLED) => {
                Some("is treated as EMBEDDED; do not share goosefs.master.journal.folder between masters".into())
            }
            _ if tier_level(key).is_some_and(|level| level >= self.count("goosefs.worker.tieredstore.levels")) => {
                Some("has no effect: raise goosefs.worker.tieredstore.levels to use this tier".into())
            }
            _ => stores::unused_reason(self, key).map(|reason| format!("has no effect: {reason}")),
        }
    }
}

fn tier_level(key: &str) -> Option<u64> {
    key.strip_prefix("goosefs.worker.tieredstore.level")?.split_once('.')?.0.parse().ok()
}
