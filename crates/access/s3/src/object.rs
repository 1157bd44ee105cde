//! Presents a file or directory as an S3 object.

use crate::buckets::Location;
use crate::call::Call;
use crate::checksum::{Checksum, md5_hex};
use crate::error::{if_present, with_fields};
use crate::layout::Layout;
use client::files::{Entry, Files, Lookup, Opening};
use s3s::dto::{ETag, Owner, Timestamp};
use s3s::{S3Error, S3Result, s3_error};
use serde::{Deserialize, Serialize};
use std::time::{Duration, UNIX_EPOCH};
use types::{Fingerprint, Right, UnixMs};

/// The end of the year 9999, the last that S3's date formats can express.
const UNIX_SECONDS_MAX: i64 = 253_402_300_799;
const WITH_HEADERS: Lookup = Lookup { freshness: None, headers: true, access: None };

/// The result of a write, kept in an extended attribute. Attributes outlive overwrites by other clients, so a receipt
/// counts only while its ETag is the file's.
#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt {
    pub etag: String,
    pub checksum: Option<Checksum>,
    /// The multipart upload that produced the object.
    pub upload: Option<String>,
    /// The parts of that upload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
}

impl Receipt {
    pub const XATTR: &str = "s3.receipt";

    pub fn of(entry: &Entry) -> Option<Receipt> {
        let receipt: Receipt = serde_json::from_slice(entry.status.xattr.get(Receipt::XATTR)?).ok()?;
        (entry.etag.as_ref() == Some(&receipt.etag)).then_some(receipt)
    }

    pub fn checksum_of(entry: &Entry) -> Option<Checksum> {
        Receipt::of(entry)?.checksum
    }
}

impl Call {
    /// Looks up an object. Incomplete files, symbolic links and directories without a marker are not objects.
    pub async fn find(&self, location: &Location, lookup: Lookup) -> S3Result<Option<Entry>> {
        find(&self.files, location, lookup, None).await
    }

    /// Returns an object that the user may read, with its headers. Errors: `NoSuchKey`, `NoSuchBucket`.
    pub async fn object(&self, bucket: &str, key: &str) -> S3Result<Entry> {
        self.open(bucket, key, None).await
    }

    /// Like [`Call::object`], for a request that may be an `opening`.
    pub async fn open(&self, bucket: &str, key: &str, opening: Option<Opening>) -> S3Result<Entry> {
        self.object_through(&self.files, bucket, key, WITH_HEADERS, opening).await
    }

    /// Like [`Call::object`]. `lookup` sets the freshness, and whether the headers are loaded.
    pub async fn object_with(&self, bucket: &str, key: &str, lookup: Lookup) -> S3Result<Entry> {
        self.object_through(&self.files, bucket, key, lookup, None).await
    }

    /// Like [`Call::open`], for a caller that reads the object from its start next.
    pub async fn open_to_read(&self, bucket: &str, key: &str, opening: Option<Opening>) -> S3Result<Entry> {
        self.object_through(&self.files.for_reading(), bucket, key, WITH_HEADERS, opening).await
    }

    async fn object_through(
        &self,
        files: &Files,
        bucket: &str,
        key: &str,
        lookup: Lookup,
        opening: Option<Opening>,
    ) -> S3Result<Entry> {
        let table = self.shared.buckets.table(bucket, key).await?;
        if table.leads_to_mount(bucket, key) {
            return Err(no_such_key(bucket, key));
        }
        if let Some(root) = table.ancestor_of(bucket, key) {
            let mut directory = self.bucket_entry(bucket, root).await?;
            (directory.headers, directory.status.xattr) = Default::default();
            return Ok(directory);
        }
        let location = self.locate(bucket, key).await?;
        let lookup = Lookup { access: Some(Right::READ), ..lookup };
        if let Some(entry) = find(files, &location, lookup, opening).await? {
            return Ok(entry);
        }
        self.bucket_entry(bucket, &location.root).await?;
        Err(no_such_key(bucket, key))
    }
}

async fn find(files: &Files, location: &Location, lookup: Lookup, opening: Option<Opening>) -> S3Result<Option<Entry>> {
    let entry = if_present(files.open_object(&location.object_key(), lookup, opening).await)?;
    Ok(entry.filter(|Entry { status, implicit, .. }| match location.is_marker() {
        true => status.folder && !implicit,
        false => !status.folder && status.completed && status.symlink.is_none(),
    }))
}

pub(crate) fn no_such_key(bucket: &str, key: &str) -> S3Error {
    let error = s3_error!(NoSuchKey, "the key {key:?} does not exist in {bucket}");
    with_fields(error, vec![("BucketName", bucket.to_owned()), ("Key", key.to_owned())])
}

/// Returns the ETag given at upload, else the store's, else one derived from the file's version.
pub(crate) fn etag(entry: &Entry) -> ETag {
    let status = &entry.status;
    if status.folder {
        return ETag::Strong(md5_hex(b""));
    }
    let known = entry.etag.clone().or_else(|| store_etag(entry));
    // `s3s` writes ETags into XML without escaping them.
    let is_plain = |etag: &String| etag.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"&,<>".contains(&byte));
    // The suffix tells clients that this is not the MD5 of the content.
    let derived = || format!("{}-1", md5_hex(format!("{} {}", status.file, status.length).as_bytes()));
    ETag::Strong(known.filter(is_plain).unwrap_or_else(derived))
}

pub(crate) fn store_etag(entry: &Entry) -> Option<String> {
    match Fingerprint::parse(&entry.status.fingerprint)? {
        Fingerprint::Etag(etag) => Some(etag),
        Fingerprint::Version(_) | Fingerprint::Stamp { .. } => None,
    }
}

pub(crate) fn length(entry: &Entry) -> u64 {
    if entry.status.folder { 0 } else { entry.status.length }
}

/// Returns when the content got its key. Sync tools would take the file's own time, which a rename keeps and a user can
/// set, for the age of the object.
pub(crate) fn last_modified(entry: &Entry) -> Timestamp {
    timestamp(entry.key_time)
}

/// Rounds down to seconds, so that listings, headers and conditions agree.
pub(crate) fn timestamp(time: UnixMs) -> Timestamp {
    (UNIX_EPOCH + Duration::from_secs((time.0 / 1000).clamp(0, UNIX_SECONDS_MAX).unsigned_abs())).into()
}

pub(crate) fn owner(user: &str) -> Owner {
    Owner { display_name: Some(user.to_owned()), id: Some(user.to_owned()) }
}
