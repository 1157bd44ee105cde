//! The file-system operations, and the state that they share.

mod acl;
mod attributes;
mod bound;
mod cache;
mod followers;
mod identity;
mod kernel_reads;
mod known_pages;
mod link;
mod list;
mod locks;
mod lost_writes;
mod maintenance;
mod moved;
mod names;
mod open;
mod outdated;
mod passthrough;
mod paths;
mod permissions;
mod read;
mod read_timeout;
mod refusals;
mod rename;
mod reopen;
mod restore;
mod session;
mod verify;
mod walks;
mod write;
mod xattr;

pub(crate) use attributes::{Attributes, SetAttributes, now};
pub(crate) use list::{Batch, Listing};
pub(crate) use locks::Actor;
pub(crate) use names::NewMode;
pub(crate) use open::Opened;
pub(crate) use passthrough::{Backing, Passthrough};
pub(crate) use read::{ReadRequest, Reading};
pub(crate) use read_timeout::RecentReads;
pub(crate) use verify::Preread;
pub(crate) use write::WriteKind;

use crate::Config;
use crate::budget::Budget;
use crate::error::Result;
use crate::handle::Handles;
use crate::kernel::{Connection, Interrupts};
use crate::locks::Locks;
use crate::metrics::Metrics;
use crate::nodes::Nodes;
use crate::open::Confirmations;
use crate::process::{Caller, Processes};
use crate::recent_lookups::RecentLookups;
use crate::recovery::Records;
use crate::recovery::record::{Identity, LostWritesRecord};
use crate::spool::Spool;
use crate::usage::TreeCounter;
use crate::users::Users;
use client::FileSystem;
use client::files::{Entry, Files};
use client::guard::Guard;
use fuser::{Errno, InitFlags};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::watch;
use types::GfsPath;

pub(crate) struct Vfs {
    pub config: Config,
    pub budget: Budget,
    pub nodes: Nodes,
    pub handles: Handles,
    pub spool: Arc<Spool>,
    pub locks: Locks,
    pub records: Records,
    pub kernel: Connection,
    pub interrupts: Interrupts,
    pub metrics: Metrics,
    /// Passthrough was requested, and the kernel has not refused it.
    pub may_pass_through: AtomicBool,
    pub fs: FileSystem,
    session: session::Session,
    supervisor_pid: u32,
    users: Users,
    processes: Processes,
    memberships: permissions::Memberships,
    recent_names: cache::RecentNames,
    recent_lookups: Option<RecentLookups>,
    open_predictor: cache::OpenPredictor,
    confirmations: Confirmations,
    reopens: reopen::Reopens,
    refusals: refusals::Refusals,
    walks: walks::Walks,
    known_pages: known_pages::KnownPages,
    kernel_reads: kernel_reads::KernelReads,
    /// The inodes whose creator is recorded.
    created_inodes: Mutex<BTreeSet<u64>>,
    guard: Guard,
    tree_counter: TreeCounter,
    lost_writes: Mutex<LostWritesRecord>,
    /// The paths of removals in progress, the sources of renames, and the targets of those that move a directory or
    /// have lost their caller.
    moving: watch::Sender<Vec<GfsPath>>,
}

impl Vfs {
    pub fn new(
        mut config: Config,
        fs: FileSystem,
        root: Entry,
        kernel: Connection,
        records: Records,
        spool: Arc<Spool>,
        recent_lookups: Option<RecentLookups>,
    ) -> Vfs {
        config.options.is_stability_revocable = recent_lookups.is_some();
        let budget = Budget::new(config.memory_bytes);
        let vfs = Vfs {
            nodes: Nodes::new(root, budget.node_bytes, records.epoch),
            handles: Handles::default(),
            locks: Locks::default(),
            interrupts: Interrupts::default(),
            metrics: Metrics::new(),
            may_pass_through: AtomicBool::new(config.options.passthrough),
            session: session::Session::new(records.session()),
            supervisor_pid: std::os::unix::process::parent_id(),
            users: Users::new(Identity::claimed(&fs)),
            processes: Processes::default(),
            memberships: permissions::Memberships::default(),
            recent_names: cache::RecentNames::default(),
            open_predictor: cache::OpenPredictor::default(),
            confirmations: Confirmations::default(),
            reopens: reopen::Reopens::default(),
            refusals: refusals::Refusals::default(),
            walks: walks::Walks::default(),
            known_pages: known_pages::KnownPages::new(budget.page_bytes),
            kernel_reads: kernel_reads::KernelReads::default(),
            created_inodes: Mutex::default(),
            guard: Guard::default(),
            tree_counter: TreeCounter::default(),
            lost_writes: Mutex::default(),
            moving: watch::Sender::default(),
            recent_lookups,
            config,
            budget,
            spool,
            records,
            kernel,
            fs,
        };
        if !vfs.kernel.offers(InitFlags::FUSE_PASSTHROUGH) {
            vfs.disable_passthrough("it needs Linux 6.9 with CONFIG_FUSE_PASSTHROUGH");
        }
        vfs
    }

    /// Returns a client that acts as the caller.
    fn client(&self, caller: Caller) -> FileSystem {
        self.client_of(caller.uid, &self.gids(caller))
    }

    /// Returns the caller's API for the one change that its request makes, so that a resent request changes nothing.
    fn files_for_change(&self, caller: Caller) -> Files {
        self.client(caller).files().with_operation(self.records.operation(caller.request))
    }

    /// Returns a client for a user in these groups. Without groups, the servers look the user's up.
    fn client_of(&self, uid: u32, gids: &[u32]) -> FileSystem {
        if self.is_own_user(uid) {
            return self.fs.clone();
        }
        let user = self.users.user_name(uid);
        if gids.is_empty() {
            return self.fs.as_user(&user);
        }
        self.fs.as_user_in_groups(&user, &gids.iter().map(|gid| self.users.group_name(*gid)).collect::<Vec<_>>())
    }

    /// Returns the groups of the calling process, primary first, or none if they are unknown or not needed.
    fn gids(&self, caller: Caller) -> Vec<u32> {
        if self.is_own_user(caller.uid) {
            return Vec::new();
        }
        let status = self.processes.status(caller);
        let supplementary = status.groups.iter().copied().filter(|gid| *gid != caller.gid);
        std::iter::once(caller.gid).chain(supplementary).filter(|_| status.process != 0).collect()
    }

    fn is_own_user(&self, uid: u32) -> bool {
        uid == self.users.own_uid || self.config.options.has_one_user()
    }
}

fn utf8(text: &OsStr) -> Result<&str> {
    text.to_str().ok_or(Errno::EILSEQ)
}
