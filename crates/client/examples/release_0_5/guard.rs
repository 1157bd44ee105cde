//! The additions to the `guard` module, which is exported but not documented.

use client::files::{Entry, Result};
use client::guard::Guard;
use client::{FileStatus, FileSystem};
use std::time::Duration;
use types::GfsPath;

functions! {
    impl Guard {
        fn record_read(self: &Self, status: &FileStatus);
        fn record_user_read(self: &Self, user: &str, entry: &Entry);
        fn record_user_progress(self: &Self, user: &str, path: &GfsPath);
        fn forget_user_read(self: &Self, user: &str, path: &GfsPath);
        fn user_read_age(self: &Self, user: &str, path: &GfsPath) -> Option<Duration>;
        async fn check_user_delete(self: &Self, fs: &FileSystem, user: &str, path: &GfsPath) -> Result<()>;
    }
}
