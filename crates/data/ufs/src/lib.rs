//! Under stores: the durable storage behind a namespace.
//!
//! [`UnderStore`] is implemented for local directories, S3-compatible stores, COS, HDFS and memory. [`Layered`] adds
//! timeouts, retries, concurrency limits and metrics to any of them. This crate manages connections, unfinished uploads
//! and listing cursors, but caches no data or metadata. It never prints credentials or reports a failure as an empty
//! result.

mod capability;
pub mod conformance;
mod error;
#[cfg(feature = "test-support")]
pub mod fault;
mod flow;
mod hdfs;
mod headers;
mod hierarchy;
mod key;
mod layered;
mod local;
mod memory;
mod name_order;
mod object;
mod open;
mod percent;
mod prefetch_kind;
mod property;
mod range_checksums;
mod rates;
mod read_only;
mod reason;
mod store;
mod tags;
mod target;
mod upload;
mod uri;
mod verify;
mod version;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use capability::{Capabilities, LearnedQuirks, Precision};
pub use error::{Failure, UfsError, Verb};
pub use flow::{Flow, Priority, PriorityCell};
pub use hdfs::principal;
pub use headers::check_headers;
pub use key::{Key, KeyError, RESERVED_PREFIX};
pub use layered::{
    BUCKET_COUNT, LATENCY_BOUNDS_US, LayerOptions, Layered, Metrics, Reachability, ReadLoad, RequestPolicy, VerbCounts,
};
pub use local::marker::Marker;
pub use local::{DirectoryGuard, LocalStore};
pub use memory::MemoryStore;
#[cfg(feature = "test-support")]
pub use object::{Body, Chunks, Transport};
pub use object::{
    BucketOptions, ConfirmedPart, CopyDefects, CopyDirectives, CosOptions, Credential, Fallback, ObjectStore,
    PART_BYTES_MIN, PartWriter, Preview, RelayedUpload, S3Options, STANDARD_CLASS, STORAGE_CLASS_HEADER, clock_problem,
    encryption_algorithm, new_object_class,
};
pub use open::open;
#[doc(hidden)]
pub use prefetch_kind::PrefetchKind;
pub use property::{
    Property, PropertyUse, allows_warming, classify_property, is_secret, known_properties, property_prefixes,
};
pub use range_checksums::{ObjectChecksum, RangeChecksums, RangeDigest};
pub use rates::{RateCoordinator, RateKey, RateLimiter, RateLimits, RateUsage};
pub use read_only::ReadOnly;
pub use store::{
    Attributes, COPIED_PREFIX_BYTES_MIN, Condition, LIST_LIMIT_MAX, ObjectInfo, ObjectKind, Page, PageToken,
    ReadStream, Removal, SKIPPED_SAMPLES, Skipped, SkippedKey, UnderStore, WriteOptions, Writer,
};
pub use tags::{TAGS_HEADER, Tags, decode_tags, encode_tags, set_tags_header};
pub use target::{StoreSelection, StoreTarget, keep_address, names_profile};
pub use upload::{CleanupSchedule, Reservation, SpillFile, UploadBuffers, UploadLog, UploadRecord, UploadRecorder};
pub use uri::{Scheme, StoreUri};
pub use verify::{Verified, sample_files};
pub use version::{CopySource, FOLDER_SUFFIX, ObjectVersion, VERSION_BATCH_MAX, VersionPage};
