//! The under-store trait and its request and response types.

use crate::capability::Capabilities;
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestPolicy;
use crate::range_checksums::ObjectChecksum;
use crate::tags::Tags;
use crate::upload::{UploadBuffers, UploadLog};
use crate::version::{CopySource, ObjectVersion, VersionPage};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use types::{Fingerprint, Mode, UnixMs};

/// Maximum number of entries in a listing page, regardless of the requested limit.
pub const LIST_LIMIT_MAX: usize = 10_000;
/// Object stores copy no shorter prefix, because it is the minimum size of a part.
pub const COPIED_PREFIX_BYTES_MIN: u64 = 5 << 20;
/// Maximum number of example keys in [`Skipped`].
pub const SKIPPED_SAMPLES: usize = 4;

/// The type of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ObjectKind {
    File,
    Dir,
}

/// The metadata of one entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectInfo {
    /// Ends in a slash, or is the root, if and only if the entry is a directory.
    pub key: Key,
    pub kind: ObjectKind,
    /// 0 for directories.
    pub length: u64,
    /// Nanoseconds since the Unix epoch, at the resolution given by [`Capabilities::mtime_precision`].
    pub mtime_ns: Option<i128>,
    /// `None` for directories, and for files whose store reports neither an ETag nor a modification time.
    pub fingerprint: Option<Fingerprint>,
    pub owner: Option<String>,
    pub group: Option<String>,
    pub mode: Option<Mode>,
}

impl ObjectInfo {
    /// Returns a directory entry without further metadata.
    pub fn dir(key: Key) -> ObjectInfo {
        ObjectInfo {
            key: key.to_dir(),
            kind: ObjectKind::Dir,
            length: 0,
            mtime_ns: None,
            fingerprint: None,
            owner: None,
            group: None,
            mode: None,
        }
    }
    /// Returns the modification time in milliseconds, as shown to users.
    pub fn mtime(&self) -> Option<UnixMs> {
        self.mtime_ns.and_then(|ns| i64::try_from(ns.div_euclid(1_000_000)).ok()).map(UnixMs)
    }
}

/// The position of a listing: the text that all remaining keys sort after. It need not be a valid key.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct PageToken(pub(crate) String);

impl PageToken {
    /// Returns the position after `key`. A listing of one level also skips everything below a key that ends in a slash.
    pub fn after(key: &str) -> PageToken {
        PageToken(key.to_owned())
    }

    pub fn key(&self) -> &str {
        &self.0
    }

    /// Creates a token from arbitrary text, for tests.
    #[cfg(feature = "test-support")]
    pub fn of(text: &str) -> PageToken {
        PageToken(text.to_owned())
    }
}

/// Entries that were omitted from a page because they cannot be GooseFS paths. These are keys with `//`, `.`, `..` or
/// NUL, names that are too long or not UTF-8, and keys shadowed by a file or directory of the same name. In a local
/// store they also include special files and links that point outside the store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Skipped {
    pub count: u64,
    /// The first [`SKIPPED_SAMPLES`] skipped keys.
    pub samples: Vec<SkippedKey>,
}

/// An example of a skipped key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SkippedKey {
    /// The start of the key, escaped for printing.
    pub key: String,
    /// The reason why the key cannot be a path, phrased as the end of a sentence about it.
    pub why: String,
}

impl Skipped {
    /// Records a key that [`Key::parse`] rejects.
    pub(crate) fn add_key(&mut self, raw: &str) {
        let reason = Key::parse(raw)
            .err()
            .map_or_else(|| "it refers to the root of the store".to_owned(), |err| err.to_string());
        self.add(raw, &reason);
    }

    pub(crate) fn add(&mut self, raw: &str, reason: &str) {
        self.count += 1;
        if self.samples.len() < SKIPPED_SAMPLES {
            let key = raw.chars().take(80).collect::<String>().escape_debug().to_string();
            self.samples.push(SkippedKey { key, why: reason.to_owned() });
        }
    }
}

/// One page of a listing, in key order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    pub entries: Vec<ObjectInfo>,
    pub skipped: Skipped,
    /// In a bucket, the keys of the page that are not among `entries`: skipped keys, and other tools' markers.
    pub omitted: Vec<ObjectVersion>,
    /// In a bucket, whether the page includes the marker of the listed directory, which is not among `entries`.
    pub has_marker: Option<bool>,
    /// `None` when the listing is complete. A short or even empty page may still have a successor.
    pub next: Option<PageToken>,
}

/// The precondition on the key when a write becomes visible.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Condition {
    /// Replaces any existing object.
    #[default]
    Any,
    /// The key must not exist.
    Absent,
    /// The key must hold this version.
    Is(Fingerprint),
}

/// Options for writing an object.
#[derive(Clone, Debug, Default)]
pub struct WriteOptions {
    /// Checked when [`Writer::finish`] makes the object visible; see [`Capabilities::conditional_write`].
    pub condition: Condition,
    /// Applied if the store has owners and the process is allowed to set them.
    pub owner: Option<String>,
    pub group: Option<String>,
    pub mode: Option<Mode>,
    /// Stored with the object; see [`crate::check_headers`]. A local store ignores them.
    pub headers: BTreeMap<String, String>,
    /// The write edits the object at its key, and keeps that object's encryption and storage class.
    pub is_edit: bool,
    /// The total length, if known. It lets a multipart upload choose a sufficient part size.
    pub length_hint: Option<u64>,
    /// Bounds the writer's memory. Without it, a writer holds its parts in flight and one more in memory.
    pub buffers: Option<Arc<dyn UploadBuffers>>,
    /// Receives the id of a multipart upload.
    pub log: Option<Arc<dyn UploadLog>>,
}

/// The attributes to change on an entry. `None` leaves an attribute unchanged.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Attributes {
    pub owner: Option<String>,
    pub group: Option<String>,
    pub mode: Option<Mode>,
}

/// The result of a delete. Without an expected fingerprint, an object store does not check for the object first, and
/// always reports `Deleted`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removal {
    Deleted,
    Missing,
}

/// A stream of the bytes of a range. It ends after exactly the requested bytes or with an error, and is never silently
/// truncated.
pub struct ReadStream {
    /// The version that the bytes belong to, as reported in the store's response.
    pub fingerprint: Option<Fingerprint>,
    /// The result of [`UnderStore::headers`], if the response contains all of it.
    pub headers: Option<BTreeMap<String, String>>,
    /// The checksum of the whole object, if [`crate::RangeChecksums`] can verify it.
    pub checksum: Option<ObjectChecksum>,
    pub body: BoxStream<'static, Result<Bytes, UfsError>>,
}

impl ReadStream {
    /// Reads the whole stream into one buffer. Use this only for tests and small objects.
    pub async fn collect(mut self) -> Result<Bytes, UfsError> {
        let mut buffer = BytesMut::new();
        while let Some(chunk) = self.body.next().await {
            buffer.extend_from_slice(&chunk?);
        }
        Ok(buffer.freeze())
    }
}

impl fmt::Debug for ReadStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadStream").field("fingerprint", &self.fingerprint).finish_non_exhaustive()
    }
}

/// An object being written. Nothing is visible before `finish`, and nothing remains if it is dropped.
///
/// [`crate::Layered`] retries the failures that are safe to retry. After an error or a cancelled call, its caller can
/// only abort or drop the writer.
#[async_trait]
pub trait Writer: Send {
    /// Starts the object with the first `length` bytes of the version that it replaces, which [`Condition::Is`] names.
    /// The store copies them, so they do not pass through this process. Call it before any write.
    ///
    /// Returns false, and changes nothing, if the store cannot copy this prefix. Errors: `Changed` or `NotFound` if
    /// that version is gone. A store that ignores conditions on copies reports this from [`Writer::finish`].
    async fn copy_prefix(&mut self, _length: u64) -> Result<bool, UfsError> {
        Ok(false)
    }

    /// Appends bytes. Waits while too much data is in flight.
    async fn write(&mut self, bytes: Bytes) -> Result<(), UfsError>;

    /// Waits until the store has all the data that it can take without publishing the object, so that
    /// [`Writer::finish`] is brief. The call is optional, and no write may follow it.
    async fn send_remaining(&mut self) -> Result<(), UfsError> {
        Ok(())
    }

    /// Replaces the condition that [`Writer::finish`] applies. Do not call it after a prefix has been copied.
    fn set_condition(&mut self, condition: Condition);

    /// Gives the CRC32C of content that did not pass through this writer, so that it can recognise its object after a
    /// lost response.
    fn set_content_crc32c(&mut self, _crc32c: u32) {}

    /// Atomically and durably publishes the object, and returns its metadata. This is the only externally visible step,
    /// so a caller that needs permission to complete should obtain it immediately before.
    ///
    /// Errors: `Changed` if the condition does not hold; `OutcomeUnknown` if the store failed while publishing.
    async fn finish(&mut self) -> Result<ObjectInfo, UfsError>;

    /// Aborts the write and removes the data sent so far.
    async fn abort(&mut self) -> Result<(), UfsError>;
}

impl fmt::Debug for dyn Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Writer")
    }
}

/// Durable file storage: a directory, or a bucket with a prefix.
///
/// Calls are cancel-safe. Dropping a future discards the response, and a mutation may or may not have taken effect.
/// [`crate::Layered`] adds retries and deadlines, so an implementation need not provide them.
#[async_trait]
pub trait UnderStore: Send + Sync + 'static {
    /// Returns the base URI for messages, without a credential or trailing slash.
    fn uri(&self) -> &str;

    /// Returns the capabilities that are known without a request. A COS bucket counts as an ordinary one until its kind
    /// is detected.
    fn capabilities(&self) -> Capabilities;

    /// Returns the actual capabilities, with one request if they are not known yet.
    async fn detect_capabilities(&self) -> Result<Capabilities, UfsError> {
        Ok(self.capabilities())
    }

    /// Returns the quirks that this store has learned, to which its owner may add. `None` if it never learns any.
    fn learned_quirks(&self) -> Option<&crate::LearnedQuirks> {
        None
    }

    /// Verifies that the store is accessible with the configured credential. An error includes the store's own message.
    /// Cost: one listing of one entry.
    async fn check(&self) -> Result<(), UfsError>;

    /// Returns the file or directory at `key`. A key with a trailing slash matches only directories. A directory takes
    /// precedence over an empty object of the same name. Costs one request for a non-empty object, otherwise at most
    /// three.
    async fn stat(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError>;

    /// Like [`UnderStore::stat`], for a name that a listing of its directory did not show. The name is probably
    /// missing, so the store confirms that in one round trip.
    async fn stat_unlisted(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        self.stat(key).await
    }

    /// Returns the first page of a directory that a listing of its parent did not show, with the requests of
    /// [`UnderStore::stat_unlisted`] if it is missing.
    async fn list_unlisted(&self, dir: &Key, limit: usize, is_recursive: bool) -> Result<Page, UfsError> {
        if is_recursive { self.list_recursive(dir, None, limit).await } else { self.list(dir, None, limit).await }
    }

    /// Lists one level of a directory in key order. Returns at most `limit` entries, and never more than
    /// [`LIST_LIMIT_MAX`].
    ///
    /// `after` is the previous page's `next`, or `None` for the first page. Entries that are created or deleted during
    /// the listing may or may not appear. All others appear exactly once. The first page fails with `NotFound` if the
    /// directory does not exist.
    ///
    /// A directory that exists only as a [`crate::FOLDER_SUFFIX`] marker appears on the page that holds the marker.
    async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError>;

    /// Returns the token that resumes a one-level listing after `entry`, whether or not the entry still exists. Sends
    /// no request.
    fn behind(&self, entry: &Key) -> PageToken {
        PageToken::after(entry.as_str())
    }

    /// Lists all files below a directory in key order, and every real or marked directory before its contents. A local
    /// symbolic link counts as a file and is not followed.
    async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError>;

    /// Streams the bytes `range` of an object. The read fails unless the range lies within the object.
    ///
    /// With `condition`, any other version fails with `Changed`. This is detected before the first byte, or after the
    /// last if the store needs a second stat to notice it. An empty range sends no request.
    async fn read(&self, key: &Key, range: Range<u64>, condition: Option<&Fingerprint>)
    -> Result<ReadStream, UfsError>;

    /// Returns whether a large object may be fetched in ranges. That holds if their checksums can be combined, or if
    /// one read of all of it would not be verified either.
    fn splits_whole_read(&self, _version: &Fingerprint) -> bool {
        false
    }

    /// Starts writing an object. Missing parent directories are created when it becomes visible.
    async fn write(&self, key: &Key, options: WriteOptions) -> Result<Box<dyn Writer>, UfsError>;

    /// Deletes an object. With `expected`, fails with `Changed` if the object is a different version.
    async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError>;

    /// Deletes an empty directory, or fails with `NotEmpty`. If directories are prefixes, deletes the marker object.
    async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError>;

    /// Creates a directory and its parents. Succeeds if it already exists.
    async fn make_dir(&self, dir: &Key, mode: Option<Mode>) -> Result<(), UfsError>;

    /// Atomically moves a file or a whole directory, and creates missing parents. Fails with `AlreadyExists` if `to`
    /// exists, and with `Unsupported` unless [`Capabilities::rename`].
    async fn rename(&self, from: &Key, to: &Key) -> Result<(), UfsError>;

    /// Copies one object within the store, replacing any object at `to`. With `expected`, `from` must be that version.
    async fn copy(&self, from: &Key, to: &Key, expected: Option<&Fingerprint>) -> Result<ObjectInfo, UfsError>;

    /// Lists every key that begins with `dir`, its own marker included, in byte order after `after`. Skips no key, and
    /// sees every earlier create and delete unless the store has [`Capabilities::lagging_listings`]. A page holds at
    /// most [`crate::VERSION_BATCH_MAX`] objects; a missing directory is empty.
    ///
    /// A local store lists each directory as `a/b/`, and links and special files as files without a fingerprint. If
    /// `dir` itself is a link, the page is that link alone.
    async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError>;

    /// Returns the version at exactly this raw key, with one request. Does not follow a link.
    async fn stat_version(&self, key: &str) -> Result<Option<ObjectVersion>, UfsError>;

    /// Like [`UnderStore::stat_version`], for a file that is about to be renamed. The result may spare its copy a lookup.
    async fn stat_copy_source(&self, key: &str) -> Result<Option<CopySource>, UfsError> {
        Ok(self.stat_version(key).await?.map(CopySource::from))
    }

    /// Copies exactly this version (else `Changed` or `NotFound`) with its encryption, storage class and headers.
    /// Fails with `AlreadyExists` if `to` exists and the store enforces that; MinIO does not.
    ///
    /// Costs two requests for a small object. A large one is copied in concurrent parts, which are aborted on drop.
    async fn copy_version(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError>;

    /// Like [`UnderStore::copy_version`], for a caller that has not just looked up `to`. A store that may ignore the
    /// condition looks it up together with the source.
    async fn copy_if_absent(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        self.copy_version(source, to).await
    }

    /// Like [`UnderStore::copy_version`], but overwrites the file `replaced` at `to`. Fails with `Changed` if another
    /// version or nothing is there. That check is atomic only if the store enforces conditions on copies.
    async fn replace_version(
        &self,
        source: &ObjectVersion,
        to: &str,
        replaced: &ObjectVersion,
    ) -> Result<ObjectVersion, UfsError>;

    /// Moves a file in one step, and replaces any file at `to`. `Unsupported` unless [`Capabilities::rename`].
    async fn rename_over(&self, from: &Key, _to: &Key) -> Result<(), UfsError> {
        let message = "this store renames by copy and delete".to_owned();
        Err(UfsError::new(Verb::Rename, self.uri(), Some(from), Failure::Unsupported { words: message }))
    }

    /// Returns an object's [`WriteOptions::headers`] with one request, or two if it has tags. A directory's key means
    /// its marker. Fails with `Changed` unless it is the `expected` version.
    /// A store that keeps no headers returns none, without a request.
    async fn headers(&self, _key: &Key, _expected: Option<&Fingerprint>) -> Result<BTreeMap<String, String>, UfsError> {
        Ok(BTreeMap::new())
    }

    /// Returns the tags of an object or marker, with one request. `Unsupported` if the store keeps no tags.
    async fn tags(&self, key: &Key) -> Result<Tags, UfsError> {
        let message = "this store keeps no tags".to_owned();
        Err(UfsError::new(Verb::Stat, self.uri(), Some(key), Failure::Unsupported { words: message }))
    }

    /// Replaces the tags of an object or marker, with one request. `Unsupported` if the store keeps no tags.
    async fn set_tags(&self, key: &Key, _tags: &Tags) -> Result<(), UfsError> {
        let message = "this store keeps no tags".to_owned();
        Err(UfsError::new(Verb::SetAttributes, self.uri(), Some(key), Failure::Unsupported { words: message }))
    }

    /// Like [`UnderStore::make_dir`], but a bucket's marker gets these [`WriteOptions::headers`].
    async fn put_marker(&self, dir: &Key, _headers: &BTreeMap<String, String>) -> Result<(), UfsError> {
        self.make_dir(dir, None).await
    }

    /// Deletes in bulk and returns one result per object, in order. Another version is kept (`Changed`) where the store
    /// can compare it. A local store deletes in the given order, and a directory only if it is empty.
    ///
    /// [`crate::Layered`] does not retry this call: the caller lists again before each attempt.
    async fn delete_versions(&self, objects: &[ObjectVersion]) -> Result<Vec<Result<Removal, UfsError>>, UfsError>;

    /// Aborts a multipart upload that an [`UploadLog`] recorded. Succeeds if there is no such upload.
    async fn abort_upload(&self, _key: &Key, _id: &str) -> Result<(), UfsError> {
        Ok(())
    }

    /// Returns a handle to this store whose writes and copies apply the policy to each of their requests. `None` means
    /// that they are single steps, which [`crate::Layered`] times and retries as a whole.
    fn with_request_policy(&self, _policy: RequestPolicy) -> Option<Arc<dyn UnderStore>> {
        None
    }

    /// Returns the store as a bucket, which offers multipart uploads and copies to other programs. `None` for other
    /// kinds of store, and for read-only ones.
    fn as_object_store(&self) -> Option<&crate::ObjectStore> {
        None
    }

    /// Makes the store count its network requests in `meter`. `false` means that it does not, and [`crate::Layered`]
    /// counts one request for each operation instead.
    fn attach_meter(&self, _meter: &Arc<types::UsageMeter>) -> bool {
        false
    }

    /// Changes owner, group or permission bits, except of a link. `Unsupported` unless [`Capabilities::modes`].
    async fn set_attributes(&self, key: &Key, attributes: &Attributes) -> Result<(), UfsError>;

    /// Removes temporary files that crashed writers left before `before`, and returns their number. For multipart
    /// uploads, see [`UnderStore::abort_upload`].
    async fn sweep(&self, before: UnixMs) -> Result<u64, UfsError>;
}
