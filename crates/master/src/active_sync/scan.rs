//! One pass over a tree in the under store: first the listed objects, then the known paths that were not listed.
//!
//! Absence is reported only after the last page, so a listing that fails removes nothing.

use super::outline::{Kind, Listed, Outline};
use super::reconcile::{BATCH, Reconciler};
use crate::background::yield_now;
use crate::error::Error;
use crate::fs::yielding::STEP;
use crate::ufs::stores::refused;
use meta::{Inode, Observation};
use types::{GfsPath, LogIndex, Name};
use ufs::{Key, Page, PageToken};

const PAGE_OBJECTS: usize = 1_000;
/// Absent files, and absent directories, that one pass remembers. The next pass finds the rest.
const ABSENT_MAX: usize = 200_000;

pub(super) struct Scan {
    tree: Reconciler,
    prefix: Key,
    began: LogIndex,
    outline: Outline,
    next_page: Option<PageToken>,
    is_listed: bool,
    absent_files: Vec<GfsPath>,
    /// Sorted by depth once the listing has ended.
    absent_directories: Vec<GfsPath>,
    is_truncated: bool,
}

impl Scan {
    pub async fn new(tree: Reconciler) -> Result<Scan, Error> {
        let (top, store) = (&tree.top, tree.store()?);
        let key = tree.key(top).ok_or_else(|| Error::Invalid(format!("{top} is not a valid name in its store")))?;
        let has_directories = store.detect_capabilities().await.map_err(refused)?.directories;
        // A link would be listed as an empty directory.
        if has_directories
            && !key.is_root()
            && store.stat_version(key.as_str()).await.map_err(refused)?.is_some_and(|it| it.is_link())
        {
            return Err(Error::Refused(format!(
                "{top} is a symbolic link in its store; use the link's target instead"
            )));
        }
        Ok(Scan {
            prefix: key.to_dir(),
            began: tree.fs.shared().applied(),
            outline: Outline::new(Listed::new(top.clone(), key.to_dir()), has_directories),
            next_page: None,
            is_listed: false,
            absent_files: Vec::new(),
            absent_directories: Vec::new(),
            is_truncated: false,
            tree,
        })
    }

    /// Whether more paths were absent than one pass reports.
    pub fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Returns the next observations. Apply them before the next call: only empty directories are reported as absent.
    pub async fn next(&mut self) -> Result<Option<Vec<Observation>>, Error> {
        if !self.is_listed {
            return self.list_page().await.map(Some);
        }
        let seen = self.began;
        let absent = move |path| Observation { path, found: None, seen };
        if !self.absent_files.is_empty() {
            let first = self.absent_files.len().saturating_sub(BATCH);
            return Ok(Some(self.absent_files.drain(first..).map(absent).collect()));
        }
        let Some(depth) = self.absent_directories.last().map(GfsPath::depth) else { return Ok(None) };
        let deepest: Vec<Observation> =
            std::iter::from_fn(|| self.absent_directories.pop_if(|path| path.depth() == depth))
                .take(BATCH)
                .map(absent)
                .collect();
        let empty: Vec<GfsPath> = self.tree.differences(&deepest).await?.into_iter().map(|(it, _)| it.path).collect();
        // The removal of their entries has overtaken the listing.
        self.tree.observe(&empty).await.map(Some)
    }

    async fn list_page(&mut self) -> Result<Vec<Observation>, Error> {
        let seen = self.tree.fs.shared().applied();
        let page = match self.tree.store()?.list_recursive(&self.prefix, self.next_page.as_ref(), PAGE_OBJECTS).await {
            Err(error) if error.is_not_found() && self.next_page.is_none() => Page::default(),
            page => page.map_err(refused)?,
        };
        page.entries.iter().for_each(|object| self.outline.push(object, seen));
        (self.is_listed, self.next_page) = (page.next.is_none(), page.next);
        if self.is_listed {
            self.outline.finish();
        }
        while let Some(listed) = self.outline.complete.pop() {
            self.find_absent(&listed).await?;
        }
        if self.is_listed && self.absent_files.len() + self.absent_directories.len() > 0 {
            // A store that has vanished as a whole is an outage, not a deletion.
            self.tree.store()?.check().await.map_err(refused)?;
            self.absent_directories.sort_by_cached_key(GfsPath::depth);
        }
        Ok(std::mem::take(&mut self.outline.entries))
    }

    async fn find_absent(&mut self, listed: &Listed) -> Result<(), Error> {
        let Some(directory) = self.tree.directory(&listed.path).await? else { return Ok(()) };
        let mut after = None;
        loop {
            let page =
                self.tree.fs.handle.read(|read| meta::children(read, directory.inode.id, after.as_ref(), STEP)).await?;
            page.iter().for_each(|(name, inode)| self.note_if_absent(listed, name, inode));
            yield_now().await;
            after = page.get(STEP - 1).map(|(name, _)| name.clone());
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// System directories and unpersisted files are not in the store, so they are never absent from it.
    fn note_if_absent(&mut self, parent: &Listed, name: &Name, inode: &Inode) {
        let (is_absent, paths) = match inode.is_directory() {
            true => (parent.kind(name) != Some(Kind::Directory), &mut self.absent_directories),
            false => (parent.kind(name).is_none(), &mut self.absent_files),
        };
        if !is_absent || !inode.is_in_store() || inode.changed > self.began {
            return;
        }
        // Half of the limit is reserved for paths that can be removed at once, so that every pass makes progress.
        let has_entries = inode.directory().is_some_and(|directory| directory.children > 0);
        if paths.len() < if has_entries { ABSENT_MAX / 2 } else { ABSENT_MAX } {
            paths.push(parent.path.child(name));
        } else {
            self.is_truncated = true;
        }
        if has_entries {
            self.outline.complete.extend(parent.child(name));
        }
    }
}
