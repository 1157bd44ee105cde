//! Writes whose work an object store does: the parts and the completion of a relayed multipart upload, and copies.
//!
//! A completion and a copy are under-store streams without data, so they are fenced and reported like any upload.

use super::part::PartWrite;
use super::{Renewal, StoreWrite, Writes, assembly};
use crate::error::WorkerError;
use crate::master_client::resolve::{DraftUpload, ResolvedFile};
use crate::under_store::mounts::{Mounted, parse_key};
use bytes::Bytes;
use futures::future::{BoxFuture, join, try_join};
use proto::admin::open_transfer::Kind;
use proto::admin::{CompleteUpload, CopyObject, CopyPart, OpenTransfer, UploadedPart};
use rpc::Checksums;
use std::sync::Arc;
use types::{ContainerId, ErrorKind, FileId, MountId, Principal};
use ufs::{
    CopyDirectives, Failure, Key, ObjectStore, ObjectVersion, RelayedUpload, UfsError, Verb, WriteOptions, Writer,
};

/// S3's limits.
const PARTS_MAX: u32 = 10_000;
const PART_BYTES_MAX: u64 = 5 << 30;

/// An open transfer. Dropping it changes no object, and leaves a relayed upload open.
pub struct Transfer(State);

enum State {
    Probe,
    Part(Box<PartWrite>),
    CopiedPart { etag: String },
    Completion(Box<StoreWrite>, Vec<UploadedPart>),
    Copy(Box<StoreWrite>),
}

/// The result of a transfer.
#[derive(Default)]
pub struct Finished {
    /// The store's ETag for a part.
    pub etag: String,
    /// The MD5 of a part that was written.
    pub md5: Bytes,
    /// Caches a completed object. Reads of it wait for this future, so run it at once.
    pub assembly: Option<BoxFuture<'static, ()>>,
}

/// The multipart upload of a staging directory.
pub(super) struct Upload {
    pub mount: MountId,
    pub key: Key,
    pub cacheable: bool,
    pub store: RelayedUpload,
    mounted: Mounted,
}

impl Transfer {
    /// Checks the caller's permissions and prepares the transfer. Parts that the store copies are copied now. Fails as
    /// `Unimplemented` if the store cannot do the work, so that the caller sends the data instead. Cancel-safe.
    pub async fn open(writes: &Arc<Writes>, caller: &Principal, open: OpenTransfer) -> Result<Transfer, WorkerError> {
        let Some(kind) = open.kind else { return Ok(Transfer(State::Probe)) };
        let draft = Box::pin(writes.resolver.for_write(caller, container_of(open.file)?));
        let upload = Box::pin(Upload::resolve(writes, caller, &open.upload));
        Ok(Transfer(match kind {
            Kind::WritePart(part) => {
                check_part(part.number, part.length)?;
                let (draft, upload) = join(draft, upload).await;
                let draft = draft?;
                let upload = upload?;
                writes.mounts.rates.acquire(upload.mount, types::RateKind::Requests, 1).await;
                State::Part(Box::new(PartWrite::open(writes, caller, &draft, upload, part)))
            }
            Kind::CopyPart(part) => {
                draft.await?;
                State::CopiedPart { etag: copy_part(writes, caller, upload, part).await? }
            }
            Kind::Complete(completion) => {
                let (draft, upload) = join(draft, upload).await;
                let write = open_completion(writes, caller, draft?, upload?, &completion)?;
                State::Completion(Box::new(write), completion.parts)
            }
            Kind::Copy(copy) => State::Copy(Box::new(open_copy(writes, caller, draft.await?, copy).await?)),
        }))
    }

    /// Returns whether this is a part that can be finished without its MD5.
    pub fn may_omit_md5(&self) -> bool {
        matches!(&self.0, State::Part(part) if part.may_omit_md5())
    }

    /// Appends `data`, which has these `checksums`, to a part.
    pub async fn append(&mut self, data: Bytes, checksums: Checksums) -> Result<(), WorkerError> {
        match &mut self.0 {
            State::Part(part) => part.append(data, checksums).await,
            State::Probe | State::CopiedPart { .. } | State::Completion(..) | State::Copy(_) => {
                Err(WorkerError::Invalid("only the write of a part takes data".into()))
            }
        }
    }

    /// Completes the part, whose data has this `md5`, or publishes the object of a sealed draft.
    ///
    /// Not cancel-safe: run it in its own task.
    pub async fn finish(self, md5: &[u8]) -> Result<Finished, WorkerError> {
        match self.0 {
            State::Probe => Ok(Finished::default()),
            State::Part(part) => {
                let md5 = (!md5.is_empty()).then(|| <[u8; 16]>::try_from(md5)).transpose();
                let md5 = md5.map_err(|_| WorkerError::Invalid("an MD5 has 16 bytes".into()))?;
                let confirmed = part.finish(md5).await?;
                Ok(Finished { etag: confirmed.etag, md5: Bytes::copy_from_slice(&confirmed.md5), assembly: None })
            }
            State::CopiedPart { etag } => Ok(Finished { etag, ..Finished::default() }),
            State::Completion(write, parts) => {
                let (writes, caller) = (Arc::clone(&write.writes), write.renewal.caller.clone());
                let draft = write.file.container;
                write.commit().await?;
                Ok(Finished { assembly: assembly::start(writes, caller, draft, parts).await, ..Finished::default() })
            }
            State::Copy(write) => write.commit().await.map(|_| Finished::default()),
        }
    }
}

impl Upload {
    async fn resolve(writes: &Writes, caller: &Principal, directory: &str) -> Result<Upload, WorkerError> {
        let upload = writes.resolver.for_upload(caller, directory).await?;
        let (mount, key) = (MountId(upload.mount), parse_key(&upload.key)?);
        let mounted = writes.mounts.get(mount).await?;
        let store = bucket_of(&mounted, &key)?.upload(&key, &upload.id);
        Ok(Upload { mount, key, cacheable: upload.cacheable, store, mounted })
    }
}

async fn copy_part(
    writes: &Writes,
    caller: &Principal,
    upload: impl Future<Output = Result<Upload, WorkerError>>,
    part: CopyPart,
) -> Result<String, WorkerError> {
    check_part(part.number, part.length)?;
    let (upload, source) = try_join(upload, resolve_source(writes, caller, part.source)).await?;
    let version = stored_version(&source, upload.mount, &upload.mounted, &upload.key)?;
    let end = part.offset.checked_add(part.length).filter(|end| part.length > 0 && *end <= source.length);
    let end =
        end.ok_or_else(|| WorkerError::Invalid(format!("the range is empty or exceeds {} bytes", source.length)))?;
    let copied = upload.store.copy_part(part.number, &version, part.offset..end).await;
    copied.map_err(|error| copy_error(&source, &upload.key, error))
}

fn open_completion(
    writes: &Arc<Writes>,
    caller: &Principal,
    draft: Arc<ResolvedFile>,
    upload: Upload,
    CompleteUpload { parts, is_first_attempt, crc32c }: &CompleteUpload,
) -> Result<StoreWrite, WorkerError> {
    parts.iter().try_for_each(|part| check_part(part.number, part.length))?;
    if parts.is_empty() || !parts.is_sorted_by(|a, b| a.number < b.number) {
        return Err(WorkerError::Invalid("a completion lists at least one part, in ascending order".into()));
    }
    let (key, options) = target_of(&draft)?;
    if draft.mount != upload.mount || key != upload.key {
        return Err(WorkerError::Refused(format!("the namespace of {key} changed during the upload; upload it again")));
    }
    let length = parts.iter().map(|part| part.length).sum();
    let etags = parts.iter().map(|part| (part.number, part.etag.clone())).collect();
    let mut writer = upload.store.completion(etags, length, options.condition, !is_first_attempt);
    if let Some(crc32c) = crc32c {
        writer.set_content_crc32c(*crc32c);
    }
    Ok(StoreWrite::without_data(writes, caller, draft, (upload.mounted, key), writer, length))
}

async fn open_copy(
    writes: &Arc<Writes>,
    caller: &Principal,
    draft: Arc<ResolvedFile>,
    copy: CopyObject,
) -> Result<StoreWrite, WorkerError> {
    let (key, DraftUpload { condition, mut headers, .. }) = target_of(&draft)?;
    let (mounted, source) =
        try_join(writes.mounts.get(draft.mount), resolve_source(writes, caller, copy.source)).await?;
    let version = stored_version(&source, draft.mount, &mounted, &key)?;
    // The directives decide the tags.
    headers.remove(ufs::TAGS_HEADER);
    let directives = CopyDirectives { replaces_headers: copy.replaces_headers, tagging: copy.tagging };
    let options = WriteOptions { condition, headers, ..writes.uploads.options(draft.mount) };
    let writer = bucket_of(&mounted, &key)?.copy_object(&version, &key, directives, options).await;
    let writer = writer.map_err(|error| copy_error(&source, &key, error))?;
    Ok(StoreWrite::without_data(writes, caller, draft, (mounted, key), writer, source.length))
}

impl StoreWrite {
    /// Wraps a writer whose store already has all `length` bytes.
    fn without_data(
        writes: &Arc<Writes>,
        caller: &Principal,
        file: Arc<ResolvedFile>,
        (mounted, key): (Mounted, Key),
        writer: Box<dyn Writer>,
        length: u64,
    ) -> StoreWrite {
        StoreWrite {
            writes: Arc::clone(writes),
            renewal: Renewal { caller: caller.clone(), renewed_at: writes.clock.monotonic() },
            mount: file.mount,
            file,
            mounted,
            key,
            writer,
            written_bytes: length,
            copied_bytes: length,
            caches_next_block: false,
            cached_block: None,
            _listed: None,
        }
    }
}

fn target_of(file: &ResolvedFile) -> Result<(Key, DraftUpload), WorkerError> {
    let target = file.key.as_deref().zip(file.draft.as_deref()).filter(|_| file.write_type.is_through());
    let refused =
        || format!("{} is not written through; the write policy may have changed during the upload", file.container);
    let (key, draft) = target.ok_or_else(|| WorkerError::Refused(refused()))?;
    Ok((parse_key(key)?, draft.clone()))
}

/// Checks that the caller may read the source. Bypasses the cache of lookups, in which a renamed file has its old key.
async fn resolve_source(writes: &Writes, caller: &Principal, file: i64) -> Result<Arc<ResolvedFile>, WorkerError> {
    let container = container_of(file)?;
    let resolved = writes.resolver.refresh(caller, container, None).await;
    resolved.map_err(|error| if error.kind() == ErrorKind::NotFound { superseded(container) } else { error })
}

/// Returns the object of `source`, if it is in the store of `mount`.
fn stored_version(
    source: &ResolvedFile,
    mount: MountId,
    mounted: &Mounted,
    target: &Key,
) -> Result<ObjectVersion, WorkerError> {
    let key = source.key.clone().filter(|_| source.complete && source.mount == mount && source.fingerprint.is_some());
    let key = key.ok_or_else(|| unsupported(mounted, target, "the source is not in this store"))?;
    let (length, fingerprint) = (source.length, source.fingerprint.clone());
    Ok(ObjectVersion { key, length, mtime_ns: None, fingerprint, version_id: None })
}

fn bucket_of<'a>(mounted: &'a Mounted, key: &Key) -> Result<&'a ObjectStore, WorkerError> {
    let bucket = mounted.store.as_object_store().filter(|_| !mounted.read_only());
    bucket.ok_or_else(|| unsupported(mounted, key, "it is not a writable object store"))
}

fn unsupported(mounted: &Mounted, key: &Key, why: &str) -> WorkerError {
    let failure = Failure::Unsupported { words: why.to_owned() };
    WorkerError::StoreWrite {
        key: key.to_string(),
        source: UfsError::new(Verb::Copy, mounted.store.uri(), Some(key), failure),
    }
}

fn copy_error(source: &ResolvedFile, target: &Key, error: UfsError) -> WorkerError {
    if error.is_changed() {
        return superseded(source.container);
    }
    WorkerError::StoreWrite { key: target.to_string(), source: error }
}

fn superseded(source: ContainerId) -> WorkerError {
    WorkerError::Superseded { block: source.block(0).expect("every container has a first block") }
}

fn check_part(number: u32, length: u64) -> Result<(), WorkerError> {
    if (1..=PARTS_MAX).contains(&number) && length <= PART_BYTES_MAX {
        return Ok(());
    }
    Err(WorkerError::Invalid(format!(
        "part {number} has {length} bytes; parts are numbered 1 to {PARTS_MAX}, and have at most 5 GiB"
    )))
}

pub(super) fn container_of(file: i64) -> Result<ContainerId, WorkerError> {
    let id = FileId::from_wire(file).ok_or_else(|| WorkerError::Invalid(format!("{file} is not a valid file id")))?;
    Ok(id.container())
}
