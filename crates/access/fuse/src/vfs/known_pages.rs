//! Keeps the latest pages of listings, so that the master need not send an unchanged one again.
//!
//! The master confirms a page before each use, with the caller's permissions. Nothing here is ever invalidated, and all
//! users share the pages. The time of each directory's last listing is kept too, and for far more directories.

use crate::error::{Result, errno};
use crate::nodes::estimate_bytes;
use client::files::{Files, List, SharedPage};
use parking_lot::Mutex;
use std::time::{Duration, Instant};
use types::{GfsPath, RecentMap};

/// A larger page is not kept. A full page of small files has about two thirds of this size.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// Up to twice this many listed directories are remembered.
const REMEMBERED_DIRECTORIES: usize = 16_384;

pub(super) struct KnownPages {
    pages: Mutex<RecentMap<Position, SharedPage>>,
    listed: Mutex<RecentMap<GfsPath, Instant>>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Position {
    directory: GfsPath,
    after: Option<String>,
}

impl KnownPages {
    pub fn new(limit_bytes: usize) -> KnownPages {
        // The map holds up to two generations.
        let pages = Mutex::new(RecentMap::new(limit_bytes / PAGE_BYTES_MAX / 2));
        KnownPages { pages, listed: Mutex::new(RecentMap::new(REMEMBERED_DIRECTORIES)) }
    }

    /// Returns the time since this mount last listed a directory, if it has.
    pub fn listing_age(&self, directory: &GfsPath) -> Option<Duration> {
        self.listed.lock().get(directory).map(|listed| listed.elapsed())
    }

    /// Returns the current page, with one call to the master.
    pub async fn list(&self, files: &Files, directory: &GfsPath, options: &List) -> Result<SharedPage> {
        let position = Position { directory: directory.clone(), after: options.after.clone() };
        let known = self.pages.lock().get(&position);
        let page = files.list_again(directory, options, known.as_ref()).await.map_err(errno)?;
        self.listed.lock().insert(directory.clone(), Instant::now());
        let bytes = || page.entries.iter().map(|entry| estimate_bytes(entry)).sum::<usize>();
        if page.is_reusable() && bytes() <= PAGE_BYTES_MAX {
            self.pages.lock().insert(position, page.clone());
        }
        Ok(page)
    }
}
