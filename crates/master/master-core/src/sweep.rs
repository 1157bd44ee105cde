//! Removes abandoned drafts, retired generations and staged files from the system directories, a page at a time.

use super::{Core, Now, Origin};
use master_shared::STREAM_LIVE;
use master_shared::staging::{is_expired, owns_upload};
use meta::{Caller, Inode, NativeOp, Op, Remove, SystemDirectory};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{Monotonic, Name, UnixMs};

/// Number of entries of each directory that one round examines.
const PAGE_ENTRIES: usize = 2_000;
/// Number of generations that one log entry frees.
const DISCARD_BATCH: usize = 100;
/// How long a replaced generation is kept if it has no readers.
const RETIRED_GRACE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Sweep {
    /// The time of the first round of this leadership. Lease renewals before it went to another master.
    started: Option<Monotonic>,
    cursors: BTreeMap<SystemDirectory, Name>,
}

impl Core {
    pub(super) fn sweep_system_directories(&mut self, now: Now) {
        let started = *self.housekeeping.sweep.started.get_or_insert(now.mono);
        if now.mono - started >= STREAM_LIVE {
            let opened_by = self.age_before(now, STREAM_LIVE);
            let drafts = self.next_page(SystemDirectory::Drafts);
            self.discard(now, &drafts, |inode| inode.file().is_some_and(|file| file.opened < opened_by));
        }
        let retired_by = self.age_before(now, RETIRED_GRACE);
        let shared = self.shared.clone();
        let retired = self.next_page(SystemDirectory::Retired);
        self.renew_held_chains(now, &retired);
        self.discard(now, &retired, |inode| {
            let is_held = shared.sessions.lock().may_hold(inode.container);
            let ends_chain = inode.extension().extended_in.is_none();
            inode.extension().retired.as_ref().is_some_and(|retired| retired.since < retired_by)
                && !is_held
                && !(ends_chain && shared.streams.lock().is_live(inode.origin(), now.mono))
        });
        let Some(time) = self.staging_time(now) else { return };
        for (name, inode) in self.next_page(SystemDirectory::Staging) {
            if is_expired(&inode, time, self.shared.config.staging_lifetime) && !owns_upload(&inode) {
                let path = SystemDirectory::Staging.path().child(&name);
                self.queue_internal(
                    now,
                    Origin::Housekeeping,
                    Op::Remove(Remove { path, recursive: true, goosefs_only: false }),
                );
            }
        }
    }

    /// Returns the time by which staged files expire. It leaves out clock jumps, also those since the last entry.
    fn staging_time(&self, now: Now) -> Option<UnixMs> {
        let counters = self.namespace.counters();
        let lifetime_ms = u64::try_from(self.shared.config.staging_lifetime.as_millis()).ok()?;
        let journaled = meta::deletion_time(&self.shared.state.latest(), counters, lifetime_ms).ok()?;
        let idle_ms = self.stamper.age(now).0.saturating_sub(counters.age.0);
        Some(UnixMs(journaled.0.saturating_add_unsigned(idle_ms)).min(now.unix))
    }

    /// Renews the origin of each open generation that an append has extended. This keeps the last generation of its
    /// chain, which has its blocks.
    fn renew_held_chains(&self, now: Now, page: &[(Name, Inode)]) {
        for (_, inode) in page.iter().filter(|(_, inode)| inode.extension().extended_in.is_some()) {
            let is_held = self.shared.sessions.lock().may_hold(inode.container);
            if is_held {
                self.shared.streams.lock().record_report(inode.origin(), now.mono);
            }
        }
    }

    /// Frees the old generations of a page that no writer or reader has renewed.
    fn discard(&mut self, now: Now, page: &[(Name, Inode)], is_old: impl Fn(&Inode) -> bool) {
        let old = page.iter().filter(|(_, inode)| is_old(inode)).map(|(_, inode)| inode.container);
        let unused: Vec<_> =
            old.filter(|container| !self.shared.streams.lock().is_live(*container, now.mono)).collect();
        for containers in unused.chunks(DISCARD_BATCH) {
            self.queue_internal(now, Origin::Housekeeping, Op::Native(NativeOp::Discard(containers.to_vec())));
        }
    }

    fn next_page(&mut self, directory: SystemDirectory) -> Vec<(Name, Inode)> {
        let (state, cursors) = (self.shared.state.latest(), &mut self.housekeeping.sweep.cursors);
        let after = cursors.remove(&directory);
        let Ok(Ok(status)) = meta::status(&state, &Caller::system(), &directory.path()) else { return Vec::new() };
        let inode = status.spot.inode;
        if !inode.extension().hidden || inode.directory().is_none_or(|directory| directory.children == 0) {
            return Vec::new();
        }
        let page = meta::children(&state, inode.id, after.as_ref(), PAGE_ENTRIES).unwrap_or_default();
        cursors.extend(page.get(PAGE_ENTRIES - 1).map(|(last, _)| (directory, last.clone())));
        page
    }
}
