//! Keeps the names that are added during a listing out of it. A loop that renames each entry would otherwise meet its
//! own results, and never end.
//!
//! An entry's inode and times cannot show that its name is new: the master may have just loaded it, or the name may
//! have got another file. So each handle collects the names that this mount adds. Those of other clients are omitted
//! only from the last page on.

use super::{Listing, Page};
use crate::handle::Handle;
use crate::node::Node;
use crate::process::Caller;
use crate::vfs::Vfs;
use client::files::Entry;
use std::sync::Arc;
use types::GfsPath;

/// Maximum names that one handle collects. It keeps the nearest ones, so a loop over more names still ends.
const NEW_NAMES_MAX: usize = 200_000;

impl Vfs {
    /// Returns whether a listing of `directory` has yet to reach its last page.
    pub(in crate::vfs) fn is_being_listed(&self, directory: &Node) -> bool {
        self.handles_of(directory).iter().any(|handle| handle.new_names.lock().is_some())
    }

    /// Hides a name that did not exist before the caller's request from the listings that are under way.
    pub(in crate::vfs) fn hide_from_listings(&self, caller: Caller, directory: &Node, path: &GfsPath) {
        // The kernel has unlocked the directory for a caller that died, so a listing may be newer than the name.
        for handle in self.handles_of(directory).iter().filter(|_| !self.interrupts.is_abandoned(caller)) {
            if let Some(names) = &mut *handle.new_names.lock() {
                names.insert(path.file_name().to_owned());
                if names.len() > NEW_NAMES_MAX {
                    names.pop_last();
                }
            }
        }
    }

    fn handles_of(&self, directory: &Node) -> Vec<Arc<Handle>> {
        let is_open = directory.state.lock().handles > 0;
        if is_open { self.handles.matching(|handle| handle.node.id == directory.id) } else { Vec::new() }
    }
}

impl Listing {
    /// Removes the new names from the page that continues the listing.
    pub(super) fn omit_new_names(&mut self, handle: &Handle, page: &mut Page) {
        let mut new_names = handle.new_names.lock();
        if let Some(names) = &self.last_names {
            page.entries.retain(|entry| names.binary_search_by(|name| name.as_str().cmp(name_of(entry))).is_ok());
            page.next.take_if(|next| names.last().is_none_or(|last| last.as_str() <= next.as_str()));
            return;
        }
        let names = new_names.get_or_insert_default();
        if let Some(after) = &self.position.after {
            *names = names.split_off(after);
        }
        page.entries.retain(|entry| !names.contains(name_of(entry)));
        if page.next.is_none() {
            self.last_names = Some(page.entries.iter().map(|entry| name_of(entry).to_owned()).collect());
            *new_names = None;
        }
    }
}

fn name_of(entry: &Entry) -> &str {
    entry.status.path.file_name()
}
