//! The stored state of a multipart upload: a private directory below the master's staging directory.
//!
//! ```text
//! s3-<MD5 of the bucket name>-<upload id>/   mode 0700; owns the store's upload; the master removes it once it is abandoned
//!     manifest/                              its extended attribute holds the key, headers and tags
//!     part-00001                             a MUST_CACHE file with the part's ETag and checksum
//! ```
//!
//! The parts of a *relayed* upload go to the under store's own multipart upload, and their files are empty.
//!
//! The manifest is one level down because anyone can list the staging directory, extended attributes included.

use crate::attributes::{Attributes, to_json};
use crate::call::Call;
use crate::checksum::{Algorithm, md5_hex};
use crate::copy_rights::OWNER_ONLY;
use crate::error::{if_present, to_s3};
use crate::full_checksum;
use crate::part::Part;
use client::files::{Draft, Entry, Files, List, Reason, XattrMode};
use client::{MakeDirectory, Remove};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use meta::Access;
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use serde::{Deserialize, Serialize};
use types::{Clock, Entropy, ErrorKind, GfsPath, Mode, Name, UnixMs};

pub(crate) const PARTS_MAX: i32 = 10_000;
const MANIFEST: &str = "manifest";
const MANIFEST_XATTR: &str = "s3.upload";
/// Has another name, because a gateway of an earlier release would take the empty files for the parts.
const RELAYED_MANIFEST_XATTR: &str = "s3.relayed-upload";
/// Marks a relayed upload that the store may have completed.
const COMPLETING_XATTR: &str = "s3.completing";
/// Holds [`Attributes::rights`] once a part is copied from a private file.
const RIGHTS_XATTR: &str = "s3.rights";
const PART_PREFIX: &str = "part-";
const ID_CHARS: usize = 32;
const PARALLEL_LOOKUPS: usize = 16;

#[derive(Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub key: String,
    pub attributes: Attributes,
    pub algorithm: Option<Algorithm>,
    /// Whether the object's checksum is computed from the parts' checksums instead of the data.
    pub composite: bool,
}

pub(crate) struct Upload {
    /// The upload id. Ids sort by the time of creation.
    pub id: String,
    pub manifest: Manifest,
    pub owner: String,
    pub initiated: UnixMs,
    pub is_relayed: bool,
    pub directory: GfsPath,
}

impl Upload {
    /// Creates the directory and manifest of a new upload, and returns its id. `draft` is a write of its key.
    pub async fn create(call: &Call, bucket: &str, manifest: &Manifest, draft: &mut Draft) -> S3Result<String> {
        let id = format!("{:016x}{:016x}", rpc::SystemClock.unix().0, rpc::SystemEntropy.next_u64());
        let directory = directory(call, bucket, &id).await?;
        let holder = child(&directory, MANIFEST);
        for path in [&directory, &holder] {
            let private = MakeDirectory { mode: Mode::new(0o700), ..MakeDirectory::default() };
            call.files.make_directory(path, private).await.map_err(to_s3)?;
        }
        // Only a pass over the data yields a SHA of the whole object.
        let needs_data =
            !manifest.composite && manifest.algorithm.is_some_and(|it| full_checksum::crc_of(it).is_none());
        let tagging = manifest.attributes.tags.to_query();
        let json = to_json(manifest);
        // The manifest comes first, so that the store's upload can be listed and aborted if this gateway dies.
        call.files.set_xattr(&holder, RELAYED_MANIFEST_XATTR, &json, XattrMode::Any).await.map_err(to_s3)?;
        let begun = if needs_data { Ok(false) } else { draft.begin_store_upload(&directory, &tagging).await };
        match begun {
            Ok(true) => {}
            Ok(false) => {
                call.files.remove_xattr(&holder, RELAYED_MANIFEST_XATTR).await.map_err(to_s3)?;
                call.files.set_xattr(&holder, MANIFEST_XATTR, &json, XattrMode::Any).await.map_err(to_s3)?;
            }
            Err(error) => {
                // If this fails too, the directory expires.
                abort(&call.files, &directory).await.ok();
                return Err(to_s3(error));
            }
        }
        Ok(id)
    }

    /// Loads the upload `id` of `key`. Errors: `NoSuchUpload`, `NoSuchBucket`, and `AccessDenied` for another user's
    /// upload.
    pub async fn open(call: &Call, bucket: &str, key: &str, id: &str) -> S3Result<Upload> {
        if id.len() == ID_CHARS
            && id.bytes().all(|byte| byte.is_ascii_hexdigit())
            && let Some(upload) = Upload::load(call, directory(call, bucket, id).await?).await?
            && upload.manifest.key == key
        {
            return Ok(upload);
        }
        call.check_bucket(bucket).await?;
        Err(no_such_upload())
    }

    /// Returns the uploads to `bucket` that the user may access. Cost: one lookup per upload.
    pub async fn all<'a>(call: &'a Call, bucket: &str) -> S3Result<BoxStream<'a, S3Result<Upload>>> {
        let staging = call.files.staging_directory().await.map_err(to_s3)?;
        let load = move |entry: Entry| async move {
            match Upload::load(call, entry.status.path).await {
                Err(error) if *error.code() == S3ErrorCode::AccessDenied => Ok(None),
                loaded => loaded,
            }
        };
        let directories = call.entries(staging, List { prefix: name_prefix(bucket), ..List::default() });
        Ok(directories.map_ok(load).try_buffered(PARALLEL_LOOKUPS).try_filter_map(futures::future::ok).boxed())
    }

    async fn load(call: &Call, directory: GfsPath) -> S3Result<Option<Upload>> {
        let holder = if_present(call.files.entry(&child(&directory, MANIFEST)).await)?;
        Ok(holder.and_then(|Entry { status, .. }| {
            let relayed = status.xattr.get(RELAYED_MANIFEST_XATTR);
            let mut manifest: Manifest = serde_json::from_slice(relayed.or(status.xattr.get(MANIFEST_XATTR))?).ok()?;
            manifest.attributes.rights =
                status.xattr.get(RIGHTS_XATTR).map(|json| serde_json::from_slice(json)).transpose().ok()?;
            let is_relayed = relayed.is_some();
            let id = directory.file_name().rsplit('-').next()?.to_owned();
            Some(Upload { id, manifest, owner: status.owner, initiated: status.created, is_relayed, directory })
        }))
    }

    pub fn part_path(&self, number: i32) -> GfsPath {
        child(&self.directory, &part_name(number))
    }

    /// Returns the parts with numbers above `after`, in order.
    pub fn parts<'a>(&self, call: &'a Call, after: i32) -> BoxStream<'a, S3Result<Part>> {
        let after = Some(part_name(after.clamp(0, PARTS_MAX)));
        let options = List { prefix: PART_PREFIX.to_owned(), after, locations: true, ..List::default() };
        let numbered = |entry: Entry| {
            let number = entry.status.path.file_name().strip_prefix(PART_PREFIX).and_then(|text| text.parse().ok());
            futures::future::ok(number.map(|number| Part::of(number, entry)))
        };
        call.entries(self.directory.clone(), options).map_err(map_missing_upload).try_filter_map(numbered).boxed()
    }

    /// Records the rights of a private source. If two sources differ in them, only the upload's owner gets access.
    pub async fn restrict(&self, call: &Call, rights: Access) -> S3Result<()> {
        if self.manifest.attributes.rights.as_ref() == Some(&rights) {
            return Ok(());
        }
        let holder = child(&self.directory, MANIFEST);
        let to_error = |error| map_missing_upload(to_s3(error));
        match call.files.set_xattr(&holder, RIGHTS_XATTR, &to_json(&rights), XattrMode::Create).await {
            Err(error) if error.reason() == Reason::AlreadyExists => {}
            recorded => return recorded.map_err(to_error),
        }
        let current = Upload::load(call, self.directory.clone()).await?.ok_or_else(no_such_upload)?;
        if current.manifest.attributes.rights.as_ref() == Some(&rights) {
            return Ok(());
        }
        let closed = Access { owner: self.owner.as_str().into(), mode: OWNER_ONLY, ..rights };
        call.files.set_xattr(&holder, RIGHTS_XATTR, &to_json(&closed), XattrMode::Any).await.map_err(to_error)
    }

    /// Records that the store is about to be asked for the completion. Returns whether this is the first attempt.
    pub async fn record_attempt(&self, call: &Call) -> S3Result<bool> {
        match call.files.set_xattr(&child(&self.directory, MANIFEST), COMPLETING_XATTR, b"1", XattrMode::Create).await {
            Ok(()) => Ok(true),
            Err(error) if error.reason() == Reason::AlreadyExists => Ok(false),
            Err(error) => Err(map_missing_upload(to_s3(error))),
        }
    }

    /// Reverts [`Upload::record_attempt`] after the store reported that it does not have the upload.
    pub async fn forget_attempt(&self, call: &Call) {
        if let Err(error) = call.files.remove_xattr(&child(&self.directory, MANIFEST), COMPLETING_XATTR).await {
            tracing::debug!(id = self.id, %error, "cannot record that a completion failed");
        }
    }

    /// Removes the upload and frees its parts, in the cache and in the under store.
    pub async fn abort(&self, call: &Call) -> S3Result<()> {
        if self.is_relayed {
            abort(&call.files, &self.directory).await
        } else {
            remove(&call.files, &self.directory).await
        }
    }

    /// Removes a completed upload. Its files stay until `assembly`, if any, has cached the object from them.
    pub async fn remove_completed(self, call: &Call, assembly: Option<BoxFuture<'static, ()>>) {
        let Upload { id, directory, .. } = self;
        let first = if assembly.is_some() { child(&directory, MANIFEST) } else { directory.clone() };
        let warn = move |error: S3Error| {
            tracing::warn!(id, error = ?error.message(), "cannot remove the parts of a completed upload; they will expire");
        };
        remove(&call.files, &first).await.unwrap_or_else(&warn);
        let (Some(assembly), files) = (assembly, call.files.clone()) else { return };
        // The response does not wait for this. If the gateway stops first, the directory expires.
        tokio::spawn(async move {
            assembly.await;
            remove(&files, &directory).await.unwrap_or_else(warn);
        });
    }
}

/// Aborts the store's upload, if the directory has one, and only then removes the record of it.
async fn abort(files: &Files, directory: &GfsPath) -> S3Result<()> {
    match files.abort_store_upload(directory).await {
        // The creation may have stopped before the store had an upload.
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        aborted => if_present(aborted).map(drop)?,
    }
    remove(files, directory).await
}

async fn remove(files: &Files, directory: &GfsPath) -> S3Result<()> {
    let options = Remove { recursive: true, unchecked: true, goosefs_only: false };
    if_present(files.remove(directory, options).await).map(drop)
}

async fn directory(call: &Call, bucket: &str, id: &str) -> S3Result<GfsPath> {
    Ok(child(&call.files.staging_directory().await.map_err(to_s3)?, &(name_prefix(bucket) + id)))
}

fn name_prefix(bucket: &str) -> String {
    format!("s3-{}-", md5_hex(bucket.as_bytes()))
}

fn part_name(number: i32) -> String {
    format!("{PART_PREFIX}{number:05}")
}

fn child(directory: &GfsPath, name: &str) -> GfsPath {
    directory.child(&Name::new(name).expect("staged names are short and consist of letters, digits and hyphens"))
}

/// Reports a missing staging path as a missing upload.
pub(crate) fn map_missing_upload(error: S3Error) -> S3Error {
    if *error.code() == S3ErrorCode::NoSuchKey { no_such_upload() } else { error }
}

pub(crate) fn no_such_upload() -> S3Error {
    s3_error!(NoSuchUpload, "the upload does not exist; it may have been completed or aborted, or have expired")
}
