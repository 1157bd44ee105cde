//! Test harness: a namespace over an in-memory map, with a small command language.
//!
//! Setup is a list of paths: `/a/` is a directory, `/f` a complete cached file of 10 bytes, `/f?` incomplete, `/f!`
//! persisted, `/f~` to be persisted, and `/f??` being written through. Missing parents are created.
//!
//! Commands: `mkdir [-p] PATH`, `create [-p] PATH [WRITE_TYPE]`, `complete PATH LENGTH`, `mv [-f] FROM TO`,
//! `rm [-r] [-g] PATH`, `chmod [-R] MODE PATH`, `chown OWNER PATH`, `chgrp GROUP PATH`, `xattr PATH NAME=VALUE`,
//! `persist PATH`, `done`, `for-now` and `refused` (close the oldest intent), `collect`, `ln TARGET PATH`.
//! `bob: COMMAND` runs it as bob, who is in group `staff`.

use crate::*;
use types::{
    AgeMs, Attempt, ClusterId, ContainerId, Fingerprint, GfsPath, InodeId, IntentId, LogIndex, Mode, Name, OperationId,
    UnixMs, WriteType,
};

/// The number of ids reserved for each entry, which is more than any test path needs.
const IDS_PER_ENTRY: u32 = 300;

#[derive(Clone)]
pub struct World {
    pub store: MemoryStore,
    pub namespace: Namespace,
    /// All applied entries, for replays.
    pub log: Vec<(LogIndex, Entry)>,
    pub effects: Vec<Effect>,
    pub age: AgeMs,
    /// A fixed wall time. With `None`, the wall time advances with the log index.
    pub wall: Option<UnixMs>,
}

pub fn path(text: &str) -> GfsPath {
    GfsPath::parse(text).expect("a valid path")
}
pub fn name(text: &str) -> Name {
    Name::new(text).expect("a valid name")
}
pub fn etag(text: &str) -> Option<Fingerprint> {
    Some(Fingerprint::Etag(text.to_owned()))
}
pub fn user(name: &str) -> Caller {
    Caller { user: name.into(), groups: vec!["staff".into()], superuser: false }
}
pub fn spec(uri: &str) -> MountSpec {
    MountSpec::plain(uri)
}
pub fn root_user() -> Caller {
    Caller { user: "root".into(), groups: vec!["wheel".into()], superuser: true }
}

pub fn format() -> Op {
    let (owner, group) = ("root".to_owned(), "wheel".to_owned());
    Op::Format(Format { cluster: ClusterId(7), owner, group, mode: Mode::new(0o755), root: spec("mem://root") })
}

/// Returns a short name for an outcome: the variant of a rejection, or the result.
pub fn outcome_name(outcome: &Result<Done, Reject>) -> String {
    match outcome {
        Ok(Done::Nothing | Done::Inode(_) | Done::Mount(_)) => "ok".to_owned(),
        Ok(Done::Pending(_)) => "pending".to_owned(),
        Ok(other) => format!("{other:?}"),
        Err(reject) => format!("{reject:?}").split(['(', ' ']).next().unwrap_or_default().to_owned(),
    }
}

/// Asserts that `command` has this outcome after `setup`.
#[track_caller]
pub fn check(setup: &str, command: &str, outcome: &str) {
    let mut world = World::with(setup);
    assert_eq!(outcome_name(&world.command(command)), outcome, "{setup} then {command}");
}

/// Asserts that all `commands` succeed after `setup`, and that they result in `tree`.
#[track_caller]
pub fn check_tree(setup: &str, commands: &[&str], tree: &str) {
    let mut world = World::with(setup);
    for command in commands {
        world.run_ok(command);
    }
    assert_eq!(world.tree(), tree, "{setup} then {commands:?}");
}

impl World {
    pub fn unformatted() -> World {
        let store = MemoryStore::default();
        let namespace = Namespace::open(&store).expect("the in-memory store does not fail");
        World { store, namespace, log: Vec::new(), effects: Vec::new(), age: AgeMs(0), wall: None }
    }

    pub fn with(setup: &str) -> World {
        let mut world = World::unformatted();
        world.run(format()).outcome.expect("the first format is accepted");
        for word in setup.split_whitespace() {
            world.create_from_setup(word);
        }
        world.effects.clear();
        world
    }

    /// Like [`World::with_settings`], but at the feature level of the native service.
    pub fn native(setup: &str) -> World {
        let mut world = World::with(setup);
        world
            .run(Op::RaiseRules(RaiseRules { version: LEVEL_NATIVE }))
            .outcome
            .expect("the feature level is supported");
        world
    }

    fn create_from_setup(&mut self, word: &str) {
        if let Some(directory) = word.strip_suffix('/') {
            return self.run_ok(&format!("mkdir -p {directory}"));
        }
        let text = word.trim_end_matches(['?', '!', '~']);
        let kind = &word[text.len()..];
        let write_type = if kind == "!" || kind == "??" { "CACHE_THROUGH" } else { "MUST_CACHE" };
        self.run_ok(&format!("create -p {text} {write_type}"));
        match kind {
            "?" | "??" => {}
            "!" => {
                self.close_stream(text, 10).expect("the file is being written");
                self.run_ok(&format!("complete {text} 10"));
            }
            "~" => {
                self.run_ok(&format!("complete {text} 10"));
                self.run_ok(&format!("persist {text}"));
            }
            _ => self.run_ok(&format!("complete {text} 10")),
        }
    }

    // ---- applying

    pub fn run(&mut self, op: Op) -> Applied {
        self.run_as(root_user(), None, op)
    }

    pub fn run_with(&mut self, operation: u128, op: Op) -> Applied {
        self.run_as(root_user(), Some(OperationId(operation)), op)
    }

    pub fn run_as(&mut self, caller: Caller, operation: Option<OperationId>, op: Op) -> Applied {
        let (log_index, entry) = self.entry(caller, operation, op);
        self.apply(log_index, entry)
    }

    /// Builds the next entry, without applying it.
    pub fn entry(&mut self, caller: Caller, operation: Option<OperationId>, op: Op) -> (LogIndex, Entry) {
        let counters = self.namespace.counters();
        let log_index = LogIndex(counters.applied.0 + 1);
        self.age = AgeMs(self.age.0 + 1);
        let ids = Ids { inode: counters.next_inode, container: counters.next_container, count: IDS_PER_ENTRY };
        let wall = self.wall.unwrap_or(UnixMs(1_000 + i64::try_from(log_index.0).expect("the history is short")));
        (log_index, Entry { wall, age: self.age, who: caller, operation, ids, op })
    }

    pub fn apply(&mut self, log_index: LogIndex, entry: Entry) -> Applied {
        let batch = [(log_index, entry)];
        let (changes, mut applied) =
            self.namespace.apply(&self.store, &batch).expect("the in-memory store does not fail");
        assert!(
            changes.changes.is_sorted_by(|a, b| (a.family, &a.key) < (b.family, &b.key)),
            "the changes are in key order, with one per key"
        );
        self.store.apply(&changes);
        self.log.extend(batch);
        self.check_state_keys(&changes);
        let applied = applied.pop().expect("each entry has one outcome");
        if applied.outcome.is_err() {
            assert_eq!(changes.changes.len(), 1, "a rejection changes only the counters");
        }
        self.effects.extend(applied.effects.clone());
        let violations = self.namespace.check_invariants(&self.store).expect("the in-memory store does not fail");
        assert!(violations.is_empty(), "{violations:#?}\nafter {:?}", self.log.last());
        applied
    }

    /// Checks that no state key is written below its level. A test need not raise the level for its operations, so
    /// their levels count as reached.
    fn check_state_keys(&self, changes: &Changes) {
        for change in changes.changes.iter().filter(|change| change.family == Family::State && change.value.is_some()) {
            let key = StateKey::of(&change.key).expect("every state key is in the table");
            let is_allowed = self.namespace.counters().rules >= key.level()
                || self.log.iter().rev().any(|(_, entry)| entry.op.level() >= key.level());
            assert!(is_allowed, "{key:?} is written below its feature level by {:?}", self.log.last());
        }
    }

    #[track_caller]
    pub fn run_ok(&mut self, command: &str) {
        let outcome = self.command(command);
        assert!(outcome.is_ok(), "{command}: {outcome:?}");
    }

    // ---- commands

    pub fn command(&mut self, command: &str) -> Result<Done, Reject> {
        let (caller, command) = match command.split_once(": ") {
            Some((caller, command)) => (user(caller), command),
            None => (root_user(), command),
        };
        let op = self.parse(command);
        self.run_as(caller, None, op).outcome
    }

    pub fn parse(&self, command: &str) -> Op {
        let words: Vec<&str> = command.split_whitespace().collect();
        let flag = |flag: &str| words.contains(&flag);
        let positional: Vec<&str> = words.iter().copied().filter(|word| !word.starts_with('-')).collect();
        let arg = |index: usize| *positional.get(index).unwrap_or_else(|| panic!("{command} lacks an argument"));
        let path_arg = |index: usize| path(arg(index));
        match positional[0] {
            "mkdir" => mkdir(arg(1), flag("-p")),
            "create" => create(
                arg(1),
                flag("-p"),
                positional.get(2).map(|kind| WriteType::from_name(kind).expect("a valid write type")),
            ),
            "complete" => complete(arg(1), arg(2).parse().expect("a valid length")),
            "mv" if flag("-f") => Op::Native(NativeOp::Replace(Rename { path: path_arg(1), to: path_arg(2) })),
            "ln" => Op::Native(NativeOp::Symlink { path: path_arg(2), target: arg(1).to_owned() }),
            "mv" => Op::Rename(Rename { path: path_arg(1), to: path_arg(2) }),
            "rm" => Op::Remove(Remove { path: path_arg(1), recursive: flag("-r"), goosefs_only: flag("-g") }),
            "chmod" => {
                let mode = Mode::new(u16::from_str_radix(arg(1), 8).expect("an octal mode"));
                Op::SetAttribute(SetAttribute { mode: Some(mode), recursive: flag("-R"), ..attributes(arg(2)) })
            }
            "chown" => Op::SetAttribute(SetAttribute { owner: Some(arg(1).to_owned()), ..attributes(arg(2)) }),
            "chgrp" => Op::SetAttribute(SetAttribute { group: Some(arg(1).to_owned()), ..attributes(arg(2)) }),
            "xattr" => {
                let (name, value) = arg(2).split_once('=').expect("name=value");
                Op::SetXattr(SetXattr { path: path_arg(1), name: name.into(), value: Some(value.into()) })
            }
            "persist" => Op::SchedulePersist(SchedulePersist { path: path_arg(1), after_ms: 0 }),
            "done" => self.close_oldest(IntentEnd::Done { fingerprint: etag("moved") }),
            "for-now" => self.close_oldest(IntentEnd::DoneForNow),
            "refused" => self.close_oldest(IntentEnd::Refused { why: "no".to_owned() }),
            "collect" => {
                let directory = detached(&self.store, None, 1).expect("the in-memory store does not fail");
                let directory = directory.first().copied().unwrap_or(InodeId(0));
                Op::Collect(Collect { directory, limit: 2 })
            }
            other => panic!("{other} is not a command"),
        }
    }

    fn close_oldest(&self, end: IntentEnd) -> Op {
        let intent = self.namespace.intents().next().expect("an open intent");
        let Some(tree) = intent.tree() else { return close(intent.id, intent.attempt, end) };
        // Builds the next step of a tree operation that has one object.
        let version = RecordedVersion { length: 10, mtime_ns: None, fingerprint: etag("written"), version_id: None };
        let (step, failure) = match (end, &tree.phase) {
            (IntentEnd::Refused { why }, _) => {
                (TreeStep::Stop, Some(TreeFailure { cause: FailureCause::Interrupted, message: why }))
            }
            (_, TreePhase::Listing { .. }) => {
                let object =
                    RecordedObject { key: tree.source.key.clone(), role: ObjectRole::Data, version, copy: None };
                (TreeStep::Listed { objects: vec![object], next: AfterListing::Complete }, None)
            }
            (_, TreePhase::Copying { .. }) => {
                (TreeStep::Copied { copies: vec![(0, RecordedCopy { version, adopted: false })] }, None)
            }
            _ => (TreeStep::Deleted { kept: Vec::new() }, None),
        };
        Op::AdvanceTree(AdvanceTree { intent: intent.id, attempt: intent.attempt, step, failure })
    }

    /// Completes the oldest intent successfully.
    pub fn finish_oldest(&mut self) {
        while let Done::Pending(_) = self.command("done").expect("the step matches the current phase") {}
    }

    pub fn close_stream(&mut self, text: &str, length: u64) -> Result<Done, Reject> {
        let container = self.container(text);
        self.run(Op::CloseStream(CloseStream { container, fingerprint: etag("written"), length })).outcome
    }

    // ---- queries

    pub fn status(&self, text: &str) -> Status {
        self.find(text).unwrap_or_else(|reject| panic!("{text}: {reject}"))
    }

    pub fn find(&self, text: &str) -> Result<Status, Reject> {
        status(&self.store, &Caller::system(), &path(text)).expect("the in-memory store does not fail")
    }

    pub fn file(&self, text: &str) -> File {
        self.status(text).spot.inode.file().cloned().expect("a file")
    }

    pub fn directory(&self, text: &str) -> Directory {
        self.status(text).spot.inode.directory().cloned().expect("a directory")
    }

    pub fn container(&self, text: &str) -> ContainerId {
        self.status(text).spot.inode.container
    }

    pub fn inode(&self, text: &str) -> InodeId {
        self.status(text).spot.inode.id
    }

    pub fn intent(&self) -> &Intent {
        self.namespace.intents().next().expect("an open intent")
    }

    /// Returns all entries below `/` in listing order, in the setup notation.
    pub fn tree(&self) -> String {
        let mut words = Vec::new();
        self.collect_tree(&GfsPath::root(), &mut words);
        words.join(" ")
    }

    fn collect_tree(&self, directory: &GfsPath, words: &mut Vec<String>) {
        let page = list(&self.store, &Caller::system(), directory, None, 1_000)
            .expect("the in-memory store does not fail")
            .expect("the directory exists");
        for entry in page.entries {
            match &entry.spot.inode.node {
                Node::Directory(_) => {
                    words.push(format!("{}/", entry.spot.path));
                    self.collect_tree(&entry.spot.path, words);
                }
                Node::File(file) => {
                    let mark = match file.persistence {
                        _ if !file.complete => "?",
                        types::PersistenceState::NotPersisted => "",
                        types::PersistenceState::ToBePersisted => "~",
                        types::PersistenceState::Persisted => "!",
                        types::PersistenceState::Lost => "†",
                    };
                    words.push(format!("{}{mark}", entry.spot.path));
                }
            }
        }
    }
}

pub fn mkdir(text: &str, recursive: bool) -> Op {
    Op::CreateDirectory(CreateDirectory { path: path(text), recursive, allow_exists: true, mode: Mode::new(0o755) })
}

pub fn create(text: &str, recursive: bool, write_type: Option<WriteType>) -> Op {
    Op::CreateFile(CreateFile { path: path(text), block_bytes: 4, recursive, mode: Mode::new(0o644), write_type })
}

pub fn complete_file(text: &str, length: u64) -> CompleteFile {
    CompleteFile {
        path: path(text),
        file: None,
        length,
        checksum: None,
        locations: Vec::new(),
        persist_after_ms: None,
        force_persisted: false,
    }
}

pub fn complete(text: &str, length: u64) -> Op {
    Op::CompleteFile(complete_file(text, length))
}

pub fn attributes(text: &str) -> SetAttribute {
    SetAttribute { path: path(text), mode: None, owner: None, group: None, recursive: false }
}

pub fn close(intent: IntentId, attempt: Attempt, end: IntentEnd) -> Op {
    Op::CloseIntent(CloseIntent { intent, attempt, end })
}
