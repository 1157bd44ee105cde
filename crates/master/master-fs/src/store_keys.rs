//! Refuses new names that the under store cannot hold, before a file that could never be uploaded exists in the cache.

use meta::{Reject, Resolved};
use types::{GfsPath, Name, WriteType};
use ufs::{RESERVED_PREFIX, StoreUri};

/// Returns whether the policy keeps a new name below `resolved` out of the store, so that [`check`] does not apply.
pub fn stays_in_cache(resolved: &Resolved) -> bool {
    let last = resolved.last();
    !last.inode.is_in_store()
        && last.path != resolved.mount.path
        && resolved.effective_write_type() == Some(WriteType::MustCache)
}

/// Fails if the store cannot hold `path`, whose known part is `resolved`. Sends no request.
pub fn check(path: &GfsPath, resolved: &Resolved) -> Result<(), Reject> {
    if resolved.is_hidden() {
        return Ok(());
    }
    if resolved.missing.iter().any(|name| name.as_str().starts_with(RESERVED_PREFIX)) {
        return Err(Reject::Reserved(format!(
            "{path} has a name that begins with {RESERVED_PREFIX}, which is reserved for unfinished writes"
        )));
    }
    let missing_bytes: usize = resolved.missing.iter().map(Name::as_str).map(|name| name.len() + 1).sum();
    let bytes = resolved.last().key.len() + missing_bytes.saturating_sub(1);
    match StoreUri::exceeded_key_limit(&resolved.mount.uri, bytes) {
        Some(limit) => Err(Reject::NameTooLong(format!(
            "the key of {path} has {bytes} bytes, but {} allows at most {limit}; use shorter names or fewer levels",
            resolved.mount.uri
        ))),
        None => Ok(()),
    }
}
