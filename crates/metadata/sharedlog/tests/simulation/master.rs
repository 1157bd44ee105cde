//! One master process. It runs the same takeover as a real master, with a list of entries as its state machine.

use crate::store::pause;
use crate::world::Shared;
use bytes::Bytes;
use journal::{Boot, EntryKind, LogEntry, LogReader, Node, NodeConfig, Recovered};
use sharedlog::{Batch, Checkpoint, Error, Fence, LEASE, Log, Objects, Reader, Successor, Writer};
use std::convert::Infallible;
use std::sync::Arc;
use types::{ClusterId, LogIndex, Monotonic, Term};

/// The entries from index 1 on.
pub type Entries = Vec<(Term, Bytes)>;

const APPEND_ATTEMPTS: usize = 3;

struct Master {
    id: usize,
    world: Shared,
    log: Log,
    node: Node,
    state: Entries,
}

struct NoReader;

impl LogReader for NoReader {
    fn read(&self, from: LogIndex, _to: LogIndex, _max_bytes: usize) -> Result<Vec<LogEntry>, journal::Error> {
        panic!("the node read {from} from the log");
    }
}

/// Runs until the process would restart.
pub async fn run(id: usize, world: Shared, store: Arc<dyn Objects>) -> Error {
    let Err(error) = serve(id, world, store).await;
    error
}

async fn serve(id: usize, world: Shared, store: Arc<dyn Objects>) -> Result<Infallible, Error> {
    world.lock().starts[id] += 1;
    let log = Log::open(store).await?;
    log.check_unsealed()?;
    let disk = world.lock().disks[id].clone();
    let (state, mut reader) = seek(&world, &log, disk).await?;
    let last = reader.last();
    let boot = Boot { applied: last.index, now: world.lock().clock(id), seed: 0 };
    let recovered = Recovered::after(ClusterId(1), last.index, last.term);
    let node = Node::new(NodeConfig::shared(LEASE), recovered, Arc::new(NoReader), boot).expect("a valid node");
    let mut master = Master { id, world, log, node, state };

    while !master.is_elected() {
        let run = reader.read().await?;
        master.log.check_unsealed()?;
        master.apply(&run).await;
    }
    let writer = sharedlog::take_over(&mut master, reader).await?;
    master.node.lead();
    master.lead(&writer).await
}

/// Returns the entries up to the seal.
pub async fn migrate(name: &str, world: &Shared, store: Arc<dyn Objects>) -> Result<Entries, Error> {
    let log = Log::open(store).await?;
    let fence = log.seal(name).await?;
    let (mut state, mut reader) = seek(world, &log, Vec::new()).await?;
    loop {
        let run = reader.read_to(fence).await?;
        if run.is_empty() {
            return Ok(state);
        }
        for entry in entries(&run) {
            state.push((entry.term, entry.payload));
            world.lock().applied(&state);
        }
    }
}

async fn seek(world: &Shared, log: &Log, mut state: Entries) -> Result<(Entries, Reader), Error> {
    loop {
        match Reader::seek(log.clone(), LogIndex(state.len() as u64)).await {
            Err(Error::Truncated { .. }) => {
                let checkpoint = log.manifest().checkpoint.expect("a truncated log has a checkpoint");
                let mut world = world.lock();
                world.downloads += 1;
                state.clone_from(&world.checkpoints[&checkpoint.name]);
            }
            reader => return Ok((state, reader?)),
        }
    }
}

fn entries(run: &[Batch]) -> Vec<LogEntry> {
    let entries = run.iter().flat_map(|batch| batch.entries().map(|(index, payload)| (index, batch.term, payload)));
    entries.map(|(index, term, it)| LogEntry { index, term, kind: EntryKind::Normal, payload: it.clone() }).collect()
}

impl Successor for Master {
    fn now(&self) -> Monotonic {
        self.world.lock().clock(self.id)
    }

    async fn sleep_until(&mut self, deadline: Monotonic) {
        while self.now() < deadline {
            pause().await;
        }
    }

    async fn fence(&mut self) -> Result<Fence, Error> {
        let name = format!("{} {}", self.id, self.below(usize::MAX));
        self.log.fence(&name).await
    }

    async fn read_to(&mut self, reader: &mut Reader, fence: Fence) -> Result<Vec<Batch>, Error> {
        reader.read_to(fence).await
    }

    async fn apply(&mut self, run: &[Batch]) {
        self.node.follow(&entries(run));
        self.drive(None).await.expect("a standby does not write");
    }
}

impl Master {
    fn below(&self, bound: usize) -> usize {
        self.world.lock().rng.below(bound)
    }

    fn is_elected(&self) -> bool {
        std::mem::take(&mut self.world.lock().elected[self.id])
    }

    async fn lead(&mut self, writer: &Writer) -> Result<Infallible, Error> {
        assert_eq!(self.node.term(), writer.term());
        loop {
            self.drive(Some(writer)).await?;
            let takes_checkpoints = self.world.lock().takes_checkpoints;
            match self.below(10) {
                0 | 1 => {
                    let since = self.now();
                    writer.confirm().await?;
                    self.node.confirm(since);
                }
                // The ticket of a read is the index that it must see.
                2 | 3 => self.node.read_index(self.world.lock().acknowledged).expect("the node leads"),
                4 if takes_checkpoints => self.checkpoint(writer).await?,
                _ => {
                    for _ in 0..=self.below(3) {
                        let payload = Bytes::from(format!("{} {}", self.id, self.below(usize::MAX)));
                        self.node.propose(0, &payload).expect("the node leads");
                    }
                }
            }
        }
    }

    async fn checkpoint(&self, writer: &Writer) -> Result<(), Error> {
        // A metastore may be copied in the middle of a batch.
        let length = self.state.len() - self.below(2);
        let checkpoint = Checkpoint::new(LogIndex(length as u64), writer.term(), self.below(usize::MAX) as u64);
        self.world.lock().checkpoints.insert(checkpoint.name.clone(), self.state[..length].to_vec());
        writer.publish(&checkpoint).await?;
        writer.truncate().await
    }

    /// Carries out the node's work until it has none left.
    async fn drive(&mut self, writer: Option<&Writer>) -> Result<(), Error> {
        loop {
            self.node.tick(self.now());
            let output = self.node.drain().expect("the node works");
            self.record(&output);
            match output.append {
                Some(batch) => {
                    let payloads: Vec<Bytes> = batch.entries.into_iter().map(|entry| entry.payload).collect();
                    if let Some(writer) = writer.filter(|_| !payloads.is_empty()) {
                        append(writer, &payloads).await?;
                    }
                    self.node.persisted(batch.seq);
                }
                None if output.more => {}
                None => return Ok(()),
            }
        }
    }

    /// Applies the committed entries, and reports them, the reads and the lease to the checks.
    fn record(&mut self, output: &journal::Output) {
        let mut world = self.world.lock();
        for entry in &output.committed {
            self.state.push((entry.term, entry.payload.clone()));
            assert_eq!(entry.index.0, self.state.len() as u64);
            world.applied(&self.state);
            self.node.advance_applied(entry.index);
            if entry.ticket.is_some() {
                world.acknowledged = world.acknowledged.max(entry.index.0);
            }
            if world.rng.one_in(10) {
                world.disks[self.id].clone_from(&self.state);
            }
        }
        for (must_see, index) in &output.reads {
            assert!(index.0 >= *must_see, "seed {}: master {} served a stale read", world.seed, self.id);
            world.reads += 1;
        }
        world.leases[self.id] = self.node.lease_until().map(|end| (self.state.len() as u64, end));
    }
}

async fn append(writer: &Writer, payloads: &[Bytes]) -> Result<(), Error> {
    for _ in 1..APPEND_ATTEMPTS {
        match writer.append(payloads).await {
            Err(error) if error.is_outage() => {}
            outcome => return outcome,
        }
    }
    writer.append(payloads).await
}
