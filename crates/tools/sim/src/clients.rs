//! Simulated clients: their requests, retries and recorded histories.

use crate::Plan;
use crate::calls::{Call, Response, TestDir};
use crate::checker::Failure;
use crate::history::{History, Record};
use crate::model::State;
use crate::outside_writer::{self, OutsideWriter};
use crate::rng::Rng;
use crate::under_store::SimUnderStore;
use std::collections::BTreeSet;
use types::{Entropy, OperationId};

/// The names used in a test directory. There are few, so that the clients' calls conflict.
const NAMES: [&str; 3] = ["a", "b", "c"];
/// The initial objects of a store-backed test directory.
const OBJECTS: [(&str, &[u8]); 5] = [("a", b"1"), ("b", b"22"), ("d/a", b"333"), ("d/b", b"4444"), ("e/c", b"55555")];
/// The top-level names used in a store-backed test directory.
const STORE_BACKED_NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Maximum pause between two calls of a client.
const PAUSE_MAX_US: u64 = 250_000;

struct PendingCall {
    call: Call,
    operation: OperationId,
    /// Index of the call in the history, or `None` for the call that creates the test directory.
    record: Option<usize>,
    was_tried: bool,
    /// The master that the current attempt was sent to, or `None` between attempts.
    target: Option<usize>,
}

pub struct Client {
    pub dir_index: usize,
    /// Number of the current attempt, counted across all calls. Events of earlier attempts are ignored.
    pub attempt: u64,
    master: usize,
    rng: Rng,
    /// A separate random stream for a call's arguments other than its kind and paths.
    options_rng: Rng,
    pending: Option<PendingCall>,
    test_dir: TestDir,
    /// The path and id of a file that the client has created but not completed.
    unfinished: Option<(String, i64)>,
    /// Whether the client only reads. Such a client starts each call at a random master.
    pub is_read_only: bool,
    /// Whether this is a native client, which does its own leader discovery and retries.
    pub is_native: bool,
}

impl Client {
    pub fn is_busy(&self) -> bool {
        self.pending.is_some()
    }

    pub fn is_waiting_for(&self, master: usize) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.target == Some(master))
    }

    /// Returns the pending call if this is a native client.
    pub fn native_call(&self) -> Option<Call> {
        self.pending.as_ref().filter(|_| self.is_native).map(|pending| pending.call.clone())
    }

    /// Returns the request of `attempt`, or `None` if that attempt was abandoned.
    pub fn request_of(&self, attempt: u64) -> Option<(TestDir, Call, OperationId)> {
        let pending = self.pending.as_ref().filter(|pending| self.attempt == attempt && pending.target.is_some())?;
        Some((self.test_dir.clone(), pending.call.clone(), pending.operation))
    }

    /// Starts the next attempt, and returns its number and the master to send it to.
    pub fn start_attempt(&mut self, masters: usize) -> (u64, usize) {
        self.attempt += 1;
        let is_first = self.pending.as_ref().is_some_and(|pending| !pending.was_tried);
        // The client sometimes switches to a random master, as a newly started client would.
        let picks_random = self.rng.one_in(6) || (self.is_read_only && is_first);
        self.master = if picks_random { self.rng.index(masters) } else { self.master % masters };
        if let Some(pending) = &mut self.pending {
            pending.was_tried = true;
            pending.target = Some(self.master);
        }
        (self.attempt, self.master)
    }

    /// Ends the current attempt without an outcome. Returns the attempt number that identifies the backoff before the
    /// retry.
    pub fn abandon_attempt(&mut self) -> u64 {
        self.attempt += 1;
        self.master += 1;
        if let Some(pending) = &mut self.pending {
            pending.target = None;
        }
        self.attempt
    }

    /// Abandons the pending call. It stays in the history without an outcome.
    pub fn abandon_call(&mut self) {
        self.attempt += 1;
        self.pending = None;
    }

    /// Returns whether the client is waiting to retry a call.
    pub fn is_backing_off(&self) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.target.is_none())
    }
}

struct DirState {
    test_dir: TestDir,
    is_ready: bool,
    history: History,
    /// Whether the final reads have started. `to_read` holds the directories still to list, and `listed` the paths
    /// found so far.
    is_reading: bool,
    to_read: Vec<String>,
    listed: BTreeSet<String>,
    /// If set, this writer chooses and checks the calls. Its writes are not in the history, so the history is not
    /// checked.
    outside_writer: Option<OutsideWriter>,
}

/// All metadata clients and their test directories.
pub struct MetadataWorkload {
    pub clients: Vec<Client>,
    dirs: Vec<DirState>,
}

impl MetadataWorkload {
    pub fn new(plan: &Plan, under_store: &SimUnderStore) -> MetadataWorkload {
        let dir = |index: usize| {
            let is_store_backed = index % 2 == 1;
            let name = if is_store_backed { format!("s{index}") } else { format!("r{index}") };
            let mut initial = State::default();
            if is_store_backed {
                OBJECTS.iter().for_each(|(key, content)| under_store.put(&format!("{name}/{key}"), *content));
                let length = |content: &[u8]| i64::try_from(content.len()).expect("the length fits");
                let files: Vec<(String, i64)> =
                    OBJECTS.iter().map(|(key, content)| ((*key).to_owned(), length(content))).collect();
                initial = State::with_files(&files);
            }
            DirState {
                test_dir: TestDir { name, is_store_backed },
                is_ready: is_store_backed,
                history: History { initial, records: Vec::new() },
                is_reading: false,
                to_read: vec![String::new()],
                listed: BTreeSet::new(),
                outside_writer: None,
            }
        };
        let mut dirs: Vec<DirState> = (0..plan.rooms - usize::from(plan.outside_writer)).map(dir).collect();
        if plan.outside_writer {
            let name = TestDir { name: outside_writer::DIRECTORY.to_owned(), is_store_backed: true };
            dirs.push(DirState {
                test_dir: name,
                is_ready: true,
                outside_writer: Some(OutsideWriter::new(under_store.clone())),
                ..dir(0)
            });
        }
        let writers = plan.rooms * plan.clients_per_room;
        let client = |index: usize| {
            let dir = index % plan.rooms;
            Client {
                dir_index: dir,
                attempt: 0,
                master: index,
                rng: Rng::new(plan.seed, &format!("client {index}")),
                options_rng: Rng::new(plan.seed, &format!("details of {index}")),
                pending: None,
                test_dir: dirs[dir].test_dir.clone(),
                unfinished: None,
                is_read_only: index >= writers,
                is_native: plan.own_clients
                    && plan.clients_per_room > 1
                    && index < writers
                    && index + plan.rooms >= writers,
            }
        };
        let clients = (0..writers + plan.rooms).map(client).collect();
        MetadataWorkload { clients, dirs }
    }

    /// Returns the test directory of a client.
    pub fn test_dir(&self, client: usize) -> &TestDir {
        &self.dirs[self.clients[client].dir_index].test_dir
    }

    pub fn dirs_are_ready(&self) -> bool {
        self.dirs.iter().all(|dir| dir.is_ready)
    }

    /// Returns the number of calls that have an outcome.
    pub fn calls(&self) -> usize {
        let records = self.dirs.iter().flat_map(|dir| &dir.history.records);
        records.filter(|record| record.returned.is_some()).count()
    }

    /// Starts the next call of the client at `index`. Returns `false` if the client has nothing to do.
    pub fn start_call(&mut self, index: usize, now_us: u64, reading: bool) -> bool {
        let is_first = index < self.dirs.len();
        let client = &mut self.clients[index];
        let dir = &mut self.dirs[client.dir_index];
        // Only the first client of each directory does the final reads. Another client could abandon a call, and its
        // path would then never be read.
        if client.pending.is_some() || (reading && !is_first) {
            return false;
        }
        let operation = OperationId(client.rng.next_u128());
        if !dir.is_ready {
            if is_first {
                let call = Call::MakeDirectory { path: String::new() };
                client.pending = Some(PendingCall { call, operation, record: None, was_tried: false, target: None });
            }
            return is_first;
        }
        let call = match reading {
            true => match dir.to_read.pop() {
                Some(path) => Call::List { path },
                None => return false,
            },
            false => match dir.outside_writer.as_mut().filter(|_| !client.is_read_only) {
                Some(outside_writer) => outside_writer.next_call(&client.rng),
                None => client.random_call(dir.test_dir.is_store_backed),
            },
        };
        let record = Record { client: index, call: call.clone(), invoked_us: now_us, returned: None };
        dir.history.records.push(record);
        let record = Some(dir.history.records.len() - 1);
        client.pending = Some(PendingCall { call, operation, record, was_tried: false, target: None });
        true
    }

    /// Records the outcome of a client's call. Returns the pause before its next call, in microseconds.
    pub fn finish_call(&mut self, index: usize, now_us: u64, response: Response) -> u64 {
        let client = &mut self.clients[index];
        let dir = &mut self.dirs[client.dir_index];
        let pending = client.pending.take().expect("a response belongs to a pending call");
        if let (Call::Create { path }, Response::Created(id), false) = (&pending.call, &response, client.is_native) {
            client.unfinished = Some((path.clone(), *id));
        }
        if let (Call::List { path }, Response::Entries(entries), true) = (&pending.call, &response, dir.is_reading) {
            let child_path = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}/{name}") };
            dir.to_read.extend(entries.iter().filter(|entry| entry.directory).map(|entry| child_path(&entry.name)));
            dir.listed.extend(entries.iter().map(|entry| child_path(&entry.name)));
        }
        if let Some(outside_writer) = &mut dir.outside_writer {
            outside_writer.on_return(&pending.call, &response);
        }
        match pending.record {
            None => dir.is_ready = true,
            Some(record) => dir.history.records[record].returned = Some((now_us, response)),
        }
        client.rng.below(if client.is_read_only { PAUSE_MAX_US / 2 } else { PAUSE_MAX_US })
    }

    /// Starts the final reads, and returns the client that performs them in each test directory.
    pub fn start_final_reads(&mut self) -> Vec<usize> {
        self.dirs.iter_mut().for_each(|dir| dir.is_reading = true);
        (0..self.dirs.len()).collect()
    }

    pub fn has_read_all(&self) -> bool {
        self.dirs.iter().all(|dir| dir.to_read.is_empty()) && self.clients.iter().all(|client| !client.is_busy())
    }

    /// Describes the calls that are still pending.
    pub fn pending_calls(&self) -> Vec<String> {
        let busy = self.clients.iter().enumerate().filter_map(|(index, client)| {
            let pending = client.pending.as_ref()?;
            Some(format!("client {index} waits for {:?}", pending.call))
        });
        busy.collect()
    }

    /// Drops all reads so far from the histories. With unbounded clock drift, a deposed leader may have served them.
    pub fn forget_reads(&mut self) {
        assert!(self.clients.iter().all(|client| !client.is_busy()), "an idle client has no call in flight");
        for dir in &mut self.dirs {
            dir.history.records.retain(|record| record.call.is_mutation());
        }
    }

    pub fn histories(&self) -> impl Iterator<Item = (&TestDir, &History)> {
        self.dirs.iter().filter(|dir| dir.outside_writer.is_none()).map(|dir| (&dir.test_dir, &dir.history))
    }

    /// Checks the outside writer's invariants, and returns the number of renames that they cover.
    pub fn check_outside_writer(&self) -> Result<usize, Failure> {
        self.dirs.iter().filter_map(|dir| Some(dir.outside_writer.as_ref()?.check(&dir.listed))).sum()
    }

    /// Returns whether a call requested the removal of an object version. The call must have started by `removed_us`,
    /// and must not have returned before the version was created at `created_us`.
    pub fn requested_removal(&self, key: &str, removed_us: u64, created_us: u64) -> bool {
        let covers = |path: &str, relative: &str| relative == path || relative.starts_with(&format!("{path}/"));
        self.dirs.iter().any(|dir| {
            let Some(relative) = key.strip_prefix(&format!("{}/", dir.test_dir.name)) else { return false };
            dir.history.records.iter().any(|record| {
                let affects_key = match &record.call {
                    Call::Remove { path, .. } => covers(path, relative),
                    Call::Rename { from, to } => covers(from, relative) || covers(to, relative),
                    Call::Create { .. }
                    | Call::Complete { .. }
                    | Call::MakeDirectory { .. }
                    | Call::SetOwner { .. }
                    | Call::Status { .. }
                    | Call::List { .. } => false,
                };
                let returned_earlier = record.returned.as_ref().is_some_and(|(at_us, _)| *at_us < created_us);
                affects_key && record.invoked_us <= removed_us && !returned_earlier
            })
        })
    }

    /// Returns whether the final listing of its test directory contained `key`.
    pub fn was_listed(&self, key: &str) -> bool {
        self.dirs.iter().any(|dir| {
            key.strip_prefix(&format!("{}/", dir.test_dir.name)).is_some_and(|relative| dir.listed.contains(relative))
        })
    }
}

impl Client {
    /// Returns a random call.
    fn random_call(&mut self, is_store_backed: bool) -> Call {
        if let Some((path, file)) = self.unfinished.take()
            && !self.rng.one_in(4)
        {
            let length = i64::try_from(self.rng.below(1 << 40)).expect("the value fits");
            return Call::Complete { path, file, length };
        }
        let path = self.random_path(is_store_backed);
        let kind = if self.is_read_only { self.rng.between(13, 20) } else { self.rng.below(20) };
        match kind {
            0..=4 => Call::Create { path },
            5 | 6 => Call::MakeDirectory { path },
            7..=9 => Call::Remove { path, unchecked: self.options_rng.one_in(2) },
            10..=12 => {
                let to = self.random_path(is_store_backed);
                if to == path { Call::Status { path } } else { Call::Rename { from: path, to } }
            }
            // A recursive change of owner does not reach objects that exist only in the under store.
            13..=17 if !self.is_read_only && self.options_rng.one_in(3) => Call::SetOwner {
                path,
                owner: 1 + self.options_rng.below(u64::from(u32::MAX)),
                recursive: !is_store_backed && self.options_rng.one_in(2),
            },
            13..=17 => Call::Status { path },
            // A native client's listing is a stream, which the simulated transport does not support.
            _ if self.is_native => Call::Status { path },
            _ if self.rng.one_in(2) => Call::List { path: String::new() },
            _ => Call::List { path },
        }
    }

    fn random_path(&self, is_store_backed: bool) -> String {
        let names: &[&str] = if is_store_backed { &STORE_BACKED_NAMES } else { &NAMES };
        let first = self.rng.pick(names);
        if self.rng.per_mille(450) { format!("{first}/{}", self.rng.pick(&NAMES)) } else { (*first).to_owned() }
    }
}
