//! Lists the contents of a backup, so that an operator can review them before starting the cluster.

use meta::{IntentKind, JobWork, Node, Read, StoreError, TreeKind, TtlAction};
use std::collections::HashSet;
use types::{ContainerId, InodeId, PersistenceState};

/// Maximum number of rows in a section.
const ROWS_MAX: usize = 20;
/// Records that are read at a time.
const PAGE_RECORDS: usize = 1_000;

/// One kind of restored item. It never contains a secret.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Section {
    pub title: &'static str,
    pub count: u64,
    /// The first few items, as table cells.
    pub rows: Vec<Vec<String>>,
    /// The consequence for the operator. It is empty if there is none.
    pub note: String,
}

impl Section {
    /// Builds a section. An unreadable record becomes its note, because such a backup must remain restorable.
    pub fn collect(title: &'static str, fill: impl FnOnce(&mut Section) -> Result<(), StoreError>) -> Section {
        let mut section = Section { title, ..Section::default() };
        if let Err(error) = fill(&mut section) {
            section.note = format!("This list is incomplete: {}. Run `goosefs fsadmin doctor metadata`.", error.what);
        }
        section
    }

    pub fn add(&mut self, row: Vec<String>) {
        self.count += 1;
        if self.rows.len() < ROWS_MAX {
            self.rows.push(row);
        }
    }

    /// Adds the file that owns `container`, and looks up its path only if it gets a row.
    fn add_file(&mut self, read: &dyn Read, container: ContainerId) -> Result<(), StoreError> {
        let status = if self.rows.len() < ROWS_MAX { meta::by_container(read, container)? } else { None };
        self.count += 1;
        self.rows.extend(status.map(|status| {
            vec![status.spot.path.to_string(), types::size(status.spot.inode.file().map_or(0, |file| file.length))]
        }));
        Ok(())
    }

    /// Sets the note, unless the section is empty.
    pub fn explain(&mut self, note: &str) {
        if self.count > 0 {
            note.clone_into(&mut self.note);
        }
    }
}

/// The size of the visible file tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TreeSize {
    pub files: u64,
    /// Excludes the root.
    pub directories: u64,
    pub bytes: u64,
}

pub fn namespaces(read: &dyn Read) -> Section {
    Section::collect("Namespaces", |section| {
        for mount in meta::mounts(read)? {
            let access = if mount.read_only { "read-only" } else { "read-write" };
            let credentials = if mount.secrets.is_empty() { "" } else { "with the credentials of that time" };
            section.add(vec![mount.path.to_string(), mount.uri, access.to_owned(), credentials.to_owned()]);
        }
        Ok(())
    })
}

/// Walks the tree into `size`, and lists the complete files that are neither in a store nor awaiting upload.
pub fn cache_only_files(read: &dyn Read, size: &mut TreeSize) -> Section {
    Section::collect("Cache-only files", |section| {
        // The set ends the walk of a tree that corruption has made cyclic.
        let (mut pending, mut seen) = (vec![(meta::ROOT, None)], HashSet::from([meta::ROOT]));
        while let Some((directory, after)) = pending.pop() {
            let page = meta::children(read, directory, after.as_ref(), PAGE_RECORDS)?;
            pending.extend(page.get(PAGE_RECORDS - 1).map(|(last, _)| (directory, Some(last.clone()))));
            for (_, inode) in page.iter().filter(|(_, inode)| !inode.extension().hidden) {
                match &inode.node {
                    Node::Directory(_) if seen.insert(inode.id) => {
                        size.directories += 1;
                        pending.push((inode.id, None));
                    }
                    Node::Directory(_) => {}
                    Node::File(file) => {
                        size.files += 1;
                        size.bytes = size.bytes.saturating_add(file.length);
                        if file.length > 0 && file.persistence == PersistenceState::NotPersisted {
                            section.add_file(read, inode.container)?;
                        }
                    }
                }
            }
        }
        section.explain("Those that were deleted, overwritten or uploaded since may have lost their blocks.");
        Ok(())
    })
}

pub fn pending_uploads(read: &dyn Read) -> Section {
    Section::collect("Pending uploads", |section| {
        let mut after = None;
        loop {
            let page = meta::persists(read, after, PAGE_RECORDS)?;
            let Some((last, _)) = page.last() else { break };
            after = Some(*last);
            page.iter().try_for_each(|(container, _)| section.add_file(read, *container))?;
        }
        section.explain("Not resumed. Check that the store has nothing newer, then run `goosefs fs persist PATH`.");
        Ok(())
    })
}

pub fn store_operations(read: &dyn Read) -> Section {
    Section::collect("Unfinished store operations", |section| {
        for intent in meta::intents(read)? {
            let store = meta::mount(read, intent.mount)?.map(|mount| mount.uri.clone()).unwrap_or_default();
            let uri = |key: &str| format!("{}/{key}", store.trim_end_matches('/'));
            let rename = |from: &str, to: &str| ("rename", format!("{} to {}", uri(from), uri(to)));
            let (action, objects) = match &intent.kind {
                IntentKind::DeleteFile { key, .. }
                | IntentKind::DeleteTree { key, .. }
                | IntentKind::DeleteAgain { key, .. } => ("delete", uri(key)),
                IntentKind::RenameFile { from, to, .. } | IntentKind::MoveTree { from, to, .. } => rename(from, to),
                IntentKind::Tree(tree) => match &tree.kind {
                    TreeKind::Delete(_) => ("delete", uri(&tree.source.key)),
                    TreeKind::Rename(target) | TreeKind::Replace { target, .. } => {
                        rename(&tree.source.key, &target.key)
                    }
                },
                IntentKind::MakeDirectory { key, .. } => ("create directory", uri(key)),
                IntentKind::SetAttributes { key, .. } | IntentKind::ChangeAccess { key, .. } => {
                    ("change attributes", uri(key))
                }
                IntentKind::Publish { key, .. } => ("write", uri(key)),
            };
            section.add(vec![action.to_owned(), objects]);
        }
        section.explain("Not resumed. Check their results in the store.");
        Ok(())
    })
}

/// Returns whether a job continues after a restore, because it only copies data into the cache.
pub fn only_caches(work: &JobWork) -> bool {
    work.is_load() || *work == JobWork::Replicate
}

pub fn jobs(read: &dyn Read) -> Section {
    Section::collect("Active jobs", |section| {
        for row in meta::job_table(read)?.active {
            let Some(job) = meta::job(read, row.id)? else { continue };
            let kind = match job.spec.work {
                JobWork::Load { .. } | JobWork::LoadZones { .. } => "load",
                JobWork::Free { .. } => "free",
                JobWork::Persist => "persist",
                JobWork::Copy(_) => "copy",
                JobWork::Move(_) => "move",
                JobWork::Replicate => "replicate",
                JobWork::SetAttributes(_) | JobWork::SetAcl(_) => "change attributes",
            };
            let fate = if only_caches(&job.spec.work) { "continues" } else { "canceled" };
            section.add(vec![job.id.to_string(), kind.to_owned(), job.first_path.to_string(), fate.to_owned()]);
        }
        section.explain("See `goosefs job ls`, and retry the canceled ones if they are still needed.");
        Ok(())
    })
}

pub fn sync_points(read: &dyn Read) -> Section {
    Section::collect("Sync points", |section| {
        for point in meta::sync_points(read)? {
            section.add(vec![point.path.to_string(), if point.prefetch { "with prefetch" } else { "" }.to_owned()]);
        }
        Ok(())
    })
}

/// Lists the suspended rules first.
pub fn ttl_rules(read: &dyn Read) -> Section {
    Section::collect("TTL rules", |section| {
        for wants_suspended in [true, false] {
            let mut last = Some(InodeId(0));
            while let Some(after) = last {
                let page = meta::ttl_rules(read, after, PAGE_RECORDS)?;
                last = page.last().map(|(inode, _)| *inode);
                for (inode, rule) in page {
                    if meta::is_ttl_suspended(read, inode)? != wants_suspended {
                        continue;
                    }
                    let Some(status) = meta::by_inode(read, inode)? else { continue };
                    let action = match rule.ttl.action {
                        TtlAction::Free => "free",
                        TtlAction::DeleteOnlyGoosefs => "delete from GooseFS only",
                        TtlAction::Delete => "delete from the store",
                    };
                    let lifetime =
                        jiff::SignedDuration::from_millis(rule.ttl.lifetime_ms.try_into().unwrap_or(i64::MAX));
                    let rule = format!("{action} after {lifetime:#}");
                    section.add(vec![status.spot.path.to_string(), rule, force(wants_suspended)]);
                }
            }
        }
        Ok(())
    })
}

pub fn access_keys(read: &dyn Read) -> Section {
    Section::collect("Access keys", |section| {
        for key in meta::access_keys(read)? {
            let is_suspended = meta::is_access_key_suspended(read, &key.id)?;
            section.add(vec![key.id, key.user, force(is_suspended)]);
        }
        Ok(())
    })
}

pub fn tokens(read: &dyn Read) -> Section {
    Section::collect("Tokens", |section| {
        for token in meta::suspended_tokens(read)? {
            section.add(vec![token.id.to_string(), token.user, force(true)]);
        }
        section.explain("Log in with a certificate or with Kerberos to confirm them.");
        Ok(())
    })
}

pub fn revoked_certificates(read: &dyn Read) -> Section {
    Section::collect("Revoked certificates", |section| {
        meta::revoked_certificates(read)?.into_iter().for_each(|it| section.add(vec![it.serial, it.name]));
        Ok(())
    })
}

pub fn disabled_users(read: &dyn Read) -> Section {
    Section::collect("Disabled users", |section| {
        meta::user_table(read)?.disabled.into_iter().for_each(|user| section.add(vec![user]));
        Ok(())
    })
}

fn force(is_suspended: bool) -> String {
    if is_suspended { "suspended" } else { "in force" }.to_owned()
}

/// Lists the workers that have a drain order first.
pub fn workers(read: &dyn Read) -> Section {
    Section::collect("Workers", |section| {
        let (mut workers, orders) = (meta::workers(read)?, meta::worker_orders(read)?);
        workers.sort_by_key(|worker| (orders.of(worker.id).drain.is_none(), worker.host.clone(), worker.rpc_port));
        for worker in workers {
            let drain = orders.of(worker.id).drain;
            let order = drain.map_or("", |it| if it.hand_over { "draining, with hand-over" } else { "draining" });
            section.add(vec![format!("{}:{}", worker.host, worker.rpc_port), order.to_owned()]);
            if drain.is_some() {
                section.explain("The drain orders are in force. Undo one with `goosefs fsadmin worker activate HOST`.");
            }
        }
        Ok(())
    })
}
