//! Writes the parts of a multipart upload, into the cache or through to the under store.

use crate::attributes::{Tags, to_json};
use crate::call::Call;
use crate::checksum::{Digests, choose_algorithm};
use crate::content::{Content, Sink};
use crate::error::{if_present, to_s3};
use crate::object::Receipt;
use crate::upload::{PARTS_MAX, Upload, map_missing_upload, no_such_upload};
use client::WriteOptions;
use client::files::{Begin, Draft, Entry, Reason, StoredPart};
use futures::TryStreamExt;
use s3s::{S3Result, s3_error};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use types::WriteType;

const RECORD_XATTR: &str = "s3.part";

/// A part of an upload.
pub(crate) struct Part {
    pub number: i32,
    /// The staged file. It is empty if the under store has the part.
    pub entry: Entry,
    pub stored: Option<StoredPart>,
}

/// Describes a part that the under store has. It is committed together with the generation that cached the part, so
/// those blocks always have the content with this ETag.
#[derive(Serialize, Deserialize)]
struct Record {
    length: u64,
    etag: String,
    crc32c: Option<u32>,
}

/// The result of asking the under store for a copy.
pub(crate) enum StoreCopy {
    Done(Box<Entry>),
    /// The data must pass through the gateway.
    Unsupported,
    SourceChanged,
}

impl Part {
    pub fn of(number: i32, entry: Entry) -> Part {
        let record = entry.status.xattr.get(RECORD_XATTR).and_then(|json| serde_json::from_slice(json).ok());
        let stored = record.map(|Record { length, etag, crc32c }| StoredPart {
            number: number.unsigned_abs(),
            file: entry.status.file,
            length,
            etag,
            crc32c,
        });
        Part { number, entry, stored }
    }

    pub fn length(&self) -> u64 {
        self.stored.as_ref().map_or(self.entry.status.length, |stored| stored.length)
    }
}

impl Upload {
    /// Stores a part of `length` bytes, atomically replacing an earlier one with the same number.
    pub async fn write_part(&self, call: &Call, number: i32, mut content: Content, length: u64) -> S3Result<Entry> {
        let mut digests = Digests::new(call, self.manifest.algorithm)?;
        let mut draft = self.begin_part(call, number).await?;
        let write = async {
            if !self.is_relayed {
                return Sink::new(draft, Tags::default()).store(call, content, digests).await;
            }
            let mut writer = draft.write_part(&self.directory, number.unsigned_abs(), length).await.map_err(to_s3)?;
            let omits_md5 = writer.may_omit_md5() && digests.omit_md5();
            while let Some(chunk) = content.try_next().await? {
                digests.update(&chunk);
                writer.write(&chunk).await.map_err(to_s3)?;
            }
            let receipt = digests.finish(call)?;
            if omits_md5 {
                let part = writer.finish_without_md5().await.map_err(to_s3)?;
                let receipt = Receipt { etag: hex::encode(&part.md5), ..receipt };
                return commit_stored(call, draft, part.stored, receipt).await;
            }
            let mut md5 = [0; 16];
            hex::decode_to_slice(&receipt.etag, &mut md5).expect("the ETag of a body is its MD5");
            commit_stored(call, draft, writer.finish(md5).await.map_err(to_s3)?, receipt).await
        };
        Box::pin(write).await.map_err(map_missing_upload)
    }

    /// Has the under store copy `range` of `source` as a part.
    pub async fn copy_part(&self, call: &Call, number: i32, source: &Entry, range: Range<u64>) -> S3Result<StoreCopy> {
        // Only the gateway computes checksums.
        if !self.is_relayed || choose_algorithm(call, self.manifest.algorithm)?.is_some() {
            return Ok(StoreCopy::Unsupported);
        }
        let mut draft = self.begin_part(call, number).await?;
        let part = match draft.copy_part(&self.directory, number.unsigned_abs(), &source.status, range).await {
            Ok(Some(part)) => part,
            Ok(None) => return Ok(StoreCopy::Unsupported),
            Err(error) if error.reason() == Reason::Stale => return Ok(StoreCopy::SourceChanged),
            Err(error) => return Err(map_missing_upload(to_s3(error))),
        };
        let receipt = Receipt { etag: part.etag.clone(), checksum: None, upload: None, layout: None };
        let entry = commit_stored(call, draft, part, receipt).await.map_err(map_missing_upload)?;
        Ok(StoreCopy::Done(Box::new(entry)))
    }

    async fn begin_part(&self, call: &Call, number: i32) -> S3Result<Draft> {
        if !(1..=PARTS_MAX).contains(&number) {
            return Err(s3_error!(InvalidArgument, "the part number must be between 1 and {PARTS_MAX}"));
        }
        // Not recursive: a late part must not revive an aborted upload.
        let write = WriteOptions { write_type: Some(WriteType::MustCache), recursive: false, ..Default::default() };
        let draft = Box::pin(call.files.begin(&self.part_path(number), Begin { write, ..Begin::default() })).await;
        if_present(draft)?.ok_or_else(no_such_upload)
    }
}

async fn commit_stored(call: &Call, draft: Draft, part: StoredPart, receipt: Receipt) -> S3Result<Entry> {
    let record = Record { length: part.length, etag: part.etag, crc32c: part.crc32c };
    let mut options = crate::content::commit_options(Some(receipt), &Tags::default());
    options.xattrs.insert(RECORD_XATTR.to_owned(), Some(to_json(&record)));
    Box::pin(draft.commit(options)).await.map_err(|error| crate::content::write_error(call, error))
}
