//! Iterates over the loaded part of a tree, one page of a directory at a time.
//!
//! The walk never contacts an under store; [`super::cursor`] does that for listings. It is not a snapshot, so it may
//! miss entries that move meanwhile.

use master_driver::Handle;
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{Inode, ResolvedInode};
use types::{GfsPath, InodeId, Name};

/// A depth-first walk over the directories that the caller passes to [`TreeWalk::enter`].
pub struct TreeWalk<'a> {
    handle: &'a Handle,
    page_size: usize,
    is_background: bool,
    /// Directories with unread entries, and the name after which each continues.
    pending: Vec<(GfsPath, InodeId, Option<Name>)>,
    since_yield: usize,
}

/// Consecutive entries of one directory, including hidden ones.
pub struct Page {
    pub path: GfsPath,
    pub directory: InodeId,
    pub entries: Vec<(Name, Inode)>,
    pub is_last: bool,
}

impl TreeWalk<'_> {
    /// Starts a walk for a request handler, which yields to other requests through the shared yield queue.
    pub fn new(handle: &Handle) -> TreeWalk<'_> {
        TreeWalk { handle, page_size: ENTRIES_PER_STEP, is_background: false, pending: Vec::new(), since_yield: 0 }
    }

    /// Starts a walk for a background service, which may not spawn tasks and so simply yields after each page.
    pub fn background(handle: &Handle, page_size: usize) -> TreeWalk<'_> {
        TreeWalk { page_size, is_background: true, ..TreeWalk::new(handle) }
    }

    /// Adds a directory, whose entries are returned next.
    pub fn enter(&mut self, path: GfsPath, directory: InodeId) {
        self.pending.push((path, directory, None));
    }

    pub async fn next_page(&mut self) -> Result<Option<Page>, Error> {
        let Some((path, directory, after)) = self.pending.pop() else { return Ok(None) };
        let entries = self.handle.read(|read| meta::children(read, directory, after.as_ref(), self.page_size)).await?;
        match self.is_background {
            true => yield_now().await,
            false => self.handle.shared.yield_queue.yield_after(entries.len() + 1, &mut self.since_yield).await,
        }
        let resume_after = entries.get(self.page_size - 1).map(|(name, _)| name.clone());
        let is_last = resume_after.is_none();
        if !is_last {
            self.pending.push((path.clone(), directory, resume_after));
        }
        Ok(Some(Page { path, directory, entries, is_last }))
    }
}

/// Returns the visible inodes of a [`TreeWalk`] one by one, starting with the top of the tree.
pub(super) struct Walk<'a> {
    pages: TreeWalk<'a>,
    ready: Vec<(GfsPath, Inode)>,
}

impl Walk<'_> {
    pub fn new(handle: &Handle, root: ResolvedInode) -> Walk<'_> {
        Walk { pages: TreeWalk::new(handle), ready: vec![(root.path, (*root.inode).clone())] }
    }

    /// Adds the entries of a directory to the walk. Does nothing for a file.
    pub fn enter(&mut self, path: &GfsPath, inode: &Inode) {
        if inode.is_directory() {
            self.pages.enter(path.clone(), inode.id);
        }
    }

    pub async fn next(&mut self) -> Result<Option<(GfsPath, Inode)>, Error> {
        while self.ready.is_empty()
            && let Some(page) = self.pages.next_page().await?
        {
            let visible = page.entries.into_iter().filter(|(_, inode)| !inode.extension().hidden);
            self.ready.extend(visible.map(|(name, inode)| (page.path.child(&name), inode)));
        }
        Ok(self.ready.pop())
    }
}
