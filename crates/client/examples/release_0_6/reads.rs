//! Checksum mismatches across readers, the place of a block, and the progress of an upload.

use client::{FileStatus, FileSystem, Freshness, Integrity, Reader, Result};
use std::collections::HashMap;
use std::time::Duration;
use types::GfsPath;

traits! { Integrity: Clone, Default; }

functions! {
    impl Integrity {
        fn is_violated(self: &Self) -> bool;
    }
    impl Reader {
        fn with_integrity(self: Self, integrity: Integrity) -> Reader;
        fn is_in_memory_at(self: &Self, offset: u64) -> bool;
    }
    impl FileSystem {
        async fn statuses_with(
            self: &Self, paths: &[GfsPath], freshness: Freshness,
        ) -> Result<HashMap<GfsPath, FileStatus>>;
        async fn upload_silence(self: &Self, file: &FileStatus) -> Option<Duration>;
    }
}
