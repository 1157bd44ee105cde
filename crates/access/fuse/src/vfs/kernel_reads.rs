//! Reports the files that the kernel has served from its pages. Warming would otherwise take them for unread.
//!
//! Every other read reaches a worker, which reports it.

use super::Vfs;
use crate::handle::Handle;
use crate::open::is_small;
use client::FileSystem;
use client::files::Entry;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::sleep;
use types::GfsPath;

/// How long opens are collected for one report.
const REPORT_DELAY: Duration = Duration::from_millis(100);
/// How long the leader's list of trees is used.
const TREES_LIFETIME: Duration = Duration::from_secs(1);
/// While the leader follows no tree, fewer opens are not worth asking it again.
const OPENS_MIN: usize = 32;
/// Limits on the opens that wait for a report. Further ones are dropped.
const OPENS_PER_USER_MAX: usize = 8_192;
const USERS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct KernelReads {
    by_user: Mutex<HashMap<u32, UserReads>>,
    added: Notify,
}

struct UserReads {
    fs: FileSystem,
    opened: Vec<Arc<Entry>>,
}

/// The leader's latest response to one user.
struct Trees {
    roots: Vec<GfsPath>,
    received: Instant,
}

impl KernelReads {
    /// Counts a handle that is being released, if it has requested no data.
    pub fn record(&self, handle: &Handle) {
        if handle.has_read.load(Relaxed) {
            return;
        }
        let entry = handle.node.entry();
        // The `open` of a larger file fetches nothing while the kernel has its pages, so warming it would be waste.
        if entry.status.folder || entry.status.length == 0 || !is_small(&entry) {
            return;
        }
        let mut by_user = self.by_user.lock();
        if by_user.len() >= USERS_MAX && !by_user.contains_key(&handle.open.uid) {
            return;
        }
        let new = || UserReads { fs: handle.fs.clone(), opened: Vec::new() };
        let opened = &mut by_user.entry(handle.open.uid).or_insert_with(new).opened;
        if opened.len() < OPENS_PER_USER_MAX {
            opened.push(entry);
            self.added.notify_one();
        }
    }
}

impl Vfs {
    /// Runs until it is dropped.
    pub(super) async fn report_kernel_reads(&self) {
        let mut trees: HashMap<u32, Trees> = HashMap::new();
        loop {
            self.kernel_reads.added.notified().await;
            sleep(REPORT_DELAY).await;
            let is_due = |uid: &u32, reads: &mut UserReads| {
                reads.opened.len() >= OPENS_MIN || trees.get(uid).is_some_and(|trees| !trees.roots.is_empty())
            };
            let due: Vec<_> = self.kernel_reads.by_user.lock().extract_if(is_due).collect();
            trees.retain(|_, trees| trees.received.elapsed() < TREES_LIFETIME || !trees.roots.is_empty());
            for (uid, UserReads { fs, opened }) in due {
                if trees.get(&uid).is_none_or(|trees| trees.received.elapsed() >= TREES_LIFETIME) {
                    let roots = fs.followed_trees().await;
                    trees.insert(uid, Trees { roots, received: Instant::now() });
                }
                let opened: Vec<_> = opened.iter().map(|entry| &entry.status).collect();
                fs.report_opens(&trees[&uid].roots, &opened).await;
            }
        }
    }
}
