//! The cluster of the model: one object in a store, a master that rechecks it by its freshness, and a worker's cache.

use crate::channel::{Channel, RECORDS};
use crate::recovery::{Kind, Records};
use client::files::Entry;
use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use testkit::TestRng;
use types::{ContainerId, InodeId, PersistenceState};

/// Files of one or two pages are small.
pub const PAGE_BYTES: u64 = 512 << 10;
const PAGES_MAX: usize = 4;

/// Only the client can construct an entry, so the model changes a recorded one.
pub static ROOT: LazyLock<Entry> = LazyLock::new(|| {
    let log = File::open("../../goosefs/tests/fixtures/0.3.0/mount-records.bin").unwrap();
    let (channel, _supervisor) = Channel::pair().unwrap();
    let mut kept = HashMap::from([(RECORDS.to_owned(), log.into())]);
    Records::open(Arc::new(channel), &mut kept, None, Kind::Mount).unwrap().1
});

/// An index into [`World::versions`].
pub type VersionId = usize;

pub struct Version {
    pub pages: u64,
    pub replaced: Option<Instant>,
    /// The pages that the worker has.
    pub cached: BTreeSet<u64>,
    /// The number of pages in the worker's last report to the master.
    pub reported_pages: u64,
    /// The last time at which no confirmation could have found this version unreadable.
    pub last_plausible: Instant,
}

/// Why the store has received a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    Freshness,
    Confirmation,
    Fetch,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    Replaced,
    StoreDown,
}

pub struct World {
    pub rng: TestRng,
    pub now: Instant,
    /// The store has the last one.
    pub versions: Vec<Version>,
    pub is_store_down: bool,
    pub last_outage: Option<Instant>,
    pub requests: Vec<Purpose>,
    /// `None` stands for `never`.
    pub freshness: Option<Duration>,
    /// The version that the master knows, and when it last checked that.
    pub known: VersionId,
    checked: Instant,
}

impl World {
    pub fn new(rng: TestRng, freshness: Option<Duration>, pages: u64) -> World {
        let now = Instant::now();
        let mut world = World {
            rng,
            now,
            versions: Vec::new(),
            is_store_down: false,
            last_outage: None,
            requests: Vec::new(),
            freshness,
            known: 0,
            checked: now,
        };
        world.write_outside(pages);
        world
    }

    pub fn current(&self) -> VersionId {
        self.versions.len() - 1
    }

    pub fn any_length(&mut self) -> u64 {
        1 + self.rng.below(PAGES_MAX) as u64
    }

    pub fn write_outside(&mut self, pages: u64) {
        if let Some(last) = self.versions.last_mut() {
            last.replaced = Some(self.now);
        }
        let cached = BTreeSet::new();
        self.versions.push(Version { pages, replaced: None, cached, reported_pages: 0, last_plausible: self.now });
    }

    pub fn advance(&mut self, time: Duration) {
        self.now += time;
        self.observe();
    }

    pub fn set_store_down(&mut self, is_down: bool) {
        self.is_store_down = is_down;
        self.observe();
    }

    /// Updates the history that the properties refer to.
    fn observe(&mut self) {
        if self.is_store_down {
            self.last_outage = Some(self.now);
        }
        for version in &mut self.versions {
            if version.replaced.is_none() || version.cached.len() as u64 == version.pages || self.is_store_down {
                version.last_plausible = self.now;
            }
        }
    }

    pub fn evict_any_page(&mut self) {
        let page = self.any_length() - 1;
        for version in &mut self.versions {
            version.cached.remove(&page);
        }
    }

    pub fn heartbeat(&mut self) {
        for version in &mut self.versions {
            version.reported_pages = version.cached.len() as u64;
        }
    }

    /// Serves a lookup by the namespace's freshness. A failing store leaves the last known state.
    pub fn look_up(&mut self) -> Arc<Entry> {
        if self.freshness.is_some_and(|age| self.checked + age <= self.now) {
            self.recheck(Purpose::Freshness).ok();
        }
        self.known_entry()
    }

    pub fn recheck(&mut self, purpose: Purpose) -> Result<Arc<Entry>, Failure> {
        self.request(purpose)?;
        self.known = self.current();
        self.checked = self.now;
        Ok(self.known_entry())
    }

    /// Serves pages from the worker, which fetches the missing ones with one conditional request.
    pub fn read(&mut self, id: VersionId, pages: impl Iterator<Item = u64>) -> Result<(), Failure> {
        let missing: Vec<_> = pages.filter(|page| !self.versions[id].cached.contains(page)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        self.request(Purpose::Fetch)?;
        if id != self.current() {
            // The worker tells the master.
            self.known = self.current();
            return Err(Failure::Replaced);
        }
        self.versions[id].cached.extend(missing);
        Ok(())
    }

    fn request(&mut self, purpose: Purpose) -> Result<(), Failure> {
        self.requests.push(purpose);
        if self.is_store_down { Err(Failure::StoreDown) } else { Ok(()) }
    }

    fn known_entry(&self) -> Arc<Entry> {
        let version = &self.versions[self.known];
        let mut entry = ROOT.clone();
        entry.inode = InodeId(77);
        entry.origin = ContainerId(self.known as u64 + 1).file();
        entry.status.file = entry.origin;
        entry.status.folder = false;
        entry.status.completed = true;
        entry.status.persistence = PersistenceState::Persisted;
        entry.status.length = version.pages * PAGE_BYTES;
        entry.status.cached_percent = u8::try_from(version.reported_pages * 100 / version.pages).unwrap();
        Arc::new(entry)
    }
}

pub fn version_of(entry: &Entry) -> VersionId {
    usize::try_from(entry.status.file.container().0 - 1).unwrap()
}
