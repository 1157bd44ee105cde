//! The features that journal entries need, and the level at which each becomes available.

use crate::entry::{
    FIRST_FEATURE_LEVEL, LEVEL_BATCHES, LEVEL_CACHE_RULES, LEVEL_CLAIMS, LEVEL_CORRECTED_CLOCK, LEVEL_CREDENTIALS,
    LEVEL_EDITS, LEVEL_EXPIRY, LEVEL_FRESHNESS, LEVEL_JOBS, LEVEL_LEADERSHIPS, LEVEL_LOADED_HEADERS, LEVEL_NATIVE,
    LEVEL_OBJECTS, LEVEL_OPEN_FILES, LEVEL_PINS, LEVEL_PREFIX_RIGHTS, LEVEL_REASONS, LEVEL_REPAIRS, LEVEL_SESSIONS,
    LEVEL_STORE_IDENTITY, LEVEL_STORES, LEVEL_TABLES, LEVEL_TEAMS, LEVEL_TOKEN_INDEX, LEVEL_UFS_SAFETY, LEVEL_USAGE,
    LEVEL_WORKERS, LEVEL_ZONES,
};

/// A group of operations that a leader may propose only from one feature level on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Feature {
    pub level: u32,
    /// A plural noun phrase for error messages.
    pub name: &'static str,
}

impl Feature {
    pub const BASIC: Feature = Feature::new(FIRST_FEATURE_LEVEL, "basic operations");
    pub const REPAIRS: Feature = Feature::new(LEVEL_REPAIRS, "repairs");
    pub const EXPIRY: Feature = Feature::new(LEVEL_EXPIRY, "access tracking and metadata expiry");
    pub const BATCHES: Feature = Feature::new(LEVEL_BATCHES, "batches");
    pub const CACHE_RULES: Feature = Feature::new(LEVEL_CACHE_RULES, "cache rules");
    pub const PINS: Feature = Feature::new(LEVEL_PINS, "pins");
    pub const ROOT_UPDATES: Feature = Feature::new(LEVEL_UFS_SAFETY, "updates of the root store");
    pub const TREES: Feature = Feature::new(LEVEL_UFS_SAFETY, "synchronous renames and deletes");
    pub const NATIVE: Feature = Feature::new(LEVEL_NATIVE, "native file operations");
    pub const JOBS: Feature = Feature::new(LEVEL_JOBS, "jobs");
    pub const SYNC_AND_TTL: Feature = Feature::new(LEVEL_JOBS, "sync points and TTLs");
    pub const USAGE: Feature = Feature::new(LEVEL_USAGE, "usage records");
    pub const FRESHNESS: Feature = Feature::new(LEVEL_FRESHNESS, "freshness policies");
    pub const SESSIONS: Feature = Feature::new(LEVEL_SESSIONS, "sessions and locks");
    pub const APPENDS: Feature = Feature::new(LEVEL_SESSIONS, "appends");
    pub const UPLOADS_IN_DOUBT: Feature = Feature::new(LEVEL_SESSIONS, "recoveries of unreported uploads");
    pub const PLACEHOLDERS: Feature = Feature::new(LEVEL_SESSIONS, "conditional removals");
    pub const OBJECTS: Feature = Feature::new(LEVEL_OBJECTS, "deletes by key and the store's tags");
    pub const WORKERS: Feature = Feature::new(LEVEL_WORKERS, "drains and removals of workers");
    pub const CREDENTIALS: Feature = Feature::new(LEVEL_CREDENTIALS, "tokens, revocations and private namespaces");
    pub const REASONS: Feature = Feature::new(LEVEL_REASONS, "journaled error reasons");
    pub const LOADED_HEADERS: Feature = Feature::new(LEVEL_LOADED_HEADERS, "batches of object headers");
    pub const TEAMS: Feature = Feature::new(LEVEL_TEAMS, "ACLs, groups, disabled users and limits");
    pub const CAPABILITIES: Feature = Feature::new(LEVEL_STORES, "recorded store capabilities");
    pub const MORE_STORES: Feature = Feature::new(LEVEL_STORES, "Azure, GCS and OSS stores");
    pub const PATCHES: Feature = Feature::new(LEVEL_OPEN_FILES, "merges of changes in place");
    pub const FENCES: Feature = Feature::new(LEVEL_OPEN_FILES, "locks that outlast their session");
    pub const CLOCK_JUMPS: Feature = Feature::new(LEVEL_CORRECTED_CLOCK, "records of clock jumps");
    pub const OFFICIAL_FILES: Feature = Feature::new(LEVEL_CORRECTED_CLOCK, "marks on official clients' files");
    pub const TABLES: Feature = Feature::new(LEVEL_TABLES, "attached databases and followed tables");
    pub const TOKEN_INDEX: Feature = Feature::new(LEVEL_TOKEN_INDEX, "indexed tokens");
    pub const PREFIX_RIGHTS: Feature = Feature::new(LEVEL_PREFIX_RIGHTS, "remembered rights of emptied prefixes");
    pub const ZONES: Feature = Feature::new(LEVEL_ZONES, "loads into zones");
    pub const STORE_PROFILES: Feature = Feature::new(LEVEL_PREFIX_RIGHTS, "namespaces with an AWS profile");
    pub const COLONS_IN_ACLS: Feature = Feature::new(LEVEL_PREFIX_RIGHTS, "ACL names with colons");
    pub const EDITS: Feature = Feature::new(LEVEL_EDITS, "marks on edits");
    pub const CLAIMS: Feature = Feature::new(LEVEL_CLAIMS, "placeholders that belong to a session");
    pub const STORE_DIRECTORIES: Feature = Feature::new(LEVEL_STORE_IDENTITY, "recorded directories of local stores");
    pub const LEADERSHIPS: Feature = Feature::new(LEVEL_LEADERSHIPS, "records of leaderships");

    const fn new(level: u32, name: &'static str) -> Feature {
        Feature { level, name }
    }

    /// Returns the feature with the higher level, or `self` if the levels are equal.
    pub(crate) fn newer(self, other: Feature) -> Feature {
        if other.level > self.level { other } else { self }
    }
}
