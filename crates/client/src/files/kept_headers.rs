//! Chooses the headers that a file keeps when a part of its content changes.

use super::store_copy::is_object;
use super::{Entry, Files, Lookup, ObjectKey, Result};
use crate::{FileStatus, Freshness};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use types::PersistenceState;
use ufs::{StoreUri, TAGS_HEADER};

type Headers = BTreeMap<String, String>;

/// Parts of the metadata names under which tools such as rclone and s3cmd store a checksum or a modification time. With
/// the old value, they would take the new content for corrupt or unchanged.
const CONTENT_DESCRIPTIONS: [&str; 10] =
    ["mtime", "md5", "sha1", "sha256", "sha512", "crc32", "crc64", "checksum", "s3cmd-attrs", "mc-attrs"];

impl Files {
    /// Returns the headers for an append to `base`. The master adds the current tags.
    #[doc(hidden)]
    pub fn headers_for_append<'a>(&'a self, base: &'a Entry) -> BoxFuture<'a, Result<Headers>> {
        Box::pin(async move {
            let mut headers = self.headers_for_change(base, Freshness::KNOWN).await?;
            headers.remove(TAGS_HEADER);
            Ok(headers)
        })
    }

    /// Returns the headers and tags for a change of `base` in place. Tags can change without a new version, so known
    /// ones are read again unless `tags` is [`Freshness::KNOWN`].
    #[doc(hidden)]
    pub fn headers_for_change<'a>(&'a self, base: &'a Entry, tags: Freshness) -> BoxFuture<'a, Result<Headers>> {
        Box::pin(async move {
            let path = &base.status.path;
            let mut headers = base.headers.clone();
            if may_have_headers(&base.status) && (headers.is_none() || tags != Freshness::KNOWN) {
                if headers.is_some() {
                    // The master records the store's tags among the headers.
                    unless_refused(self.readable_tags(&ObjectKey { path: path.clone(), is_marker: false }).await)?;
                }
                let lookup = Lookup { freshness: Some(Freshness::KNOWN), headers: true, access: None };
                let loaded = unless_refused(self.entry_with(path, lookup).await)?;
                headers = loaded.and_then(|entry| entry.headers).or(headers);
            }
            Ok(still_valid(headers.unwrap_or_default()))
        })
    }
}

/// Returns whether a file is in a bucket. Its fingerprint cannot tell, because some objects have no ETag.
fn may_have_headers(file: &FileStatus) -> bool {
    let is_in_bucket =
        StoreUri::parse(&file.ufs_path).is_ok_and(|uri| uri.scheme.is_remote() && !uri.scheme.has_modes());
    is_object(file) || (is_in_bucket && !file.folder && file.persistence == PersistenceState::Persisted)
}

/// Headers that the writer may not read must not fail its write.
fn unless_refused<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind().is_transient() => Err(error),
        result => Ok(result.ok()),
    }
}

/// Drops the headers that describe the old bytes, and those of other programs that a draft would refuse.
fn still_valid(headers: Headers) -> Headers {
    let mut kept = Headers::new();
    for (name, value) in headers {
        kept.insert(name.clone(), value);
        if CONTENT_DESCRIPTIONS.iter().any(|part| name.contains(part)) || ufs::check_headers(&kept).is_err() {
            kept.remove(&name);
        }
    }
    kept
}
