//! A lake that GooseFS shares with another program, on a store whose listings may lag.
//!
//! One client writes, copies, moves and deletes through a master, while a second one lists and looks up at random.
//! Between their calls, the other program changes the bucket, time passes, and the master is killed or restored from a
//! backup. Four invariants are checked:
//!
//! - The newest version of an object is never lost unless an operation named it.
//! - No response is older than the freshness policy allows, or than the client's own changes.
//! - No id from before a restore leads to a file, and no file id ever stands for two contents.
//! - A private file stays private, however often the other program deletes and writes it.

mod client;
mod ledger;
mod server;

use crate::checker::{Failure, Kind};
use crate::rng::Rng;
use client::{CallError, Client, ReportedFile};
use ledger::{Change, Ledger};
use master::harness::Backup;
use server::Server;
use std::collections::BTreeMap;
use std::time::Duration;
use types::FreshnessPolicy;

/// The directories of the lake. They sort differently as names and as object keys.
const DIRECTORIES: [&str; 3] = ["a", "a.b", "b"];
const FILES: [&str; 3] = ["a-1", "a0", "f"];
/// A file outside those directories, which the client writes once, before any backup.
const PRIVATE_KEY: &str = "private/d/f";
const PRIVATE_MODE: u16 = 0o600;
const POLICIES: [FreshnessPolicy; 4] =
    [FreshnessPolicy::Unset, FreshnessPolicy::Strict, FreshnessPolicy::WithinMs(5_000), FreshnessPolicy::Never];
const PAUSES_MS: [u64; 4] = [100, 1_500, 4_700, 58_000];

/// Counts of one run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    /// Copies, renames and deletes that succeeded.
    pub changes: usize,
    pub reads: usize,
    pub restores: usize,
}

/// Runs `steps` random steps. The seed also selects the freshness policy, and whether listings lag and metadata
/// expires.
pub fn run(seed: u64, steps: usize) -> Result<Counts, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("a single-threaded runtime starts");
    let _entered = runtime.enter();
    let rng = Rng::new(seed, "lake");
    let (policy, lag_us) = (*rng.pick(&POLICIES), if rng.one_in(3) { 0 } else { 1_000_000 });
    let server = Server::start(seed, policy, lag_us, rng.one_in(4))?;
    let ledger = Ledger::new(server.under_store.clone(), lag_us);
    let (counts, backup, seen_inodes, trace) = Default::default();
    let mut lake = Lake { rng, server, ledger, policy, counts, backup, seen_inodes, trace };
    lake.change(Change::Write(PRIVATE_KEY.to_owned()))?;
    for _ in 0..steps {
        if let Err(Failure { kind, what: message }) = lake.step() {
            let recent = lake.trace[lake.trace.len().saturating_sub(40)..].join("\n");
            return Err(Failure::new(
                kind,
                format!("{message}\nfreshness {policy}, lag {lag_us} us, last steps:\n{recent}"),
            ));
        }
    }
    Ok(lake.counts)
}

struct Lake {
    rng: Rng,
    server: Server,
    ledger: Ledger,
    policy: FreshnessPolicy,
    counts: Counts,
    backup: Option<Backup>,
    /// The inode numbers that the client has seen, each with the number of restores at that time.
    seen_inodes: BTreeMap<u64, usize>,
    trace: Vec<String>,
}

impl Lake {
    fn step(&mut self) -> Result<(), Failure> {
        let (file, other) = (self.random_file(), self.random_file());
        match self.rng.below(42) {
            0..=6 => self.change_outside(&file, true),
            7..=9 => self.change_outside(&file, false),
            10..=15 => return self.change(Change::Write(file)),
            16 | 17 => return self.change(Change::Copy { from: file, to: other, removes: self.rng.one_in(2) }),
            18 | 19 => return self.change(Change::Rename { from: file, to: other, replaces: self.rng.one_in(2) }),
            20..=22 => {
                return self.change(Change::Rename {
                    from: self.random_directory(),
                    to: self.random_directory(),
                    replaces: false,
                });
            }
            23 | 24 => {
                return self.change(Change::Remove(if self.rng.one_in(2) { file } else { self.random_directory() }));
            }
            25..=28 => return self.look_up(&file),
            29..=32 => return self.list(),
            33..=35 => {
                let pause_ms = *self.rng.pick(&PAUSES_MS);
                self.log(format_args!("pause {pause_ms} ms"));
                return self.server.pause(Duration::from_millis(pause_ms));
            }
            36 => self.backup = Some(self.server.backup()?),
            37 => return self.restart(),
            38 | 39 => return self.replace_private(),
            _ => return self.use_stale_inode(),
        }
        Ok(())
    }

    fn random_directory(&self) -> String {
        let names: Vec<&str> = (0..=self.rng.below(2)).map(|_| *self.rng.pick(&DIRECTORIES)).collect();
        names.join("/")
    }

    fn random_file(&self) -> String {
        format!("{}/{}", self.random_directory(), self.rng.pick(&FILES))
    }

    fn log(&mut self, message: std::fmt::Arguments<'_>) {
        self.trace.push(format!("{:>9} ms: {message}", self.server.now_us() / 1000));
    }

    /// Runs a call concurrently with a random read by the second client.
    fn call<T>(&mut self, call: impl AsyncFnOnce(Client) -> T) -> Result<T, Failure> {
        let (client, reader, key) = (self.server.client(), self.server.client(), self.random_directory());
        let kind = self.rng.below(4);
        let read = async move {
            match kind {
                0 => drop(reader.list_keys("", 3).await),
                1 => drop(reader.list_names(&key, 2).await),
                2 => drop(reader.look_up(&key, true).await),
                _ => {}
            }
        };
        self.server.drive(async move { futures::join!(call(client), read).0 })
    }

    fn change_outside(&mut self, key: &str, writes: bool) {
        self.log(format_args!("another program {} {key}", if writes { "writes" } else { "deletes" }));
        self.ledger.change_outside(key, writes, self.server.now_us());
    }

    /// Deletes or writes the private object from outside, and makes the master notice.
    fn replace_private(&mut self) -> Result<(), Failure> {
        let writes = self.rng.one_in(2);
        self.change_outside(PRIVATE_KEY, writes);
        match self.call(async |client| client.look_up(PRIVATE_KEY, true).await)? {
            Ok(file) if file.mode != i32::from(PRIVATE_MODE) => {
                Err(Failure::new(Kind::Answer, format!("{PRIVATE_KEY} has returned with mode {:o}", file.mode)))
            }
            Ok(_) | Err(CallError::NotFound) => Ok(()),
            Err(error) => Err(unexpected(error)),
        }
    }

    fn change(&mut self, change: Change) -> Result<(), Failure> {
        let (began_us, content, contents) =
            (self.server.now_us(), self.ledger.new_content(), self.ledger.contents.clone());
        let call = async |client: Client| match &change {
            Change::Write(key) => client.write(key, content.clone()).await,
            Change::Copy { from, to, removes } => {
                // Copies as the S3 gateway does. A cache would supply the content of whichever version the master
                // names.
                let source = client.look_up(from, true).await?;
                client.write(to, contents[&source.version].clone()).await?;
                if *removes && from != to { client.remove(from).await } else { Ok(()) }
            }
            Change::Rename { from, to, replaces } => client.rename(from, to, *replaces).await,
            Change::Remove(key) => client.remove(key).await,
        };
        let outcome = self.call(call)?;
        self.log(format_args!("{change:?}: {outcome:?}"));
        self.counts.changes += usize::from(outcome.is_ok() && !matches!(change, Change::Write(_)));
        self.ledger.check_change(&change, &content, &outcome, began_us, self.server.now_us())
    }

    fn look_up(&mut self, key: &str) -> Result<(), Failure> {
        let since_us = self.oldest_allowed_us(false);
        let found = match self.call(async |client| client.look_up(key, false).await)? {
            Err(CallError::NotFound) => None,
            found => Some(found.map_err(unexpected)?),
        };
        self.log(format_args!("look up {key}: {found:?}"));
        self.check_read(key, found.as_ref(), since_us)
    }

    fn list(&mut self) -> Result<(), Failure> {
        let (directory, limit, is_by_key) = (self.random_directory(), 1 + self.rng.index(4), self.rng.one_in(2));
        let prefix = match self.rng.below(3) {
            _ if !is_by_key => format!("{directory}/"),
            0 => String::new(),
            1 => format!("{directory}/"),
            _ => directory.clone(),
        };
        let since_us = self.oldest_allowed_us(is_by_key);
        let call = async |client: Client| match is_by_key {
            true => client.list_keys(&prefix, limit).await,
            false => client.list_names(&directory, limit).await,
        };
        let listed = match self.call(call)? {
            Err(CallError::NotFound) => BTreeMap::new(),
            listed => listed.map_err(unexpected)?,
        };
        self.log(format_args!("list {prefix:?} by {limit}, by key {is_by_key}: {:?}", listed.keys()));
        let is_included =
            |key: &&String| key.strip_prefix(&prefix).is_some_and(|rest| is_by_key || !rest.contains('/'));
        let keys: Vec<String> = self.ledger.keys().filter(is_included).chain(listed.keys()).cloned().collect();
        keys.iter().try_for_each(|key| self.check_read(key, listed.get(key), since_us))
    }

    fn oldest_allowed_us(&self, is_key_listing: bool) -> u64 {
        let age = self.policy.max_age().map(|age| if is_key_listing { Duration::ZERO } else { age });
        self.server.now_us().saturating_sub(age.and_then(|age| age.as_micros().try_into().ok()).unwrap_or(u64::MAX))
    }

    fn check_read(&mut self, key: &str, entry: Option<&ReportedFile>, since_us: u64) -> Result<(), Failure> {
        self.counts.reads += 1;
        let restores = self.counts.restores;
        if entry.is_some_and(|entry| *self.seen_inodes.entry(entry.inode).or_insert(restores) != restores) {
            return Err(Failure::new(Kind::Answer, format!("{key} has an inode number from before a restore")));
        }
        self.ledger.check_read(key, entry, since_us)
    }

    fn restart(&mut self) -> Result<(), Failure> {
        let backup = self.backup.clone().filter(|_| self.rng.one_in(2));
        self.log(format_args!("the master is {}", if backup.is_some() { "restored" } else { "killed" }));
        if backup.is_some() {
            self.counts.restores += 1;
            self.ledger.record_restore();
        }
        self.server.restart(backup.as_ref())
    }

    /// Resolves an inode from before a restore, as a mount does before it writes to an open file. The lookup must fail.
    fn use_stale_inode(&mut self) -> Result<(), Failure> {
        let old: Vec<u64> = self
            .seen_inodes
            .iter()
            .filter(|(_, restores)| **restores < self.counts.restores)
            .map(|(it, _)| *it)
            .collect();
        let Some(&inode) = (!old.is_empty()).then(|| self.rng.pick(&old)) else { return Ok(()) };
        match self.call(async |client| client.locate(inode).await)? {
            Err(CallError::NotFound) => Ok(()),
            other => Err(Failure::new(Kind::Answer, format!("inode {inode} from before a restore gave {other:?}"))),
        }
    }
}

fn unexpected(error: CallError) -> Failure {
    Failure::new(Kind::Answer, format!("a read failed: {error:?}"))
}
