//! Panicking forms of the suite and its operations, for tests.

use super::{CHECKS, Subject};
use crate::store::{ObjectInfo, Page, UnderStore};
use bytes::Bytes;
use std::sync::Arc;

/// Runs every check on a fresh store from `make`.
pub async fn run_all(make: impl AsyncFn() -> Arc<dyn UnderStore>) {
    for (name, check) in CHECKS {
        if let Err(violation) = check(&*make().await).await {
            panic!("{name}: {violation}");
        }
    }
}

/// Writes a whole object.
pub async fn put(store: &dyn UnderStore, text: &str, content: impl Into<Bytes>) -> ObjectInfo {
    Subject(store).put(text, content).await.expect("the object is written")
}

/// Reads the whole current version of an object.
pub async fn get(store: &dyn UnderStore, text: &str) -> Bytes {
    Subject(store).get(text).await.expect("the object is read")
}

/// Returns all pages of a listing, each of at most `limit` entries.
pub async fn pages(store: &dyn UnderStore, dir: &str, limit: usize, recursive: bool) -> Vec<Page> {
    Subject(store).pages(dir, limit, recursive).await.expect("the directory is listed")
}
