//! The cache directory of a private cluster. It holds only copies, so the user may delete it at any time.

use super::private_files::{create_private, is_own_directory};
use crate::cmd::{format, place};
use crate::settings::value;
use anyhow::Context as _;
use client::FileSystem;
use std::path::{Path, PathBuf};
use std::time::Duration;

const BYTES_MIN: u64 = 1 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Parses `--cache-size`. Other tools read a bare number as megabytes, so a small one is a mistake.
pub fn parse_size(text: &str) -> Result<u64, &'static str> {
    value::bytes(text).filter(|bytes| *bytes >= BYTES_MIN).ok_or("expected a size of at least 1MB, such as 50GB")
}

/// Returns the directory in which each mount gets a cache of its own.
pub fn parent_directory(requested: Option<&Path>) -> anyhow::Result<PathBuf> {
    if let Some(directory) = requested {
        return place::resolve(directory);
    }
    let configured = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let caches = configured.or_else(|| Some(std::env::home_dir()?.join(".cache")));
    place::resolve(&caches.context("this account has no home directory; pass --cache-dir")?.join("goosefs"))
}

/// Returns the cache of the state directory that was created as `name`.
pub fn directory_for(parent: &Path, name: &str, tag: u32) -> PathBuf {
    parent.join(format!("{name}.{tag:08x}"))
}

/// Removes the caches of the same name with other tags. They belong to deleted state, or to another identity.
pub fn remove_orphans(cache: &Path) {
    let Some(Ok(siblings)) = cache.parent().map(std::fs::read_dir) else { return };
    for path in siblings.flatten().map(|entry| entry.path()) {
        let is_orphan = path != cache
            && path.file_stem() == cache.file_stem()
            && is_own_directory(&path)
            && path.join(format::WORKER_MARKER).exists()
            && format::refuse_if_in_use(&path).is_ok();
        if is_orphan && let Err(error) = std::fs::remove_dir_all(&path) {
            tracing::warn!(directory = %path.display(), %error, "cannot remove an unusable cache");
        }
    }
}

/// Resumes caching whenever the directory has been deleted. A worker would wait for its operator instead.
pub async fn restore_when_deleted(cache: PathBuf, fs: FileSystem) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if matches!(tokio::fs::try_exists(cache.join("blocks")).await, Ok(false))
            && let Err(error) = Box::pin(restore(&cache, &fs)).await
        {
            tracing::debug!("cannot restore the cache directory: {error:#}");
        }
    }
}

async fn restore(cache: &Path, fs: &FileSystem) -> anyhow::Result<()> {
    tokio::task::block_in_place(|| create_private(cache))?;
    for worker in fs.worker_report().await? {
        fs.reload_worker(&worker).await?;
    }
    Ok(())
}
