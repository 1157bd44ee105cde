//! Random histories against a fake object store that delays listings, responses, uploads, deletes, renames and the
//! requests of dead workers.
//!
//! Checks that no acknowledged write is lost, that no removed file reappears or stays in the store, and that the
//! namespace matches the store after a full sync.

use super::persists::{begin, grant};
use super::world::*;
use crate::*;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Attempt, ContainerId, Fingerprint, InodeId, IntentId, LoadId, LogIndex, MountId, PersistenceState, WriteType,
};

#[derive(Clone, Debug)]
enum Action {
    Mkdir(String),
    Create(String, WriteType),
    /// Writes a file through to the store, with no other action in between.
    WriteThrough(String),
    Rename(String, String),
    Remove(String, bool, bool),
    /// Advances a stream by one stage. The stages are: announce the upload, store the object, report it, and complete
    /// the file.
    Stream(usize),
    /// Kills the worker of a stream. Its last request may still be in flight.
    Kill(usize),
    /// Delivers the in-flight request of a dead worker.
    Land(usize),
    CompleteCached(String),
    Persist(usize, bool),
    /// Advances an intent by one stage: first the store executes it, then it is closed.
    Intent(usize),
    OpenLoad(String),
    Load(usize),
    StartLookup(String),
    AdvanceLookup(usize),
    Sync(String),
    AdvanceSync(usize),
    Collect,
    /// Another program writes or deletes an object.
    Foreign(String, bool),
}

/// Generates mostly short paths, so that delayed requests conflict with later operations.
fn paths() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["a", "a", "a", "b", "b", "a/a", "a/a", "a/b", "b/a", "b/b", "a/a/a", "a/b/a", "b/b/b"])
        .prop_map(str::to_owned)
}
fn foreign() -> impl Strategy<Value = String> {
    (proptest::collection::vec(prop::sample::select(vec!["a", "b"]), 0..3), prop::sample::select(vec!["x", "y"]))
        .prop_map(|(mut names, last)| {
            names.push(last);
            names.join("/")
        })
}
fn write_types() -> impl Strategy<Value = WriteType> {
    prop::sample::select(vec![
        WriteType::MustCache,
        WriteType::CacheThrough,
        WriteType::Through,
        WriteType::AsyncThrough,
    ])
}

fn actions() -> impl Strategy<Value = Vec<Action>> {
    let index = || 0..4_usize;
    let one = prop_oneof![
        2 => paths().prop_map(Action::Mkdir),
        5 => (paths(), write_types()).prop_map(|(text, kind)| Action::Create(text, kind)),
        6 => paths().prop_map(Action::WriteThrough),
        6 => (paths(), paths()).prop_map(|(from, to)| Action::Rename(from, to)),
        5 => (paths(), any::<bool>(), prop::bool::weighted(0.3)).prop_map(|(text, recursive, goosefs_only)| Action::Remove(text, recursive, goosefs_only)),
        10 => index().prop_map(Action::Stream),
        2 => index().prop_map(Action::Kill),
        2 => index().prop_map(Action::Land),
        2 => paths().prop_map(Action::CompleteCached),
        6 => (index(), prop::bool::weighted(0.8)).prop_map(|(index, succeeds)| Action::Persist(index, succeeds)),
        8 => index().prop_map(Action::Intent),
        2 => paths().prop_map(Action::OpenLoad),
        1 => Just(Action::OpenLoad(String::new())),
        4 => index().prop_map(Action::Load),
        3 => prop_oneof![paths(), foreign()].prop_map(Action::StartLookup),
        4 => index().prop_map(Action::AdvanceLookup),
        3 => prop_oneof![paths(), foreign()].prop_map(Action::Sync),
        4 => index().prop_map(Action::AdvanceSync),
        1 => Just(Action::Collect),
        3 => (foreign(), prop::bool::weighted(0.6)).prop_map(|(key, put)| Action::Foreign(key, put)),
    ];
    proptest::collection::vec(one, 1..100)
}

#[derive(Clone, Debug)]
struct Stream {
    container: ContainerId,
    key: String,
    may_complete: bool,
    tag: Option<String>,
    reported: bool,
}

#[derive(Clone, Debug)]
struct PendingRequest<T> {
    target: T,
    seen: LogIndex,
    response: Option<Option<UfsEntry>>,
}

struct Sim {
    world: World,
    objects: BTreeMap<String, String>,
    next_tag: u64,
    streams: Vec<Stream>,
    /// The granted uploads: container, attempt, key, and whether the object has been stored.
    uploads: Vec<(ContainerId, u32, String, bool)>,
    /// Abandoned uploads that may still reach the store, as container and key.
    late_uploads: Vec<(ContainerId, String)>,
    executed: BTreeMap<IntentId, IntentEnd>,
    loads: Vec<(InodeId, LoadId, String, Option<Vec<UfsEntry>>)>,
    lookups: Vec<PendingRequest<(types::GfsPath, String)>>,
    syncs: Vec<PendingRequest<(InodeId, String)>>,
    /// The tags of objects that their writers rolled back. If one was loaded meanwhile, its removal counts as an
    /// external change.
    rolled_back: BTreeSet<String>,
    /// Keys that were both an object and a prefix, in which case one hides the other.
    ambiguous_keys: BTreeSet<String>,
}

fn pick<T>(items: &[T], index: usize) -> Option<usize> {
    (!items.is_empty()).then(|| index % items.len())
}

impl Sim {
    fn new() -> Sim {
        Sim {
            world: World::with(""),
            objects: BTreeMap::new(),
            next_tag: 0,
            streams: Vec::new(),
            uploads: Vec::new(),
            late_uploads: Vec::new(),
            executed: BTreeMap::new(),
            loads: Vec::new(),
            lookups: Vec::new(),
            syncs: Vec::new(),
            rolled_back: BTreeSet::new(),
            ambiguous_keys: BTreeSet::new(),
        }
    }

    fn root() -> MountId {
        MountId(1)
    }

    // ---- the store

    fn put(&mut self, key: &str) -> String {
        self.next_tag += 1;
        let tag = format!("t{}", self.next_tag);
        self.objects.insert(key.to_owned(), tag.clone());
        tag
    }

    /// Stores a file's object. The same content gets the same tag in every upload.
    fn upload(&mut self, key: &str, container: ContainerId) -> String {
        let tag = format!("of-{}", container.0);
        self.objects.insert(key.to_owned(), tag.clone());
        tag
    }

    /// Returns whether an upload may still reach `key` or, if it is a directory's, a key below it.
    fn may_land(&self, key: &str) -> bool {
        let streams = self.streams.iter().filter(|stream| stream.may_complete && stream.tag.is_none());
        let uploads = self.uploads.iter().filter(|(_, _, _, is_uploaded)| !is_uploaded);
        let late_uploads = self.late_uploads.iter().map(|(_, upload_key)| upload_key);
        let mut all = streams
            .map(|stream| &stream.key)
            .chain(uploads.map(|(_, _, upload_key, _)| upload_key))
            .chain(late_uploads);
        all.any(|upload_key| upload_key == key || (key.ends_with('/') && upload_key.starts_with(key)))
    }

    fn stat(&self, key: &str) -> Option<UfsEntry> {
        let plain = key.trim_end_matches('/');
        let last = plain.rsplit('/').next().unwrap_or_default();
        if plain.is_empty() {
            return None;
        }
        match self.objects.get(plain) {
            Some(tag) => Some(super::loads::ufs_entry(&format!("{last}={tag}"))),
            None if self.below(&format!("{plain}/")).next().is_some() => {
                Some(super::loads::ufs_entry(&format!("{last}/")))
            }
            None => None,
        }
    }

    fn record_ambiguous_keys(&mut self) {
        let is_prefix = |key: &&String| self.below(&format!("{key}/")).next().is_some();
        let ambiguous: Vec<String> = self.objects.keys().filter(is_prefix).cloned().collect();
        self.ambiguous_keys.extend(ambiguous);
    }

    fn below(&self, prefix: &str) -> impl Iterator<Item = (&String, &String)> {
        self.objects.iter().filter(move |(key, _)| key.starts_with(prefix))
    }

    fn list(&self, prefix: &str) -> Vec<UfsEntry> {
        let names: BTreeSet<String> = self
            .below(prefix)
            .map(|(key, _)| key[prefix.len()..].split('/').next().unwrap_or_default().to_owned())
            .collect();
        names.iter().filter_map(|name| self.stat(&format!("{prefix}{name}"))).collect()
    }

    /// Executes an intent. If `copies` is true, the store renames by copying, so the source remains.
    fn execute(&mut self, kind: &IntentKind, copies: bool) -> IntentEnd {
        let vacated = match kind {
            IntentKind::DeleteFile { key, .. }
            | IntentKind::DeleteTree { key, .. }
            | IntentKind::DeleteAgain { key, .. }
            | IntentKind::MoveTree { from: key, .. } => Some(key),
            _ => None,
        };
        match self.change(kind, copies) {
            IntentEnd::Done { .. } if vacated.is_some_and(|key| self.may_land(key)) => IntentEnd::DoneForNow,
            end => end,
        }
    }

    fn change(&mut self, kind: &IntentKind, copies: bool) -> IntentEnd {
        match kind {
            IntentKind::DeleteFile { key, fingerprint, .. } => {
                let same = |tag: &String| fingerprint.as_ref().is_none_or(|f| *f == Fingerprint::Etag(tag.clone()));
                if self.objects.get(key).is_some_and(same) {
                    self.objects.remove(key);
                }
            }
            IntentKind::DeleteAgain { key, .. } if !key.ends_with('/') => drop(self.objects.remove(key)),
            IntentKind::DeleteTree { key, .. } | IntentKind::DeleteAgain { key, .. } => {
                self.objects.retain(|object, _| !object.starts_with(key.as_str()));
            }
            IntentKind::RenameFile { from, to, fingerprint, .. } => {
                let tag = self.objects.remove(from);
                let expected = match fingerprint {
                    Some(Fingerprint::Etag(tag)) => tag.clone(),
                    other => panic!("{from} has {other:?}"),
                };
                let is_own_object = !Sim::is_foreign(from) && !self.rolled_back.contains(&expected);
                assert!(
                    !is_own_object || tag.as_ref() == Some(&expected),
                    "the rename source {from} is {tag:?}, not {expected}"
                );
                let Some(tag) = tag else { return IntentEnd::Refused { why: "it is gone".to_owned() } };
                let fingerprint = Some(Fingerprint::Etag(self.put(to)));
                if copies {
                    self.objects.insert(from.clone(), tag);
                    return IntentEnd::Copied { fingerprint };
                }
                return IntentEnd::Done { fingerprint };
            }
            IntentKind::MoveTree { from, to, .. } => {
                let keys: Vec<String> = self.below(from).map(|(key, _)| key.clone()).collect();
                for key in keys {
                    let tag = self.objects.remove(&key).expect("the key was just listed");
                    self.objects.insert(format!("{to}{}", &key[from.len()..]), tag.clone());
                    if copies {
                        self.objects.insert(key, tag);
                    }
                }
                if copies {
                    return IntentEnd::CopiedTree { renewed: Vec::new() };
                }
            }
            IntentKind::MakeDirectory { .. } => {}
            IntentKind::Tree(_)
            | IntentKind::SetAttributes { .. }
            | IntentKind::ChangeAccess { .. }
            | IntentKind::Publish { .. } => {
                panic!("this kind of intent is not opened at this feature level")
            }
        }
        IntentEnd::Done { fingerprint: None }
    }

    // ---- one action

    fn step(&mut self, action: &Action) {
        let to_path = |text: &str| path(&format!("/{text}"));
        match action {
            Action::Mkdir(text) if self.is_hidden(text) => {}
            Action::Mkdir(text) => drop(self.world.run(mkdir(&format!("/{text}"), true))),
            Action::Create(text, kind) => self.create(text, *kind),
            Action::WriteThrough(text) => {
                self.create(text, WriteType::CacheThrough);
                if let Some(index) = self.streams.iter().position(|stream| !stream.may_complete) {
                    for _ in 0..4 {
                        if index < self.streams.len() {
                            self.advance_stream(index);
                        }
                    }
                }
            }
            Action::Rename(from, to) => {
                if !self.is_hidden(to) {
                    drop(self.world.run(Op::Rename(Rename { path: to_path(from), to: to_path(to) })));
                }
            }
            Action::Remove(text, recursive, goosefs_only) => {
                let key = self.key_of(text);
                let op = Remove { path: to_path(text), recursive: *recursive, goosefs_only: *goosefs_only };
                let removed = self.world.run(Op::Remove(op)).outcome.is_ok();
                if let Some(key) = key.filter(|_| removed && *goosefs_only) {
                    self.forget_uploads(&key);
                }
            }
            Action::Kill(index) => {
                if let Some(index) = pick(&self.streams, *index) {
                    let stream = self.streams.remove(index);
                    if stream.may_complete && stream.tag.is_none() {
                        self.late_uploads.push((stream.container, stream.key));
                    }
                }
            }
            Action::Land(index) => {
                if let Some(index) = pick(&self.late_uploads, *index) {
                    let (container, key) = self.late_uploads.remove(index);
                    self.upload(&key, container);
                }
            }
            Action::Stream(index) => {
                if let Some(index) = pick(&self.streams, *index) {
                    self.advance_stream(index);
                }
            }
            Action::CompleteCached(text) => {
                let cached = self.world.find(&format!("/{text}")).ok();
                let cached = cached.and_then(|status| status.spot.inode.file().map(|file| file.write_type));
                match cached {
                    Some(WriteType::MustCache) => drop(self.world.run(complete(&format!("/{text}"), 10))),
                    Some(WriteType::AsyncThrough) => {
                        let op = CompleteFile { persist_after_ms: Some(0), ..complete_file(&format!("/{text}"), 10) };
                        drop(self.world.run(Op::CompleteFile(op)));
                    }
                    _ => {}
                }
            }
            Action::Persist(index, succeeds) => self.advance_persist(*index, *succeeds),
            Action::Intent(index) => self.advance_intent(*index),
            Action::OpenLoad(text) => self.open_load(text),
            Action::Load(index) => self.advance_load(*index),
            Action::StartLookup(text) => {
                let seen = self.world.namespace.applied();
                let key = self.key_of(text);
                if let Some(key) = key {
                    self.lookups.push(PendingRequest { target: (to_path(text), key), seen, response: None });
                }
            }
            Action::AdvanceLookup(index) => self.advance_lookup(*index),
            Action::Sync(text) => {
                let seen = self.world.namespace.applied();
                if let Ok(status) = self.world.find(&format!("/{text}")) {
                    let target = (status.spot.inode.id, status.spot.key.to_string());
                    self.syncs.push(PendingRequest { target, seen, response: None });
                }
            }
            Action::AdvanceSync(index) => self.advance_sync(*index),
            Action::Collect => drop(self.world.command("collect")),
            Action::Foreign(key, true) => drop(self.put(key)),
            Action::Foreign(key, false) => drop(self.objects.remove(key)),
        }
    }

    /// Abandons the uploads at or below `key` after a metadata-only removal. Such a removal does not touch the store,
    /// so a later upload would be an external change, which the test omits.
    fn forget_uploads(&mut self, key: &str) {
        let is_kept = |upload_key: &String| upload_key != key && !upload_key.starts_with(&format!("{key}/"));
        self.late_uploads.retain(|(_, upload_key)| is_kept(upload_key));
        self.streams.retain(|stream| is_kept(&stream.key));
    }

    /// Returns whether the store has this path, or an ancestor, while the namespace does not. The real leader checks
    /// the store before it creates or renames.
    fn is_hidden(&self, text: &str) -> bool {
        let ends = text.match_indices('/').map(|(position, _)| position).chain([text.len()]);
        let unknown = |end: usize| {
            let is_unknown = self.world.find(&format!("/{}", &text[..end])).is_err();
            is_unknown && self.key_of(&text[..end]).is_some_and(|key| self.stat(&key).is_some())
        };
        ends.into_iter().any(unknown)
    }

    fn create(&mut self, text: &str, kind: WriteType) {
        if self.is_hidden(text) {
            return;
        }
        let outcome = self.world.run(create(&format!("/{text}"), true, Some(kind))).outcome;
        if outcome.is_ok() && kind.is_through() {
            let resolved = self.world.status(&format!("/{text}")).spot;
            let (container, key) = (resolved.inode.container, resolved.key.to_string());
            self.streams.push(Stream { container, key, may_complete: false, tag: None, reported: false });
        }
    }

    fn advance_stream(&mut self, index: usize) {
        let stream = self.streams[index].clone();
        if !stream.may_complete {
            // Just before it completes an upload, a worker checks that the key still belongs to its file, and announces
            // the upload.
            let current =
                settled_at(&self.world.store, Sim::root(), &stream.key).expect("the in-memory store does not fail");
            if current.is_none_or(|status| status.spot.inode.container != stream.container) {
                self.streams.remove(index);
                return;
            }
            let op = AnnounceStream { container: stream.container };
            match self.world.run(Op::AnnounceStream(op)).outcome {
                Ok(_) => self.streams[index].may_complete = true,
                Err(Reject::Covered { .. }) => {}
                Err(_) => drop(self.streams.remove(index)),
            }
            return;
        }
        let Some(tag) = stream.tag else {
            self.streams[index].tag = Some(self.upload(&stream.key, stream.container));
            return;
        };
        if !stream.reported {
            let (fingerprint, length) = (Some(Fingerprint::Etag(tag.clone())), 10);
            let op = Op::CloseStream(CloseStream { container: stream.container, fingerprint, length });
            match self.world.run(op).outcome {
                Ok(_) => self.streams[index].reported = true,
                Err(Reject::Covered { .. }) => {}
                Err(_) => {
                    let is_in_namespace = by_key(&self.world.store, Sim::root(), &stream.key)
                        .expect("the in-memory store does not fail")
                        .is_some();
                    if !is_in_namespace && self.objects.get(&stream.key) == Some(&tag) {
                        self.objects.remove(&stream.key);
                    }
                    self.rolled_back.insert(tag);
                    self.streams.remove(index);
                }
            }
            return;
        }
        let file = Some(stream.container.file());
        drop(self.world.run(Op::CompleteFile(CompleteFile { file, ..complete_file("/gone", 10) })));
        self.streams.remove(index);
    }

    fn advance_persist(&mut self, index: usize, succeeds: bool) {
        if let Some(position) = pick(&self.uploads, index).filter(|_| index.is_multiple_of(2)) {
            let (container, attempt, key, is_uploaded) = self.uploads[position].clone();
            if !is_uploaded && succeeds {
                self.upload(&key, container);
                self.uploads[position].3 = true;
                return;
            }
            self.uploads.remove(position);
            if !is_uploaded {
                self.late_uploads.push((container, key.clone()));
            }
            self.end_upload(container, attempt, &key, succeeds);
            return;
        }
        let waiting = persists(&self.world.store, None, 100).expect("the in-memory store does not fail");
        let Some(position) = pick(&waiting, index) else { return };
        let (container, record) = &waiting[position];
        if record.granted {
            return;
        }
        let attempt = record.attempt.0 + 1;
        if self.world.run(begin(*container, attempt)).outcome.is_ok()
            && self.world.run(grant(*container, attempt)).outcome.is_ok()
        {
            let record = persist(&self.world.store, *container)
                .expect("the in-memory store does not fail")
                .expect("the attempt has just begun");
            self.uploads.push((*container, attempt, record.key, false));
        }
    }

    /// Ends an upload. It finishes if `succeeds` is true. Otherwise it fails, even if the object was stored and only
    /// the response was lost.
    fn end_upload(&mut self, container: ContainerId, attempt: u32, key: &str, succeeds: bool) {
        let attempt = Attempt(attempt);
        let fingerprint = self.objects.get(key).cloned().map(Fingerprint::Etag);
        let op = match succeeds {
            true => Op::FinishPersist(FinishPersist { container, attempt, fingerprint, length: 10 }),
            false => Op::FailPersist(FailPersist { container, attempt, retry_after_ms: 0, error: "lost".into() }),
        };
        self.world.run(op).outcome.expect("a file with a granted upload cannot be removed or renamed");
    }

    fn advance_intent(&mut self, index: usize) {
        let open: Vec<Intent> = self.world.namespace.intents().cloned().collect();
        let Some(position) = pick(&open, index) else { return };
        let intent = &open[position];
        // The repeated delete waits until no upload can reach the key.
        if matches!(&intent.kind, IntentKind::DeleteAgain { key, .. } if self.may_land(key)) {
            return;
        }
        match self.executed.remove(&intent.id) {
            None => {
                let end = self.execute(&intent.kind, intent.id.0.is_multiple_of(2));
                self.executed.insert(intent.id, end);
            }
            Some(end) => {
                self.world.run(close(intent.id, intent.attempt, end)).outcome.expect("the intent is open");
            }
        }
    }

    fn open_load(&mut self, text: &str) {
        let Ok(status) = self.world.find(&format!("/{text}")) else { return };
        let (directory, seen) = (status.spot.inode.id, self.world.namespace.applied());
        if let Ok(Done::Load(load)) = self.world.run(Op::OpenLoad(OpenLoad { directory, seen })).outcome {
            self.loads.push((directory, load, status.spot.key.to_string(), None));
        }
    }

    fn advance_load(&mut self, index: usize) {
        let Some(position) = pick(&self.loads, index) else { return };
        let (directory, load, key, listed) = self.loads[position].clone();
        match listed {
            None => self.loads[position].3 = Some(self.list(&key)),
            Some(items) => {
                self.loads.remove(position);
                let page = Op::LoadPage(LoadPage { directory, load, items, last: true });
                if self.world.run(page).outcome.is_err() {
                    drop(self.world.run(Op::AbortLoad(AbortLoad { directory, load })));
                }
            }
        }
    }

    /// Returns the store key that a path has, or would have.
    fn key_of(&self, text: &str) -> Option<String> {
        let at = path(&format!("/{text}"));
        let resolved =
            resolve(&self.world.store, &Caller::system(), &at).expect("the in-memory store does not fail").ok()?;
        let missing: Vec<String> = resolved.missing.iter().map(|name| name.to_string()).collect();
        let key = format!("{}{}", resolved.spots.last()?.key, missing.join("/"));
        Some(key.trim_end_matches('/').to_owned())
    }

    fn advance_lookup(&mut self, index: usize) {
        let Some(position) = pick(&self.lookups, index) else { return };
        let lookup = self.lookups[position].clone();
        let (path, key) = lookup.target;
        match lookup.response {
            None => self.lookups[position].response = Some(self.stat(&key)),
            Some(response) => {
                self.lookups.remove(position);
                let Some(last) = response else { return };
                let mut chain: Vec<UfsEntry> =
                    path.names().map(|name| super::loads::ufs_entry(&format!("{name}/"))).collect();
                let name = path.names().last().map(super::world::name);
                *chain.last_mut().expect("the path is not the root") =
                    UfsEntry { name: name.expect("the path is not the root"), ..last };
                let op = LoadPath { path, mount: Sim::root(), key, chain, seen: lookup.seen };
                drop(self.world.run(Op::LoadPath(op)));
            }
        }
    }

    fn advance_sync(&mut self, index: usize) {
        let Some(position) = pick(&self.syncs, index) else { return };
        let sync = self.syncs[position].clone();
        let (inode, key) = sync.target;
        match sync.response {
            None => self.syncs[position].response = Some(self.stat(&key)),
            Some(found) => {
                self.syncs.remove(position);
                drop(self.world.run(Op::Sync(Sync { inode, key, found, seen: sync.seen })));
            }
        }
    }

    // ---- final checks

    /// Runs all operations in progress to completion.
    fn drain(&mut self) {
        for (directory, load, _, _) in std::mem::take(&mut self.loads) {
            drop(self.world.run(Op::AbortLoad(AbortLoad { directory, load })));
        }
        while !self.uploads.is_empty() {
            let (container, attempt, key, is_uploaded) = self.uploads.remove(0);
            self.end_upload(container, attempt, &key, is_uploaded);
        }
        for (container, key) in std::mem::take(&mut self.late_uploads) {
            self.upload(&key, container);
        }
        for index in (0..self.streams.len()).rev() {
            let stream = &self.streams[index];
            if stream.may_complete && stream.tag.is_none() {
                self.advance_stream(index);
            }
        }
        while self.world.namespace.intents().next().is_some() {
            self.advance_intent(0);
        }
        while !self.streams.is_empty() {
            self.advance_stream(0);
        }
        while !detached(&self.world.store, None, 1).expect("the in-memory store does not fail").is_empty() {
            self.world.command("collect").expect("a detached directory exists");
        }
    }

    fn all_inodes(&self) -> Vec<ResolvedInode> {
        let mut inodes = vec![self.world.status("/").spot];
        let mut next = 0;
        while let Some(current) = inodes.get(next).cloned() {
            next += 1;
            if current.inode.is_directory() {
                let page = list(&self.world.store, &Caller::system(), &current.path, None, 1_000)
                    .expect("the in-memory store does not fail")
                    .expect("the path exists");
                inodes.extend(page.entries.into_iter().map(|entry| entry.spot));
            }
        }
        inodes
    }

    fn persisted_objects(&self) -> BTreeMap<String, String> {
        let inodes = self.all_inodes();
        let files = inodes.iter().filter_map(|resolved| Some((resolved, resolved.inode.file()?)));
        files
            .filter(|(_, file)| file.persistence == PersistenceState::Persisted)
            .map(|(resolved, file)| match &file.fingerprint {
                Some(Fingerprint::Etag(tag)) => (resolved.key.to_string(), tag.clone()),
                other => panic!("{} has {other:?}", resolved.path),
            })
            .collect()
    }

    /// Removes all unpersisted files, and any objects that they may have left in the store.
    fn remove_unpersisted(&mut self) {
        let unpersisted = |resolved: &ResolvedInode| {
            resolved.inode.file().is_some_and(|file| !file.complete || file.persistence != PersistenceState::Persisted)
        };
        for resolved in self.all_inodes().into_iter().filter(unpersisted) {
            let op = Remove { path: resolved.path, recursive: false, goosefs_only: false };
            self.world.run(Op::Remove(op)).outcome.expect("no operation is in progress");
        }
        self.drain();
    }

    fn is_foreign(key: &str) -> bool {
        key.ends_with('x') || key.ends_with('y')
    }

    /// Checks that every persisted file is in the store, and that every loaded directory lists all its objects.
    fn check(&self) -> Result<(), TestCaseError> {
        for (key, tag) in self.persisted_objects() {
            if !Sim::is_foreign(&key) && !self.rolled_back.contains(&tag) {
                prop_assert_eq!(self.objects.get(&key), Some(&tag), "{} should be in the store", key);
            }
        }
        for key in self.objects.keys().filter(|key| !Sim::is_foreign(key)) {
            let resolved = resolve(&self.world.store, &Caller::system(), &path(&format!("/{key}")))
                .expect("the in-memory store does not fail");
            let Ok(resolved) = resolved else { continue };
            if self.ambiguous_keys.iter().any(|top| key == top || key.starts_with(&format!("{top}/"))) {
                continue;
            }
            let last = resolved.spots.last().expect("a resolved path starts at the root");
            let loaded = last.inode.directory().is_some_and(|directory| directory.loaded);
            prop_assert!(
                resolved.missing.is_empty() || !loaded,
                "{} is unknown below {}, which is loaded",
                key,
                last.path
            );
        }
        Ok(())
    }

    /// Syncs and lists the whole tree repeatedly, until it has converged.
    fn sync_everything(&mut self) {
        for _ in 0..6 {
            for resolved in self.all_inodes().into_iter().rev() {
                let seen = self.world.namespace.applied();
                let found = self.stat(&resolved.key);
                let (inode, key) = (resolved.inode.id, resolved.key.to_string());
                drop(self.world.run(Op::Sync(Sync { inode, key, found, seen })));
            }
            while !detached(&self.world.store, None, 1).expect("the in-memory store does not fail").is_empty() {
                self.world.command("collect").expect("a detached directory exists");
            }
            for resolved in self.all_inodes().into_iter().filter(|resolved| resolved.inode.is_directory()) {
                let (directory, seen) = (resolved.inode.id, self.world.namespace.applied());
                let opened = self.world.run(Op::OpenLoad(OpenLoad { directory, seen })).outcome;
                let Ok(Done::Load(load)) = opened else { panic!("{opened:?}") };
                let items = self.list(&resolved.key);
                self.world
                    .run(Op::LoadPage(LoadPage { directory, load, items, last: true }))
                    .outcome
                    .expect("the load session is open");
            }
        }
    }

    /// Checks that the namespace matches the store after a full sync, except for objects that are hidden by another
    /// entry.
    fn check_converged(&self) -> Result<(), TestCaseError> {
        let stored = self.persisted_objects();
        let unpersisted: BTreeSet<String> = self
            .all_inodes()
            .into_iter()
            .filter(|resolved| {
                resolved.inode.file().is_some_and(|file| file.persistence != PersistenceState::Persisted)
            })
            .map(|resolved| resolved.key.to_string())
            .collect();
        let directories: BTreeSet<String> = self
            .all_inodes()
            .into_iter()
            .filter(|resolved| resolved.inode.is_directory())
            .map(|resolved| resolved.key.to_string())
            .collect();
        let hidden = |key: &String| {
            let blocked = unpersisted.iter().any(|file| key == file || key.starts_with(&format!("{file}/")));
            let both = self.below(&format!("{key}/")).next().is_some() || directories.contains(&format!("{key}/"));
            let below_object = self.objects.keys().any(|file| key.starts_with(&format!("{file}/")));
            blocked || both || below_object
        };
        let visible: BTreeMap<String, String> =
            self.objects.iter().filter(|(key, _)| !hidden(key)).map(|(key, tag)| (key.clone(), tag.clone())).collect();
        let in_namespace: BTreeMap<String, String> = stored.into_iter().filter(|(key, _)| !hidden(key)).collect();
        prop_assert_eq!(in_namespace, visible);
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 20_000, ..ProptestConfig::default() })]

    #[test]
    fn acknowledged_writes_survive_and_removed_files_stay_removed(actions in actions()) {
        let mut sim = Sim::new();
        for action in &actions {
            sim.step(action);
            sim.record_ambiguous_keys();
        }
        sim.drain();
        sim.check()?;
        sim.sync_everything();
        sim.check_converged()?;
    }

    #[test]
    fn no_orphaned_objects_remain_in_the_store(actions in actions()) {
        let mut sim = Sim::new();
        for action in &actions {
            match action {
                // External objects, and objects of metadata-only removals, are legitimately missing from the namespace.
                Action::Foreign(..) | Action::Remove(_, _, true) => {}
                // A load or sync must not mask an orphaned object by importing it.
                Action::Load(_) | Action::AdvanceLookup(_) | Action::AdvanceSync(_) => {}
                action => sim.step(action),
            }
        }
        sim.drain();
        sim.remove_unpersisted();
        prop_assert_eq!(&sim.objects, &sim.persisted_objects());
    }
}
