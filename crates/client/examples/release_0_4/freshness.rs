//! The `guard` and `recheck` modules, which are exported but not documented.

use client::files::{Entry, FileError, Result};
use client::guard::{Action, Guard};
use client::recheck::{self, Needs};
use client::{FileSystem, Freshness};
use std::fmt::Debug;
use types::GfsPath;

enums! {
    Action: Copy, Eq, Debug { Remove { process: Option<u32> }, Overwrite, Create, Move }
    Needs: Copy, Eq { Type, Tree, Emptiness }
}

traits! { Guard: Default; }

functions! {
    impl Guard {
        fn record_open(self: &Self, process: Option<u32>, entry: &Entry);
        fn record_verified_open(self: &Self, process: Option<u32>, path: &GfsPath);
        fn record_rename(self: &Self, from: &GfsPath, to: &GfsPath);
        async fn check(
            self: &Self, fs: &FileSystem, path: &GfsPath, action: Action, freshness: Freshness,
        ) -> Result<()>;
        async fn check_rename(
            self: &Self, fs: &FileSystem, from: &GfsPath, to: &GfsPath, action: Action, freshness: Freshness,
        ) -> Result<()>;
    }
}

fn rechecks(fs: &FileSystem, path: &GfsPath) {
    fn yields<T>(_: impl Future<Output = Result<T>> + Send) {}
    yields::<()>(recheck::recheck(fs, path, Needs::Tree));
    yields::<bool>(recheck::has_known_entries(fs, path));
}

fn if_present<T>(result: std::result::Result<T, impl Into<FileError>>) -> Result<Option<T>> {
    recheck::if_present(result)
}
