//! Remembers the storage classes that listings and HEAD requests reported.
//!
//! A lifecycle rule changes an object's class but not its version, so the class is not part of the metadata that the
//! master journals. Only objects outside the standard class take memory.

use super::provider::Provider;
use super::transport::text;
use super::{Bucket, ObjectStore};
use crate::version::ObjectVersion;
use http::HeaderMap;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use types::Fingerprint;

/// S3's header for the storage class of an object.
pub const STORAGE_CLASS_HEADER: &str = "x-amz-storage-class";
/// The class of an object for which the store reports none.
pub const STANDARD_CLASS: &str = "STANDARD";
const RESTORE_HEADER: &str = "x-amz-restore";
/// Maximum objects in one generation. A record must outlast only the request that caused it.
const GENERATION_CAPACITY: usize = 50_000;

#[derive(Default)]
pub(super) struct StorageClasses {
    has_online_archive: bool,
    hasher: RandomState,
    records: Mutex<Generations>,
}

/// Records by the hash of their full key and version.
#[derive(Default)]
struct Generations {
    current: HashMap<u64, Record>,
    previous: HashMap<u64, Record>,
}

struct Record {
    class: String,
    restore: Option<String>,
}

/// The kind of response that reported a class.
#[derive(Clone, Copy)]
enum Source<'a> {
    /// Has no restore status, so the known one stays.
    Listing,
    Head {
        restore: Option<&'a str>,
    },
}

impl StorageClasses {
    pub fn new(provider: &Provider) -> StorageClasses {
        StorageClasses { has_online_archive: provider.has_online_archive, ..StorageClasses::default() }
    }

    /// Returns the S3 class that resembles a class of COS, OSS or GCS. Other names, such as Ceph's own, are kept.
    fn s3_name(&self, class: &str) -> String {
        let class = class.to_ascii_uppercase();
        let name = match class.trim_start_matches("MAZ_") {
            "" | "REGIONAL" | "MULTI_REGIONAL" | "DURABLE_REDUCED_AVAILABILITY" => STANDARD_CLASS,
            "IA" | "NEARLINE" => "STANDARD_IA",
            "COLDLINE" => "GLACIER_IR",
            "ARCHIVE" if self.has_online_archive => "GLACIER_IR",
            "ARCHIVE" => "GLACIER",
            "COLDARCHIVE" | "DEEPCOLDARCHIVE" => "DEEP_ARCHIVE",
            other => other,
        };
        name.to_owned()
    }

    /// Returns whether an object of this class cannot be read until it is restored.
    pub fn needs_restore(&self, class: &str) -> bool {
        matches!(self.s3_name(class).as_str(), "GLACIER" | "DEEP_ARCHIVE")
    }

    /// Records an object of a listing. Its key includes the mount's prefix.
    pub fn record_listed(&self, object: &ObjectVersion, class: Option<&str>) {
        self.record(&object.key, object.fingerprint.as_ref(), class, Source::Listing);
    }

    fn record(&self, key: &str, version: Option<&Fingerprint>, class: Option<&str>, source: Source<'_>) {
        let id = self.hasher.hash_one((key, version));
        let mut records = self.records.lock();
        let Generations { current, previous } = &mut *records;
        let known = current.remove(&id).or_else(|| previous.remove(&id));
        let Some(class) = class.map(|it| self.s3_name(it)).filter(|it| it != STANDARD_CLASS) else { return };
        let restore = match source {
            Source::Listing => known.and_then(|known| known.restore),
            Source::Head { restore } => restore.map(str::to_owned),
        };
        if current.len() >= GENERATION_CAPACITY {
            *previous = std::mem::take(current);
        }
        current.insert(id, Record { class, restore });
    }

    fn headers(&self, key: &str, version: &Fingerprint) -> Option<BTreeMap<String, String>> {
        let id = self.hasher.hash_one((key, Some(version)));
        let records = self.records.lock();
        let record = records.current.get(&id).or_else(|| records.previous.get(&id))?;
        let mut headers = BTreeMap::from([(STORAGE_CLASS_HEADER.to_owned(), record.class.clone())]);
        headers.extend(record.restore.clone().map(|status| (RESTORE_HEADER.to_owned(), status)));
        Some(headers)
    }
}

impl Bucket {
    /// Records the response to a HEAD request.
    pub(super) fn record_class(&self, object: &ObjectVersion, headers: &HeaderMap) {
        let class = text(headers, &self.provider.header("storage-class"));
        let source = Source::Head { restore: text(headers, &self.provider.header("restore")) };
        self.classes.record(&format!("{}{}", self.prefix, object.key), object.fingerprint.as_ref(), class, source);
    }
}

impl ObjectStore {
    /// Returns the storage class and restore status that the store last reported for a version, as S3's headers.
    /// Returns `None` if the class is the standard one, or unknown. Sends no request.
    pub fn storage_headers(&self, key: &str, version: &Fingerprint) -> Option<BTreeMap<String, String>> {
        self.bucket.classes.headers(&format!("{}{key}", self.bucket.prefix), version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_bounded_and_belong_to_one_version() {
        let classes = StorageClasses::default();
        let version = Fingerprint::Etag("old".to_owned());
        for key in 0..=2 * GENERATION_CAPACITY {
            classes.record(&key.to_string(), Some(&version), Some("GLACIER"), Source::Listing);
        }
        let recent = GENERATION_CAPACITY.to_string();
        assert_eq!(classes.headers("0", &version), None);
        assert_eq!(classes.headers(&recent, &version).expect("remembered")[STORAGE_CLASS_HEADER], "GLACIER");
        assert_eq!(classes.headers(&recent, &Fingerprint::Etag("new".to_owned())), None);
        classes.record(&recent, Some(&version), None, Source::Head { restore: None });
        assert_eq!(classes.headers(&recent, &version), None);
    }
}
