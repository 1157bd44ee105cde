//! Decides when an entry of the staging directory may be removed.

use meta::Inode;
use std::time::Duration;
use types::UnixMs;

/// The extended attribute in which an entry records its multipart upload in an object store.
pub const UPLOAD_XATTR: &str = "goosefs.store-upload";

/// Returns whether an entry of the staging directory owns an upload, which must be aborted before it is removed.
pub fn owns_upload(inode: &Inode) -> bool {
    inode.xattrs.contains_key(UPLOAD_XATTR)
}

/// Returns whether an entry of the staging directory is abandoned.
pub fn is_expired(inode: &Inode, now: UnixMs, lifetime: Duration) -> bool {
    Duration::from_millis(u64::try_from(now.0.saturating_sub(inode.modified.0)).unwrap_or(0)) > lifetime
}
