//! Random histories with retries and replays, compared with an independent model.

use super::persists::{begin, finish, grant};
use super::world::*;
use crate::*;
use proptest::prelude::*;
use std::collections::BTreeMap;
use types::{OperationId, WriteType};

#[derive(Clone, Debug)]
enum Action {
    Mkdir(String, bool),
    Create(String, bool, bool),
    /// Completes a file, after closing its stream if it has one.
    Complete(String),
    Persist(String),
    Rename(String, String),
    Remove(String, bool, bool),
    Done,
    Refused,
    Collect,
    /// Retries an earlier operation.
    Retry(usize),
}

fn paths() -> impl Strategy<Value = String> {
    proptest::collection::vec(prop::sample::select(vec!["a", "b", "c"]), 1..4).prop_map(|names| names.join("/"))
}

fn actions() -> impl Strategy<Value = Vec<Action>> {
    let one = prop_oneof![
        3 => (paths(), any::<bool>()).prop_map(|(target, recursive)| Action::Mkdir(target, recursive)),
        5 => (paths(), any::<bool>(), any::<bool>()).prop_map(|(target, recursive, through)| Action::Create(target, recursive, through)),
        5 => paths().prop_map(Action::Complete),
        2 => paths().prop_map(Action::Persist),
        8 => (paths(), paths()).prop_map(|(from, to)| Action::Rename(from, to)),
        4 => (paths(), any::<bool>(), prop::bool::weighted(0.3)).prop_map(|(target, recursive, goosefs_only)| Action::Remove(target, recursive, goosefs_only)),
        4 => Just(Action::Done),
        1 => Just(Action::Refused),
        2 => Just(Action::Collect),
        2 => any::<prop::sample::Index>().prop_map(|index| Action::Retry(index.index(1_000))),
    ];
    proptest::collection::vec(one, 1..60)
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Directory {
        persisted: bool,
    },
    /// An incomplete file. `moved` is true if an ancestor was renamed after its creation, so its stream has the old
    /// key.
    Writing {
        through: bool,
        closed: bool,
        moved: bool,
    },
    Cached,
    ToBePersisted,
    Persisted,
}

#[derive(Clone, Debug)]
enum OpenIntent {
    Delete(String),
    RenameFile(String, String),
    MoveTree(String, String),
}

/// The reference model: the paths, without their leading slash, and the open intents.
#[derive(Default)]
struct Model {
    tree: BTreeMap<String, Kind>,
    open_intents: Vec<OpenIntent>,
}

fn is_within(path: &str, top: &str) -> bool {
    path == top || path.strip_prefix(top).is_some_and(|rest| rest.starts_with('/'))
}
fn parent(path: &str) -> Option<&str> {
    path.rsplit_once('/').map(|(parent, _)| parent)
}
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(parent(path), |target| parent(target))
}

impl Model {
    fn is_directory(&self, path: &str) -> bool {
        matches!(self.tree.get(path), Some(Kind::Directory { .. }))
    }
    fn has_children(&self, path: &str) -> bool {
        self.tree.keys().any(|target| target != path && is_within(target, path))
    }
    /// Returns the rejection that resolving the path would produce, if any.
    fn walk(&self, path: &str) -> Result<(), &'static str> {
        let file = ancestors(path).any(|target| self.tree.contains_key(target) && !self.is_directory(target));
        if file { Err("ParentIsFile") } else { Ok(()) }
    }
    fn check_covered(&self, path: &str, directory: bool) -> Result<(), &'static str> {
        let reserved = self.open_intents.iter().flat_map(|open| match open {
            OpenIntent::Delete(target) => vec![target],
            OpenIntent::RenameFile(from, to) | OpenIntent::MoveTree(from, to) => vec![from, to],
        });
        let covers = |target: &String| is_within(path, target) || (directory && is_within(target, path));
        if reserved.into_iter().any(covers) { Err("Covered") } else { Ok(()) }
    }
    fn check_new(&self, path: &str, recursive: bool) -> Result<(), &'static str> {
        if self.tree.contains_key(path) {
            return Err("AlreadyExists");
        }
        if !recursive && parent(path).is_some_and(|parent| !self.tree.contains_key(parent)) {
            return Err("NotFound");
        }
        self.check_covered(path, false)
    }
    fn make(&mut self, path: &str, kind: Kind) {
        for target in ancestors(path) {
            self.tree.entry(target.to_owned()).or_insert(Kind::Directory { persisted: false });
        }
        self.tree.insert(path.to_owned(), kind);
    }
    fn mark_persisted(&mut self, path: &str) {
        for target in ancestors(path) {
            self.tree.insert(target.to_owned(), Kind::Directory { persisted: true });
        }
    }
    fn remove_subtree(&mut self, path: &str) -> Vec<(String, Kind)> {
        let names: Vec<String> = self.tree.keys().filter(|target| is_within(target, path)).cloned().collect();
        names
            .into_iter()
            .map(|target| {
                (target[path.len()..].to_owned(), self.tree.remove(&target).expect("the key was just listed"))
            })
            .collect()
    }
    fn move_all(&mut self, from: &str, to: &str) {
        for (rest, mut kind) in self.remove_subtree(from) {
            if let Kind::Writing { moved, .. } = &mut kind {
                *moved |= !rest.is_empty();
            }
            self.tree.insert(format!("{to}{rest}"), kind);
        }
    }

    fn mkdir(&mut self, path: &str, recursive: bool) -> Result<(), &'static str> {
        self.walk(path)?;
        if self.is_directory(path) {
            return Ok(());
        }
        self.check_new(path, recursive)?;
        self.make(path, Kind::Directory { persisted: false });
        Ok(())
    }

    fn create(&mut self, path: &str, recursive: bool, through: bool) -> Result<(), &'static str> {
        self.walk(path)?;
        self.check_new(path, recursive)?;
        self.make(path, Kind::Writing { through, closed: false, moved: false });
        Ok(())
    }

    fn close_stream(&mut self, path: &str) -> Result<(), &'static str> {
        let Some(Kind::Writing { through: true, closed, moved }) = self.tree.get_mut(path) else {
            return Err("no stream");
        };
        if *moved {
            return Err("Stale");
        }
        let was = std::mem::replace(closed, false);
        self.check_covered(path, false).inspect_err(|_| assert!(!was, "a stream is closed only once"))?;
        self.tree.insert(path.to_owned(), Kind::Writing { through: true, closed: true, moved: false });
        self.mark_persisted(path);
        Ok(())
    }

    fn complete(&mut self, path: &str) -> Result<(), &'static str> {
        self.walk(path)?;
        let kind = match self.tree.get(path) {
            None => return Err("NotFound"),
            Some(Kind::Directory { .. }) => return Err("IsDirectory"),
            Some(Kind::Writing { through: true, closed: false, .. }) => return Err("Refused"),
            Some(Kind::Writing { through: true, closed: true, .. }) => Kind::Persisted,
            Some(Kind::Writing { through: false, .. }) => Kind::Cached,
            Some(Kind::Cached | Kind::ToBePersisted | Kind::Persisted) => return Ok(()),
        };
        self.tree.insert(path.to_owned(), kind);
        Ok(())
    }

    fn schedule(&mut self, path: &str) -> Result<(), &'static str> {
        self.walk(path)?;
        match self.tree.get(path) {
            None => Err("NotFound"),
            Some(Kind::Directory { .. }) => Err("IsDirectory"),
            Some(Kind::Writing { .. }) => Err("Incomplete"),
            Some(Kind::ToBePersisted | Kind::Persisted) => Ok(()),
            Some(Kind::Cached) => {
                self.tree.insert(path.to_owned(), Kind::ToBePersisted);
                Ok(())
            }
        }
    }

    fn begin_persist(&mut self, path: &str) -> Result<(), &'static str> {
        self.check_covered(path, false)
    }

    fn finish_persist(&mut self, path: &str) {
        self.mark_persisted(path);
        self.tree.insert(path.to_owned(), Kind::Persisted);
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<bool, &'static str> {
        self.walk(from)?;
        let kind = *self.tree.get(from).ok_or("NotFound")?;
        if from != to && is_within(to, from) {
            return Err("IntoItself");
        }
        self.walk(to)?;
        if self.tree.contains_key(to) {
            return Err("AlreadyExists");
        }
        if parent(to).is_some_and(|parent| !self.tree.contains_key(parent)) {
            return Err("NotFound");
        }
        let directory = self.is_directory(from);
        self.check_covered(from, directory)?;
        self.check_covered(to, directory)?;
        match kind {
            Kind::Writing { through: true, .. } => return Err("Incomplete"),
            Kind::Persisted => {
                self.mark_persisted(to);
                self.open_intents.push(OpenIntent::RenameFile(from.to_owned(), to.to_owned()));
                return Ok(true);
            }
            Kind::Directory { persisted: true } => {
                self.mark_persisted(to);
                self.open_intents.push(OpenIntent::MoveTree(from.to_owned(), to.to_owned()));
            }
            Kind::Directory { persisted: false } | Kind::Writing { .. } | Kind::Cached | Kind::ToBePersisted => {}
        }
        self.move_all(from, to);
        Ok(false)
    }

    fn remove(&mut self, path: &str, recursive: bool, goosefs_only: bool) -> Result<bool, &'static str> {
        self.walk(path)?;
        let kind = *self.tree.get(path).ok_or("NotFound")?;
        if let Kind::Directory { persisted } = kind {
            if !recursive && self.has_children(path) {
                return Err("NotEmpty");
            }
            if !recursive && !goosefs_only && persisted {
                return Err("Busy"); // This test never loads a directory.
            }
        }
        self.check_covered(path, self.is_directory(path))?;
        self.remove_subtree(path);
        let (in_store, decides) = match kind {
            Kind::Directory { persisted } => (persisted, false),
            Kind::Persisted | Kind::Writing { closed: true, .. } | Kind::Writing { through: true, .. } => (true, true),
            Kind::Cached | Kind::ToBePersisted | Kind::Writing { .. } => (false, false),
        };
        if in_store && !goosefs_only {
            self.open_intents.push(OpenIntent::Delete(path.to_owned()));
            return Ok(decides);
        }
        Ok(false)
    }

    fn close_oldest(&mut self, done: bool) {
        match self.open_intents.remove(0) {
            OpenIntent::Delete(_) => {}
            OpenIntent::RenameFile(from, to) if done => self.move_all(&from, &to),
            OpenIntent::MoveTree(from, to) if !done => self.move_all(&to, &from),
            OpenIntent::RenameFile(..) | OpenIntent::MoveTree(..) => {}
        }
    }

    fn text(&self) -> String {
        // Sorts by path components, as a recursive listing does.
        let mut entries: Vec<(Vec<&str>, Kind)> =
            self.tree.iter().map(|(target, kind)| (target.split('/').collect(), *kind)).collect();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        let mark = |kind: Kind| match kind {
            Kind::Directory { .. } => "/",
            Kind::Writing { .. } => "?",
            Kind::Cached => "",
            Kind::ToBePersisted => "~",
            Kind::Persisted => "!",
        };
        let words: Vec<String> =
            entries.iter().map(|(target, kind)| format!("/{}{}", target.join("/"), mark(*kind))).collect();
        words.join(" ")
    }
}

fn outcome_text(outcome: Result<bool, &'static str>) -> String {
    match outcome {
        Ok(false) => "ok".to_owned(),
        Ok(true) => "pending".to_owned(),
        Err(name) => name.to_owned(),
    }
}

/// One history, applied to both the namespace and the model.
struct History {
    world: World,
    model: Model,
    operations: Vec<(u128, Op)>,
}

impl History {
    fn at_level(version: u32) -> History {
        let mut world = World::with("");
        world.run(Op::RaiseRules(RaiseRules { version })).outcome.expect("the feature level is supported");
        History { world, model: Model::default(), operations: Vec::new() }
    }

    fn submit(&mut self, op: Op) -> String {
        let id = u128::try_from(self.operations.len()).expect("the history is short");
        self.operations.push((id, op.clone()));
        outcome_name(&self.world.run_with(id, op).outcome)
    }

    fn step(&mut self, action: &Action) -> Result<(), TestCaseError> {
        let (actual, expected) = match action {
            Action::Mkdir(target, recursive) => {
                let op = mkdir(&format!("/{target}"), *recursive);
                (self.submit(op), outcome_text(self.model.mkdir(target, *recursive).map(|()| false)))
            }
            Action::Create(target, recursive, through) => {
                let kind = if *through { WriteType::CacheThrough } else { WriteType::MustCache };
                let op = create(&format!("/{target}"), *recursive, Some(kind));
                (self.submit(op), outcome_text(self.model.create(target, *recursive, *through).map(|()| false)))
            }
            Action::Complete(target) => {
                if matches!(self.model.tree.get(target), Some(Kind::Writing { through: true, closed: false, .. })) {
                    let closed = outcome_name(&self.world.close_stream(&format!("/{target}"), 10));
                    let expected = self.model.close_stream(target).map_or_else(str::to_owned, |()| "ok".to_owned());
                    prop_assert_eq!(closed, expected, "close the stream of {}", target);
                }
                let op = complete(&format!("/{target}"), 10);
                (self.submit(op), outcome_text(self.model.complete(target).map(|()| false)))
            }
            Action::Persist(target) => {
                let op = self.world.parse(&format!("persist /{target}"));
                let outcome = (self.submit(op), outcome_text(self.model.schedule(target).map(|()| false)));
                if outcome.0 == "ok" && self.model.tree.get(target) == Some(&Kind::ToBePersisted) {
                    self.persist(target)?;
                }
                outcome
            }
            Action::Rename(from, to) => {
                let op = Op::Rename(Rename { path: path(&format!("/{from}")), to: path(&format!("/{to}")) });
                (self.submit(op), outcome_text(self.model.rename(from, to)))
            }
            Action::Remove(target, recursive, goosefs_only) => {
                let op =
                    Remove { path: path(&format!("/{target}")), recursive: *recursive, goosefs_only: *goosefs_only };
                (self.submit(Op::Remove(op)), outcome_text(self.model.remove(target, *recursive, *goosefs_only)))
            }
            Action::Done | Action::Refused => {
                if self.model.open_intents.is_empty() {
                    return Ok(());
                }
                let done = matches!(action, Action::Done);
                self.model.close_oldest(done);
                (outcome_name(&self.world.command(if done { "done" } else { "refused" })), "ok".to_owned())
            }
            Action::Collect => {
                self.world.command("collect").expect("collecting never fails");
                return Ok(());
            }
            Action::Retry(target) => return self.retry(*target),
        };
        prop_assert_eq!(actual, expected, "{:?}", action);
        prop_assert_eq!(self.world.tree(), self.model.text(), "after {:?}", action);
        prop_assert_eq!(self.world.namespace.intents().count(), self.model.open_intents.len());
        Ok(())
    }

    fn step_without_model(&mut self, action: &Action) -> Result<(), TestCaseError> {
        let op = match action {
            Action::Mkdir(target, recursive) => mkdir(&format!("/{target}"), *recursive),
            Action::Create(target, recursive, through) => {
                create(&format!("/{target}"), *recursive, through.then_some(WriteType::CacheThrough))
            }
            Action::Complete(target) | Action::Persist(target) => {
                if self.world.find(&format!("/{target}")).is_ok() {
                    drop(self.world.close_stream(&format!("/{target}"), 10));
                }
                complete(&format!("/{target}"), 10)
            }
            Action::Rename(from, to) => self.world.parse(&format!("mv /{from} /{to}")),
            Action::Remove(target, recursive, goosefs_only) => Op::Remove(Remove {
                path: path(&format!("/{target}")),
                recursive: *recursive,
                goosefs_only: *goosefs_only,
            }),
            Action::Done | Action::Refused => {
                if self.world.namespace.intents().next().is_some() {
                    self.world.run_ok(if matches!(action, Action::Done) { "done" } else { "refused" });
                }
                return Ok(());
            }
            Action::Collect | Action::Retry(_) => return self.step(action),
        };
        self.submit(op);
        Ok(())
    }

    fn persist(&mut self, target: &str) -> Result<(), TestCaseError> {
        let container = self.world.container(&format!("/{target}"));
        let record = persist(&self.world.store, container)
            .expect("the in-memory store does not fail")
            .expect("the persist record exists");
        let attempt = record.attempt.0 + 1;
        let begun = outcome_name(&self.world.run(begin(container, attempt)).outcome);
        prop_assert_eq!(
            &begun,
            &outcome_text(self.model.begin_persist(target).map(|()| false)),
            "begin to persist {}",
            target
        );
        if begun == "ok" {
            self.world.run(grant(container, attempt)).outcome.expect("the attempt has just begun");
            self.world.run(finish(container, attempt)).outcome.expect("the attempt has just been granted");
            self.model.finish_persist(target);
        }
        Ok(())
    }

    /// Checks that retrying an operation that took effect changes nothing.
    fn retry(&mut self, index: usize) -> Result<(), TestCaseError> {
        if self.operations.is_empty() {
            return Ok(());
        }
        let (id, op) = self.operations[index % self.operations.len()].clone();
        let Some(recorded) = self
            .world
            .namespace
            .operation(&self.world.store, OperationId(id))
            .expect("the in-memory store does not fail")
        else {
            return Ok(());
        };
        let before = self.world.store.clone();
        let retried = self.world.run_with(id, op);
        prop_assert_eq!(retried.outcome, Ok(recorded.done()));
        prop_assert!(retried.effects.is_empty());
        prop_assert_eq!(without_counters(&self.world.store), without_counters(&before));
        Ok(())
    }
}

fn without_counters(store: &MemoryStore) -> MemoryStore {
    let mut store = store.clone();
    let key = StateKey::Counters.bytes().into();
    store.apply(&Changes {
        applied: types::LogIndex(0),
        changes: vec![Change { family: Family::State, key, value: None }],
    });
    store
}

/// Replays the log from an empty store in batches of `size`, and reopens the namespace after `cut` entries.
fn replay(log: &[(types::LogIndex, Entry)], size: usize, cut: usize) -> (MemoryStore, Namespace, Vec<Applied>) {
    let mut store = MemoryStore::default();
    let mut namespace = Namespace::open(&store).expect("the in-memory store does not fail");
    let mut outcomes = Vec::new();
    let (before, after) = log.split_at(cut.min(log.len()));
    for part in [before, after] {
        for batch in part.chunks(size) {
            let (changes, applied) = namespace.apply(&store, batch).expect("the in-memory store does not fail");
            store.apply(&changes);
            outcomes.extend(applied);
        }
        namespace = Namespace::open(&store).expect("the in-memory store does not fail");
    }
    (store, namespace, outcomes)
}

proptest! {
    /// [`World`] checks the invariants after every entry.
    #[test]
    fn histories_with_tree_operations_agree_with_their_replays(actions in actions(), size in 1..40_usize, cut in 0..60_usize) {
        let mut run = History::at_level(MAX_FEATURE_LEVEL);
        for action in &actions {
            run.step_without_model(action)?;
        }
        let (store, namespace, _) = replay(&run.world.log, size, cut);
        prop_assert_eq!(&store, &run.world.store);
        prop_assert_eq!(&namespace, &run.world.namespace);
    }

    #[test]
    fn histories_agree_with_the_model_and_with_their_replays(actions in actions(), size in 1..40_usize, cut in 0..60_usize) {
        // The model describes the last level at which names change before the store does.
        let mut run = History::at_level(LEVEL_UFS_SAFETY - 1);
        for action in &actions {
            run.step(action)?;
        }
        let one_by_one = replay(&run.world.log, 1, 0);
        prop_assert_eq!(&one_by_one.0, &run.world.store);
        prop_assert_eq!(&one_by_one.1, &run.world.namespace);
        let batched = replay(&run.world.log, size, cut);
        prop_assert_eq!(&batched.0, &one_by_one.0);
        prop_assert_eq!(&batched.1, &one_by_one.1);
        prop_assert_eq!(&batched.2, &one_by_one.2);
        let (changes, _) = Namespace::open(&MemoryStore::default()).expect("the in-memory store does not fail").apply(&MemoryStore::default(), &run.world.log).expect("the in-memory store does not fail");
        let (again, _) = Namespace::open(&MemoryStore::default()).expect("the in-memory store does not fail").apply(&MemoryStore::default(), &run.world.log).expect("the in-memory store does not fail");
        prop_assert_eq!(changes, again);
    }
}
