//! The cost of the blocks in a heartbeat, for each way to find out whether a block still belongs to a file.
//!
//! A master asks its bitmap of live containers. The baselines read the container's record through a full metadata
//! cache. They are this project's reading of Tencent's release notes, and no master works that way. The measurement
//! therefore runs in this process, on the master's database, cache and location table, without the network.

use super::{Figure, Setup, cpu, float, median, us_each};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use master::locations::{Locations, Session};
use meta::{Change, Changes, Family, Key, Read, Store, container_key};
use rpc::SystemClock;
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use store::{CacheConfig, Eviction, Published, RocksConfig, RocksStore};
use testkit::TestRng;
use types::{BlockId, ClusterId, ContainerId, LogIndex, WorkerId};

const FILES_PER_CACHE_ENTRY: u64 = 4;
const WORKERS: u64 = 100;
/// A heartbeat adds this many blocks, and removes those of an earlier heartbeat.
const BLOCKS_PER_HEARTBEAT: usize = 200;
/// A worker keeps the blocks of this many heartbeats.
const KEPT_HEARTBEATS: usize = 10;
const BLOCK_BYTES: u64 = 64 << 20;
const ROUNDS: usize = 3;
const TARGET_RATIO: f64 = 6.0;
const SEED: u64 = 7;

pub fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let files = setup.files * FILES_PER_CACHE_ENTRY;
    let database = create_database(&setup.dir.join("metastore"), files)?;
    let entries = usize::try_from(setup.files)?;
    let start = |lookup, eviction| {
        let cache = CacheConfig { entries, bytes: usize::MAX, eviction };
        Subject::start(database.clone(), &cache, lookup, files)
    };
    let mut subjects = [
        start(Lookup::Bitmap, Eviction::LRU)?,
        start(Lookup::Record, Eviction::LRU)?,
        start(Lookup::Record, Eviction::RANDOM)?,
    ];
    for _ in 0..ROUNDS {
        for subject in &mut subjects {
            let cpu = subject.send_heartbeats()?;
            subject.rounds.push(cpu);
        }
    }
    let [bitmap, lru, random] = subjects.map(|mut subject| us_each(median(&mut subject.rounds), WORKERS));
    let workload = format!("{BLOCKS_PER_HEARTBEAT} added and as many removed blocks, among {files} files");
    let costs = format!("{bitmap:.0} µs with the bitmap, {lru:.0} through LRU, {random:.0} through RANDOM");
    let ratio = random / bitmap;
    Ok(vec![
        Figure::new(workload, costs),
        Figure::new("heartbeats per CPU-second, LRU against RANDOM", format!("{:.1}×", random / lru)),
        Figure::new("the same, the bitmap against RANDOM", format!("{ratio:.1}×"))
            .with_target(format!("≥ {TARGET_RATIO}×"), ratio >= TARGET_RATIO),
    ])
}

/// Creates a database with the container records of `files` files. Their ids start at 1.
fn create_database(dir: &Path, files: u64) -> Result<Arc<RocksStore>> {
    const RECORDS_PER_COMMIT: usize = 10_000;
    let cluster = ClusterId(1);
    RocksStore::format(dir, cluster)?;
    let database = RocksStore::open(dir, &RocksConfig::default(), cluster)?;
    for first in (1..=files).step_by(RECORDS_PER_COMMIT) {
        let changes = (first..=files).take(RECORDS_PER_COMMIT).map(|id| Change {
            family: Family::Containers,
            key: Key::new(&container_key(ContainerId(id))),
            value: Some(Bytes::copy_from_slice(&id.to_be_bytes())),
        });
        database.commit(&Changes { applied: LogIndex(first), changes: changes.collect() })?;
    }
    database.flush()?;
    database.wait_for_compaction()?;
    Ok(Arc::new(database))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lookup {
    /// Asks the bitmap about each added block, as a master does.
    Bitmap,
    /// Reads the record of each added and each removed block through the cache.
    Record,
}

struct Worker {
    session: Session,
    /// The blocks that its latest heartbeats added, oldest first.
    held: VecDeque<Vec<BlockId>>,
}

/// The state of a master that uses one kind of lookup, and its simulated workers.
struct Subject {
    state: Published<RocksStore>,
    locations: Locations,
    lookup: Lookup,
    workers: Vec<Worker>,
    files: u64,
    rng: TestRng,
    /// The CPU time of each measured round.
    rounds: Vec<Duration>,
}

impl Subject {
    /// Returns a subject whose workers are full. If it reads records, its cache is full too.
    fn start(database: Arc<RocksStore>, cache: &CacheConfig, lookup: Lookup, files: u64) -> Result<Subject> {
        let state = Published::new(database, cache, Arc::new(SystemClock), SEED)?;
        let locations = Locations::default();
        let sessions = (1..=WORKERS).map(|id| locations.open(WorkerId(id)));
        let workers = sessions.map(|session| Worker { session, held: VecDeque::new() }).collect();
        let rng = TestRng::new(SEED);
        let mut subject = Subject { state, locations, lookup, workers, files, rng, rounds: Vec::new() };
        if lookup == Lookup::Record {
            // Each segment of the cache fills by itself, so the first eviction does not show that all are full.
            let evictions_when_full = u64::try_from(cache.entries.div_ceil(32))?;
            while subject.state.statistics().cache.total().evictions < evictions_when_full {
                for block in subject.draw_blocks()? {
                    subject.look_up(block)?;
                }
            }
        }
        for _ in 0..KEPT_HEARTBEATS {
            subject.send_heartbeats()?;
        }
        Ok(subject)
    }

    /// Handles one heartbeat of every worker, and returns the CPU time without that of choosing the blocks.
    fn send_heartbeats(&mut self) -> Result<Duration> {
        let mut total = Duration::ZERO;
        for number in 0..self.workers.len() {
            let added = self.draw_blocks()?;
            let worker = &mut self.workers[number];
            let session = worker.session;
            worker.held.push_back(added.clone());
            let removed = if worker.held.len() > KEPT_HEARTBEATS { worker.held.pop_front() } else { None };
            let before = cpu::own();
            self.handle(session, &added, &removed.unwrap_or_default())?;
            total += cpu::own() - before;
        }
        Ok(total)
    }

    fn handle(&self, session: Session, added: &[BlockId], removed: &[BlockId]) -> Result<()> {
        for &block in removed {
            if self.lookup == Lookup::Record {
                self.look_up(block)?;
            }
            self.locations.remove(session, block);
        }
        for &block in added {
            self.look_up(block)?;
            self.locations.add(session, block, BLOCK_BYTES);
        }
        Ok(())
    }

    /// Fails unless the block belongs to a file, as all blocks do here.
    fn look_up(&self, block: BlockId) -> Result<()> {
        let container = block.container();
        let has_file = match self.lookup {
            Lookup::Bitmap => self.state.is_live(container),
            Lookup::Record => {
                self.state.read(|view| view.get(Family::Containers, &container_key(container)))?.is_some()
            }
        };
        ensure!(has_file, "{container} has no file");
        Ok(())
    }

    fn draw_blocks(&mut self) -> Result<Vec<BlockId>> {
        let containers = (0..BLOCKS_PER_HEARTBEAT).map(|_| draw_container(&mut self.rng, self.files));
        containers.map(|container| container.block(0).context("0 is a valid index")).collect()
    }
}

/// Draws a file with a probability that is inversely proportional to its rank, as in a Zipf distribution.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the rank is between 1 and `files`")]
fn draw_container(rng: &mut TestRng, files: u64) -> ContainerId {
    // Multiplying by a prime permutes the ranks, so that popular files do not share blocks of the database.
    const PRIME: u64 = 2_654_435_761;
    let fraction = float(rng.next_u64()) / float(u64::MAX);
    let rank = float(files).powf(fraction) as u64;
    ContainerId(rank * PRIME % files + 1)
}
