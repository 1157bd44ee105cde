//! Counts the bytes that workers cannot evict (`design/sharing.md`).
//!
//! Block reports and writers only name files. Each file's charge is derived from its metadata and replaces the previous
//! one. All files are recounted in rotation, so a missed change or a race corrects itself.

mod admission;
mod ledger;

pub use admission::Quota;
pub use ledger::{Account, Ledger};

use crate::Shared;
use crate::error::Error;
use crate::timers::yield_now;
use crate::yielding::ENTRIES_PER_STEP;
use meta::{Caller, Limits, Pinners, Pins, Read, ResolvedInode, StoreError, SystemDirectory};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{ContainerId, PersistenceState, WriteType};

const RECOUNT_INTERVAL: Duration = Duration::from_secs(1);
/// The number of complete files in one recount, and the number of incomplete ones.
const RECOUNT_FILES: usize = 1_000;
/// A request counts at most this many steps of queued files, and leaves the rest to the background.
const STEPS_MAX: usize = 40;
/// The location table rounds a size up by less than this fraction.
const ROUNDING_DIVISOR: u64 = 512;

/// The records that decide the charges of pinned files. They are read once for many files.
pub struct PinRules {
    pub pins: Pins,
    pinners: Pinners,
    limits: Limits,
}

impl PinRules {
    pub fn read(read: &dyn Read) -> Result<PinRules, StoreError> {
        let pins = meta::pins(read)?;
        if pins.inodes.is_empty() {
            return Ok(PinRules { pins, pinners: Pinners::default(), limits: Limits::default() });
        }
        Ok(PinRules { pins, pinners: meta::pinners(read)?, limits: meta::limits(read)? })
    }

    /// A pin of an earlier release is charged to the file's owner, and the default limit does not apply to it.
    fn pinner(&self, read: &dyn Read, file: &ResolvedInode) -> Result<Caller, StoreError> {
        let pinner = self.pinners.nearest(read, file.inode.id)?.cloned();
        Ok(pinner.unwrap_or_else(|| Caller { user: file.inode.owner.clone(), ..Caller::system() }))
    }
}

impl Account {
    fn new(user: &str, file: &ResolvedInode) -> Account {
        Account { user: user.to_owned(), mount: (!SystemDirectory::contains(&file.path)).then_some(file.mount) }
    }
}

enum Measurement {
    Evictable,
    Open(Account, BTreeMap<u64, u64>),
    Complete(Account, u64),
}

impl Shared {
    /// Keeps the ledger current. Standbys do so too, so that a new leader enforces the limits at once.
    pub async fn count_unevictable_forever(&self) {
        loop {
            self.sleep(RECOUNT_INTERVAL).await;
            self.unevictable.lock().queue_next(RECOUNT_FILES);
            while self.count_step().is_ok_and(|has_more| has_more) {
                yield_now().await;
            }
        }
    }

    /// Recounts the next files of the rotation, and counts the queued ones.
    pub async fn recount_unevictable(&self) -> Result<(), Error> {
        self.unevictable.lock().queue_next(RECOUNT_FILES);
        self.count_queued().await
    }

    async fn count_queued(&self) -> Result<(), Error> {
        for _ in 0..STEPS_MAX {
            if !self.count_step()? {
                break;
            }
            yield_now().await;
        }
        Ok(())
    }

    /// Counts some queued files. Returns whether more may remain.
    fn count_step(&self) -> Result<bool, Error> {
        // A caller must not find the queue empty while another is still counting the last file.
        let _counting = self.unevictable_count.lock();
        // A standby may get the report of a file before it has applied the creation.
        let end = self.counters().map(|counters| counters.next_container).unwrap_or_default();
        let queued: Vec<ContainerId> =
            std::iter::from_fn(|| self.unevictable.lock().take_pending(end)).take(ENTRIES_PER_STEP).collect();
        if queued.is_empty() {
            return Ok(false);
        }
        let rules = self.read_any(PinRules::read)?;
        for container in queued {
            match self.read_any(|read| self.measure(read, &rules, container)) {
                Ok(Measurement::Evictable) => self.unevictable.lock().forget(container),
                Ok(Measurement::Open(account, blocks)) => {
                    self.unevictable.lock().charge_open(container, account, blocks)
                }
                Ok(Measurement::Complete(account, bytes)) => {
                    self.unevictable.lock().charge_complete(container, account, bytes);
                }
                // The metadata audit reports a damaged record. It must not fail the writes of other files.
                Err(error) => tracing::debug!(%container, %error, "cannot count a file's unevictable bytes"),
            }
        }
        Ok(true)
    }

    fn measure(&self, read: &dyn Read, rules: &PinRules, container: ContainerId) -> Result<Measurement, StoreError> {
        let Some(status) = meta::by_container(read, container)? else { return Ok(Measurement::Evictable) };
        let Some(status) = status.placed(read)? else { return Ok(Measurement::Evictable) };
        let inode = &status.spot.inode;
        let Some(file) = inode.file() else { return Ok(Measurement::Evictable) };
        if file.persistence == PersistenceState::Persisted {
            let is_held = self.locations.has(container) && inode.extension().retention.is_none();
            if !is_held || !rules.pins.covers(read, inode.id)? {
                return Ok(Measurement::Evictable);
            }
            let pinner = rules.pinner(read, &status.spot)?;
            return Ok(Measurement::Complete(Account::new(&pinner.user, &status.spot), file.length));
        }
        let is_unevictable = match file.write_type {
            WriteType::MustCache | WriteType::AsyncThrough => {
                file.persistence != PersistenceState::Lost || self.locations.has(container)
            }
            WriteType::TryCache | WriteType::None => !file.complete,
            WriteType::CacheThrough | WriteType::Through => false,
        };
        if !is_unevictable {
            return Ok(Measurement::Evictable);
        }
        let account = Account::new(&inode.owner, &status.spot);
        let replicas = self.locations.of(container).into_iter();
        let blocks: BTreeMap<u64, u64> =
            replicas.map(|(index, _, bytes)| (index, bytes.min(file.block_bytes))).collect();
        if !file.complete {
            return Ok(Measurement::Open(account, blocks));
        }
        // The writer states the length, and may have stored more.
        let held_bytes = blocks.into_values().fold(0, u64::saturating_add);
        Ok(Measurement::Complete(account, file.length.max(held_bytes - held_bytes / ROUNDING_DIVISOR)))
    }
}
