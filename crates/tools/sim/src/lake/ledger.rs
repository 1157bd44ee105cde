//! The true history of the bucket, against which the lake's operations and responses are checked.

use super::client::{CallError, ReportedFile};
use crate::checker::{Failure, Kind};
use crate::under_store::SimUnderStore;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// An operation through GooseFS. Keys of directories have no slash at the end.
#[derive(Debug)]
pub enum Change {
    Write(String),
    Copy { from: String, to: String, removes: bool },
    Rename { from: String, to: String, replaces: bool },
    Remove(String),
}

type Objects = BTreeMap<String, Bytes>;
/// The states of one key, oldest first, each with the time at which it ended.
type KeyHistory = Vec<(Option<Bytes>, u64)>;

pub struct Ledger {
    under_store: SimUnderStore,
    lag_us: u64,
    objects: Objects,
    /// The earlier states that a stale response may still show.
    history: BTreeMap<String, KeyHistory>,
    /// The keys whose current object the master is certain to know, because it was written through the master.
    written_via_master: BTreeSet<String>,
    /// The content of every version.
    pub contents: BTreeMap<String, Bytes>,
    by_file_id: BTreeMap<i64, Bytes>,
    write_count: u64,
    was_restored: bool,
}

impl Ledger {
    pub fn new(under_store: SimUnderStore, lag_us: u64) -> Ledger {
        let (objects, history, written_via_master, contents, by_file_id) = Default::default();
        Ledger {
            under_store,
            lag_us,
            objects,
            history,
            written_via_master,
            contents,
            by_file_id,
            write_count: 0,
            was_restored: false,
        }
    }

    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.objects.keys()
    }

    /// Returns a content that no other write has.
    pub fn new_content(&mut self) -> Bytes {
        self.write_count += 1;
        format!("content {}", self.write_count).into()
    }

    pub fn change_outside(&mut self, key: &str, writes: bool, now_us: u64) {
        let content = self.new_content();
        if writes {
            self.under_store.put(key, content)
        } else {
            self.under_store.remove(key)
        }
        self.history.entry(key.to_owned()).or_default().push((self.objects.get(key).cloned(), now_us));
        self.written_via_master.remove(key);
        self.read_store();
    }

    /// Treats all changes as another program's, because a restored master has forgotten those since its backup.
    pub fn record_restore(&mut self) {
        self.written_via_master.clear();
        self.history.clear();
        self.was_restored = true;
    }

    /// Checks that a response shows the current state of a key, or one that was current after `since_us`.
    pub fn check_read(&mut self, key: &str, entry: Option<&ReportedFile>, since_us: u64) -> Result<(), Failure> {
        let content = entry.map(|entry| &self.contents[&entry.version]);
        if let Some((entry, content)) = entry.zip(content)
            && self.by_file_id.entry(entry.file).or_insert_with(|| content.clone()) != content
        {
            return Err(Failure::new(Kind::Content, format!("file id {} stands for two contents", entry.file)));
        }
        let is_recent =
            |(state, ended_us): &(Option<Bytes>, u64)| state.as_ref() == content && ended_us + self.lag_us >= since_us;
        // Without rechecks, a restored master keeps the state of its backup indefinitely.
        let is_unbounded = since_us == 0 && self.was_restored;
        if is_unbounded
            || self.objects.get(key) == content
            || self.history.get(key).is_some_and(|history| history.iter().any(is_recent))
        {
            return Ok(());
        }
        Err(Failure::new(Kind::Answer, format!("{key} was shown as {content:?}, but is {:?}", self.objects.get(key))))
    }

    /// Checks the effect of an operation on the bucket. `content` is the data of a write.
    pub fn check_change(
        &mut self,
        change: &Change,
        content: &Bytes,
        outcome: &Result<(), CallError>,
        began_us: u64,
        now_us: u64,
    ) -> Result<(), Failure> {
        let before = self.objects.clone();
        self.read_store();
        let mut expected = before.clone();
        let (Change::Write(path)
        | Change::Copy { from: path, .. }
        | Change::Rename { from: path, .. }
        | Change::Remove(path)) = change;
        let affected: Vec<&String> = before.keys().filter(|key| is_at_or_below(key, path)).collect();
        // A lagging listing may hide another program's recent object from a directory operation.
        let is_hidden = |key: &String| key != path && self.may_be_unlisted(key, began_us);
        match (change, outcome) {
            (Change::Write(key), Ok(())) => drop(expected.insert(key.clone(), content.clone())),
            (Change::Copy { from, to, removes }, Ok(())) => {
                let moved = if *removes { expected.remove(from) } else { before.get(from).cloned() };
                expected.extend(moved.map(|moved| (to.clone(), moved)));
            }
            (Change::Rename { from, to, replaces }, Ok(())) => {
                for key in affected.into_iter().filter(|_| from != to) {
                    let target = format!("{to}{}", &key[from.len()..]);
                    let has_stayed = is_hidden(key) && self.objects.contains_key(key);
                    if !has_stayed {
                        let replaced = expected.remove(key).and_then(|moved| expected.insert(target.clone(), moved));
                        if replaced.is_some() && !replaces {
                            return Err(Failure::new(Kind::Store, format!("{change:?} replaced {target}")));
                        }
                    }
                }
            }
            (Change::Remove(_), Ok(())) => {
                expected
                    .retain(|key, _| !is_at_or_below(key, path) || (is_hidden(key) && self.objects.contains_key(key)));
            }
            (Change::Remove(_) | Change::Copy { .. }, Err(CallError::NotFound))
                if affected.iter().all(|key| is_hidden(key)) => {}
            (Change::Rename { .. }, Err(CallError::NotFound | CallError::Conflict(_))) => {}
            (_, Err(error)) => return Err(Failure::new(Kind::Answer, format!("{change:?} failed: {error:?}"))),
        }
        if let Some(key) =
            expected.keys().chain(self.objects.keys()).find(|key| expected.get(*key) != self.objects.get(*key))
        {
            let (actual, wanted) = (self.objects.get(key), expected.get(key));
            return Err(Failure::new(
                Kind::Store,
                format!("after {change:?}, {key} holds {actual:?} instead of {wanted:?}"),
            ));
        }
        if outcome.is_ok() {
            self.record_master_change(change, &before, now_us);
        }
        Ok(())
    }

    fn may_be_unlisted(&self, key: &str, at_us: u64) -> bool {
        let changed_us = self.history.get(key).and_then(|history| history.last()).map(|(_, ended_us)| *ended_us);
        !self.written_via_master.contains(key)
            && self.lag_us > 0
            && changed_us.is_some_and(|changed_us| changed_us + self.lag_us >= at_us)
    }

    /// Records a change made through the master, which must be visible at once. The entries of a renamed directory keep
    /// their staleness.
    fn record_master_change(&mut self, change: &Change, before: &Objects, now_us: u64) {
        let (written, vacated) = match change {
            Change::Write(key) => (Some(key), None),
            Change::Copy { from, to, removes } => (Some(to), (*removes && from != to).then_some(from)),
            Change::Rename { from, to, .. } if from == to => (None, None),
            Change::Rename { from, to, .. } => {
                let keys: BTreeSet<String> = before.keys().chain(self.history.keys()).cloned().collect();
                for key in keys.into_iter().filter(|key| is_at_or_below(key, from)) {
                    let (target, mut history) =
                        (format!("{to}{}", &key[from.len()..]), self.history.get(&key).cloned().unwrap_or_default());
                    if self.written_via_master.contains(&key) {
                        self.written_via_master.insert(target.clone());
                    } else {
                        self.written_via_master.remove(&target);
                        history.push((None, now_us));
                    }
                    self.history.entry(target).or_default().extend(history);
                }
                (None, Some(from))
            }
            Change::Remove(key) => (None, Some(key)),
        };
        if let Some(vacated) = vacated {
            let is_gone = |key: &String| is_at_or_below(key, vacated) && !self.objects.contains_key(key);
            self.history.retain(|key, _| !is_gone(key));
            self.written_via_master.retain(|key| !is_gone(key));
            // An object that the operation could not see is new to the master at its old key.
            for key in self.objects.keys().filter(|key| is_at_or_below(key, vacated)) {
                self.history.entry(key.clone()).or_default().push((None, now_us));
            }
        }
        if let Some(key) = written {
            self.history.remove(key);
            self.written_via_master.insert(key.clone());
        }
    }

    fn read_store(&mut self) {
        let keys = self.under_store.keys().into_iter().filter(|key| !key.ends_with('/'));
        self.objects = keys.filter_map(|key| Some((key.clone(), self.under_store.content(&key)?))).collect();
        let versions =
            self.objects.iter().filter_map(|(key, content)| Some((self.under_store.version(key)?, content.clone())));
        self.contents.extend(versions);
    }
}

fn is_at_or_below(key: &str, root: &str) -> bool {
    key.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
