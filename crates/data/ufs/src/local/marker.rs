//! A temporary file with which two hosts find out whether a path names the same directory on both.
//!
//! Each marker has a new random name, so neither a copy of the directory nor a cached NFS lookup can give a wrong
//! answer. Listings hide it like any unfinished write, and the sweep removes it after a crash.

use crate::key::RESERVED_PREFIX;
use crate::uri::{Scheme, StoreUri};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::runtime::Handle;

/// Bounds the wait for a file system that hangs.
const TIMEOUT: Duration = Duration::from_secs(3);

/// An empty file in the base of a local store. Dropping it removes the file.
pub struct Marker {
    id: u64,
    path: PathBuf,
    runtime: Handle,
}

impl Marker {
    /// Returns the directory of the store at `uri`, or `None` if the store is not a local directory.
    pub fn directory_of(uri: &str) -> Option<PathBuf> {
        StoreUri::parse(uri).ok().filter(|uri| uri.scheme == Scheme::Local).map(|uri| uri.base.into())
    }

    pub async fn create(directory: &Path) -> io::Result<Marker> {
        let id = rand::random();
        let path = path_of(directory, id);
        let runtime = Handle::current();
        run_blocking(move || std::fs::File::create_new(&path).map(|_| Marker { id, path, runtime })).await
    }

    /// Returns whether this host sees the marker `id` in `directory`.
    pub async fn exists(directory: &Path, id: u64) -> io::Result<bool> {
        let path = path_of(directory, id);
        run_blocking(move || path.try_exists()).await
    }

    pub fn id(&self) -> u64 {
        self.id
    }
}

impl Drop for Marker {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.path);
        self.runtime.spawn_blocking(move || std::fs::remove_file(path));
    }
}

fn path_of(directory: &Path, id: u64) -> PathBuf {
    directory.join(format!("{RESERVED_PREFIX}marker-{id:016x}"))
}

async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(work)).await??
}
