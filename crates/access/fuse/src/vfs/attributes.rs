//! `getattr`, `setattr`, `access` and `statfs`.

use super::Vfs;
use crate::budget::length_of;
use crate::edit::Editor;
use crate::error::{Result, errno, inode_errno};
use crate::node::{Link, Node};
use crate::nodes::inode_of;
use crate::open::Attempt;
use crate::opener::Opener;
use crate::process::Caller;
use crate::recent_lookups::RecentLookups;
use client::FileSystem;
use client::files::{Change, Dating, Entry, Lookup, Time};
use fuser::{Errno, FileAttr, FileHandle, FileType, INodeNo, TimeOrNow};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use types::{AclScope, GfsPath, Mode, Right, UnixMs};

const DIRECTORY_BYTES: u64 = 4096;
const SETUID_AND_SETGID: u16 = 0o6000;
/// Programs size their buffers by `st_blksize`, and read that much at every seek.
const PREFERRED_IO_BYTES: u32 = 128 << 10;

/// How long `getattr` on an open file waits for the master.
pub(super) const OPEN_FILE_WAIT: Duration = Duration::from_secs(1);

/// Attributes, and how long the kernel may cache them and the name.
pub(crate) struct Attributes {
    pub attr: FileAttr,
    pub attr_ttl: Duration,
    pub entry_ttl: Duration,
}

pub(crate) struct SetAttributes {
    pub mode: Option<Mode>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub size: Option<u64>,
    pub atime: Option<TimeOrNow>,
    pub mtime: Option<TimeOrNow>,
    pub handle: Option<FileHandle>,
}

impl Vfs {
    pub async fn getattr(&self, caller: Caller, id: INodeNo) -> Result<Attributes> {
        let node = self.node(caller, id).await?;
        self.renew_attributes(caller, &node).await?;
        if self.needs_dating(&node.entry()) {
            Box::pin(self.date_directory(caller, &node)).await;
        }
        self.learn_groups(caller, id, &node.entry()).await;
        Ok(self.announce(&node, Some(caller)))
    }

    /// Returns whether a directory's times must come from the store before a program sees them.
    ///
    /// A program that has listed a directory may keep the names until its time changes, as Python's importer does.
    fn needs_dating(&self, entry: &Entry) -> bool {
        let is_expired = |age| age >= self.config.options.attr_timeout(entry);
        entry.is_undated
            || (entry.is_listing_due && self.known_pages.listing_age(&entry.status.path).is_some_and(is_expired))
    }

    /// Fetches the times of a directory. It keeps its last ones if that fails.
    async fn date_directory(&self, caller: Caller, node: &Node) {
        let path = self.settled_path(node).await;
        let requested = Instant::now();
        if let Ok(entry) = self.client(caller).files().dated_directory(&path, Dating::Listing).await {
            node.update(&Arc::new(entry), requested);
        }
    }

    /// Fetches expired attributes. An open file keeps its last ones if no master responds.
    pub(super) async fn renew_attributes(&self, caller: Caller, node: &Node) -> Result<()> {
        if node.state.lock().handles > 0 && !node.entry().status.folder {
            self.follow_appends(&self.client(caller), node).await;
            return Ok(());
        }
        let mut renewed = self.refresh(&self.client(caller), node).await;
        if renewed.is_ok() && node.is_closed_file() {
            renewed = match node.link() {
                Link::Current => Ok(()),
                Link::Superseded => Box::pin(self.follow_rewrite(caller, node)).await,
                Link::Unlinked => Box::pin(self.check_not_replaced(caller, node)).await,
                Link::Removed => Err(Errno::ESTALE),
            };
        }
        // The kernel does not retry the permission check of a retry.
        if renewed == Err(Errno::ESTALE) && self.attempt(caller, node) == Attempt::Retry { Ok(()) } else { renewed }
    }

    /// Looks for appends by other clients to an open file. Reads do this too, so it must not depend on a master.
    pub(super) async fn follow_appends(&self, fs: &FileSystem, node: &Node) {
        if node.dirty().is_none() && self.is_master_responding() {
            drop(tokio::time::timeout(OPEN_FILE_WAIT, Box::pin(self.refresh(fs, node))).await);
        }
    }

    pub async fn setattr(&self, caller: Caller, id: INodeNo, set: SetAttributes) -> Result<Attributes> {
        let node = self.node(caller, id).await?;
        if set.size.is_some() {
            self.guard_content(caller, &node).await?;
        }
        let mut content = node.content.write().await;
        match (set.size, set.handle) {
            (Some(size), Some(handle)) => {
                self.truncate(caller, &*self.handles.get(handle)?, &mut content, size).await?
            }
            (Some(size), None) => self.truncate_by_name(caller, &node, &mut content, size).await?,
            (None, _) => {}
        }
        // A truncation has set the modification time already.
        let mtime = set.mtime.filter(|_| set.size.is_none());
        let options = &self.config.options;
        let (uid, gid) = (set.uid.filter(|_| set.uid != options.uid), set.gid.filter(|_| set.gid != options.gid));
        let gid = gid.filter(|gid| !self.is_personal() || *gid != self.shown_gid(&node.entry()));
        if set.mode.is_some() || uid.or(gid).is_some() || set.atime.or(mtime).is_some() {
            let entry = node.entry();
            let owner = uid.map(|uid| self.users.changed_owner(&entry.status.owner, uid).ok_or(Errno::EINVAL));
            let group = gid.map(|gid| self.users.changed_group(&entry.status.group, gid).ok_or(Errno::EINVAL));
            let change = Change {
                mode: set.mode.map(|mode| options.mode_to_store(&entry.status, self.keep_setgid(caller, &entry, mode))),
                owner: owner.transpose()?,
                group: group.transpose()?,
                modified: mtime.map(time_to_set),
                accessed: set.atime.map(time_to_set),
            };
            self.change(caller, &node, change).await?;
            if let Some(writer) = node.dirty().and_then(|_| self.handles.writers(&node).pop()) {
                Editor::of(self, &writer, &mut content).save();
            }
        }
        Ok(self.announce(&node, None))
    }

    pub async fn access(&self, caller: Caller, id: INodeNo, mask: i32) -> Result<()> {
        let node = self.node(caller, id).await?;
        node.end_opener();
        let Some(right) = u8::try_from(mask).ok().filter(|bits| *bits != 0).and_then(Right::from_bits) else {
            return Ok(());
        };
        let fetched = self.fetch(caller, &node, right, false).await;
        if matches!(fetched, Err(Errno::ESTALE)) && node.is_closed_file() {
            self.note_refusal(caller, id).await;
        }
        let status = &fetched?.status;
        // The master grants the superuser everything, but execution needs an execute bit.
        let is_executable = status.folder || (status.mode.bits() & 0o111 != 0 && !self.config.options.noexec);
        if mask & libc::X_OK == 0 || is_executable { Ok(()) } else { Err(Errno::EACCES) }
    }

    pub async fn cached_bytes(&self) -> Result<u64> {
        self.fs.used_bytes().await.map_err(errno)
    }

    /// Returns the entry that is now at the node's path, if the caller has the permission `right` on it.
    pub(super) async fn fetch(&self, caller: Caller, node: &Node, right: Right, holds: bool) -> Result<Arc<Entry>> {
        // The kernel's check is better, if there is one: it knows the capabilities of the process. However, its
        // ACL may be older than the node's, and it does not know that changing a file needs read permission.
        let known = node.entry();
        let is_checked = self.kernel_checks_access(caller, &known)
            && !known.acl.has(AclScope::Access)
            && !(self.is_own_user(caller.uid) && right == Right::READ.and(Right::WRITE));
        let access = (!is_checked).then_some(right);
        let lookup = Lookup { access, ..Lookup::default() };
        let path = self.settled_path(node).await;
        let entry = if right == Right::READ {
            self.recent_entry_at(caller, &path, access, holds).await
        } else if let Some(session) = self.session.id().filter(|_| holds) {
            // A writer's commit needs the old generation, so the master must hold it from the start.
            self.client(caller).files().session(session).hold_entry_for_writing(&path, lookup).await
        } else {
            self.entry_at(caller, &path, lookup, false).await
        };
        entry.map(Arc::new).map_err(inode_errno)
    }

    /// Like [`Vfs::entry_at`] with the default freshness, but reuses a response that the master would repeat.
    pub(super) async fn recent_entry_at(
        &self,
        caller: Caller,
        path: &GfsPath,
        access: Option<Right>,
        holds: bool,
    ) -> client::files::Result<Entry> {
        // The master checks the search permission of each user.
        let recent = self.recent_lookups.as_ref().filter(|_| self.is_own_user(caller.uid));
        if let Some(entry) = recent.and_then(|recent| recent.get(path, access)) {
            return Ok(entry);
        }
        let sent = recent.and_then(RecentLookups::begin);
        let entry = self.entry_at(caller, path, Lookup { access, ..Lookup::default() }, holds).await?;
        if let Some(recent) = recent
            && let Some(sent) = sent
        {
            recent.record(sent, path, access, &entry);
        }
        Ok(entry)
    }

    /// Looks a path up. If it `holds`, the generation stays readable until the session's renewals report it as open.
    pub(super) async fn entry_at(
        &self,
        caller: Caller,
        path: &GfsPath,
        lookup: Lookup,
        holds: bool,
    ) -> client::files::Result<Entry> {
        let files = self.client(caller).files();
        match self.session.id().filter(|_| holds) {
            Some(session) => files.session(session).hold_entry(path, lookup).await,
            None => files.entry_with(path, lookup).await,
        }
    }

    /// Fetches expired attributes. The node of a replaced file keeps its last ones until the name is looked up again.
    pub(super) async fn refresh(&self, fs: &FileSystem, node: &Node) -> Result<()> {
        let timeout = self.config.options.attr_timeout(&node.entry());
        if node.link() == Link::Removed && node.state.lock().handles == 0 {
            return Err(Errno::ESTALE);
        }
        if node.link() != Link::Current || !node.state.lock().valid_for(timeout).is_zero() {
            return Ok(());
        }
        let requested = Instant::now();
        if node.id == INodeNo::ROOT {
            // The root is looked up by path, so that the mount survives the replacement of its directory.
            let entry = fs.files().entry(&self.config.root).await.map_err(errno)?;
            let entry = entry.status.folder.then(|| Arc::new(entry)).ok_or(Errno::ENOTDIR)?;
            let mut state = node.state.lock();
            (state.entry, state.fetched) = (entry, requested);
        } else {
            self.locate(fs, node).await?;
        }
        Ok(())
    }

    /// Returns the attributes for a reply that names a node.
    ///
    /// `fuser` sends one number as both the node id and `st_ino`. The attributes of an alias therefore expire at
    /// once, and `stat` gets the real inode number from `getattr`.
    pub(super) fn entry_attributes(&self, node: &Node) -> Attributes {
        let mut attributes = self.announce(node, None);
        if inode_of(node.id).is_none() {
            self.records.save_alias(node);
        }
        if attributes.attr.ino != node.id {
            (attributes.attr.ino, attributes.attr_ttl) = (node.id, Duration::ZERO);
        }
        if self.config.options.default_permissions {
            // The master checks the search permission at each lookup.
            let parent = node.state.lock().parent;
            let needs_check = self.nodes.get(parent).is_ok_and(|parent| self.kernel_may_overgrant(&parent.entry()));
            if needs_check {
                attributes.entry_ttl = Duration::ZERO;
            }
        }
        if self.refusals.has_anyone_found(node.id) {
            attributes.entry_ttl = Duration::ZERO;
        }
        attributes
    }

    /// Returns the attributes for a reply that the kernel caches.
    fn announce(&self, node: &Node, getattr_caller: Option<Caller>) -> Attributes {
        let attributes = self.attributes_for(node, getattr_caller);
        self.recent_names.add(node.id, attributes.attr_ttl.max(attributes.entry_ttl));
        attributes
    }

    pub(super) fn attributes(&self, node: &Node) -> Attributes {
        self.attributes_for(node, None)
    }

    fn attributes_for(&self, node: &Node, getattr_caller: Option<Caller>) -> Attributes {
        let (options, mut state) = (&self.config.options, node.state.lock());
        state.mark_announced();
        let thread = getattr_caller.map(|caller| caller.pid);
        state.opener = state.opener.filter(|opener| Some(opener.thread) == thread).map(Opener::after_getattr);
        if state.handles > 0 {
            self.records.save_node(node, &mut state, []);
        }
        let (entry, dirty, link, length) = (state.entry.clone(), state.dirty, state.link, state.length());
        // Uncommitted attributes are not cached, because the commit may fail. Nor are those of a supposed permission
        // check, which may be a `stat`.
        let is_uncached = dirty.is_some() || state.opener.is_some_and(Opener::awaits_open);
        // Only `getattr` dates a directory, so that listings and path walks do not pay for times.
        let is_uncached = is_uncached || (getattr_caller.is_none() && self.needs_dating(&entry));
        let attr_ttl = if is_uncached { Duration::ZERO } else { state.valid_for(options.attr_timeout(&entry)) };
        let entry_ttl = options.entry_timeout(&entry).saturating_sub(state.fetched.elapsed());
        let ino = state.number;
        drop(state);
        let status = &entry.status;
        let (kind, size) = match &status.symlink {
            Some(target) => (FileType::Symlink, length_of(target.as_bytes())),
            None if status.folder => (FileType::Directory, DIRECTORY_BYTES),
            None => (FileType::RegularFile, length),
        };
        // The shown owner has not chosen these bits, and a container's bind mount may lack the `nosuid` flag.
        let hidden_bits = if options.has_one_user() && !status.folder { SETUID_AND_SETGID } else { 0 };
        let attr = FileAttr {
            ino,
            size,
            blocks: size.div_ceil(512),
            atime: system_time(entry.accessed),
            mtime: system_time(dirty.map_or(status.modified, |dirty| dirty.modified)),
            ctime: system_time(dirty.map_or(entry.changed, |dirty| dirty.changed.max(entry.changed))),
            crtime: system_time(status.created),
            kind,
            perm: options.shown_mode(status).bits() & !hidden_bits,
            // For a directory, 1 tells programs such as find that subdirectories are not counted.
            nlink: u32::from(matches!(link, Link::Current | Link::Superseded)),
            uid: options.uid.unwrap_or_else(|| self.users.shown_uid(&status.owner)),
            gid: options.gid.unwrap_or_else(|| self.shown_gid(&entry)),
            rdev: 0,
            blksize: PREFERRED_IO_BYTES,
            flags: 0,
        };
        Attributes { attr, attr_ttl, entry_ttl }
    }

    pub(super) async fn change(&self, caller: Caller, node: &Node, change: Change) -> Result<()> {
        let modified = change.modified.map(resolve);
        if node.link() == Link::Unlinked {
            change_locally(Arc::make_mut(&mut node.state.lock().entry), change);
        } else {
            let fs = self.client(caller);
            let path = self.locate(&fs, node).await?;
            match self.files_for_change(caller).change(&path, change.clone()).await.map_err(inode_errno) {
                // The kernel clears the set-id bits on behalf of any writer. The master clears the bits at the commit.
                Err(Errno::EPERM)
                    if only_clears_setuid(&change, node.entry().status.mode) && node.state.lock().writers > 0 =>
                {
                    change_locally(Arc::make_mut(&mut node.state.lock().entry), change);
                }
                // Init containers and root's `tar` set owners that such a mount would neither show nor check.
                Err(Errno::EPERM) if only_changes_owners(&change) && self.config.options.hides_owners() => {}
                changed => {
                    if !node.update(&Arc::new(changed?), Instant::now()) {
                        node.invalidate();
                    }
                    self.records.save_attributes(node);
                }
            }
        }
        if let (Some(dirty), Some(modified)) = (&mut node.state.lock().dirty, modified) {
            *dirty = dirty.with_time(modified);
        }
        Ok(())
    }
}

fn only_clears_setuid(change: &Change, old: Mode) -> bool {
    let Change { mode: Some(new), owner: None, group: None, modified: None, accessed: None } = change else {
        return false;
    };
    *new != old && new.bits() | (old.bits() & SETUID_AND_SETGID) == old.bits()
}

fn only_changes_owners(change: &Change) -> bool {
    matches!(change, Change { mode: None, modified: None, accessed: None, .. })
}

fn change_locally(entry: &mut Entry, change: Change) {
    let status = &mut entry.status;
    status.mode = change.mode.unwrap_or(status.mode);
    status.owner = change.owner.unwrap_or_else(|| status.owner.clone());
    status.group = change.group.unwrap_or_else(|| status.group.clone());
    status.modified = change.modified.map_or(status.modified, resolve);
    entry.accessed = change.accessed.map_or(entry.accessed, resolve);
    entry.changed = now();
}

pub(crate) fn now() -> UnixMs {
    unix_ms(SystemTime::now())
}

fn resolve(time: Time) -> UnixMs {
    match time {
        Time::Now => now(),
        Time::At(time) => time,
    }
}

fn time_to_set(time: TimeOrNow) -> Time {
    match time {
        TimeOrNow::Now => Time::Now,
        TimeOrNow::SpecificTime(time) => Time::At(unix_ms(time)),
    }
}

fn unix_ms(time: SystemTime) -> UnixMs {
    let millis = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
    UnixMs(time.duration_since(UNIX_EPOCH).map_or_else(|before| -millis(before.duration()), millis))
}

fn system_time(time: UnixMs) -> SystemTime {
    let span = Duration::from_millis(time.0.unsigned_abs());
    if time.0 < 0 { UNIX_EPOCH - span } else { UNIX_EPOCH + span }
}
