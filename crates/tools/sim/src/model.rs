//! A sequential reference model of one test directory.

use crate::calls::{Call, Refusal, ReportedEntry, Response};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The owner of newly created files and directories.
const ROOT_OWNER: Option<u64> = Some(0);

/// A file or directory in the model.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Item {
    pub directory: bool,
    /// The file id, or 0 until a response has reported it.
    pub id: i64,
    /// The length in bytes, or `None` for a directory or an incomplete file.
    pub length: Option<i64>,
    /// The owner's number, or `None` for an item from the under store until a response has reported it.
    pub owner: Option<u64>,
    /// Whether the item was in the under store from the start. Such an item may expire and be reloaded with a new id.
    pub is_from_store: bool,
}

impl Item {
    fn created(directory: bool, id: i64) -> Item {
        Item { directory, id, length: None, owner: ROOT_OWNER, is_from_store: false }
    }

    /// Returns an item from the under store: a file of this length, or a directory for `None`.
    fn from_store(length: Option<i64>) -> Item {
        Item { directory: length.is_none(), id: 0, length, owner: None, is_from_store: true }
    }
}

/// All items of a test directory, by path. The test directory itself always exists.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State(Rc<BTreeMap<String, Item>>);

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(ancestor, _)| ancestor)
}

fn is_within(path: &str, ancestor: &str) -> bool {
    ancestor.is_empty() || path == ancestor || path.strip_prefix(ancestor).is_some_and(|rest| rest.starts_with('/'))
}

impl State {
    /// Returns a state with these under-store files, given as path and length, and their parent directories.
    pub fn with_files(files: &[(String, i64)]) -> State {
        let mut items = BTreeMap::new();
        for (path, length) in files {
            items.insert(path.clone(), Item::from_store(Some(*length)));
            let ancestor = parent(path);
            if !ancestor.is_empty() {
                items.insert(ancestor.to_owned(), Item::from_store(None));
            }
        }
        State(Rc::new(items))
    }

    fn is_directory(&self, path: &str) -> bool {
        path.is_empty() || self.0.get(path).is_some_and(|item| item.directory)
    }

    /// Returns the refusals that a missing or non-directory ancestor of `path` justifies.
    fn ancestor_refusals(&self, path: &str) -> Vec<Refusal> {
        let mut ancestor = parent(path);
        let mut refusals = Vec::new();
        while !ancestor.is_empty() {
            match self.0.get(ancestor) {
                None => refusals.push(Refusal::NotFound),
                Some(item) if !item.directory => refusals.extend([Refusal::NotFound, Refusal::Precondition]),
                Some(_) => {}
            }
            ancestor = parent(ancestor);
        }
        refusals
    }

    fn create_refusals(&self, path: &str) -> Vec<Refusal> {
        let mut refusals = self.ancestor_refusals(path);
        if path.is_empty() || self.0.contains_key(path) {
            refusals.push(Refusal::AlreadyExists);
        }
        refusals
    }

    fn lookup_refusals(&self, path: &str) -> Vec<Refusal> {
        let mut refusals = self.ancestor_refusals(path);
        if !path.is_empty() && !self.0.contains_key(path) {
            refusals.push(Refusal::NotFound);
        }
        refusals
    }

    /// Returns the state after `call`, or `None` if `response` is impossible in this state. Without a response, returns
    /// the state after the call takes effect, or `None` if the call would be refused.
    pub fn step(&self, call: &Call, response: Option<&Response>) -> Option<State> {
        let refusals = self.valid_refusals(call);
        match response {
            Some(Response::Refused(Refusal::Precondition)) if self.may_find_unloaded(call) => Some(self.clone()),
            Some(Response::Refused(reason)) => refusals.contains(reason).then(|| self.clone()),
            Some(_) | None if !refusals.is_empty() => None,
            response => self.apply(call, response),
        }
    }

    /// Returns whether `call` is a checked removal that may find under-store objects whose metadata was never loaded or
    /// has expired.
    fn may_find_unloaded(&self, call: &Call) -> bool {
        let Call::Remove { path, unchecked: false } = call else { return false };
        let is_below = |item_path: &str| item_path != path && is_within(item_path, path);
        self.0.iter().any(|(item_path, item)| {
            item.is_from_store && (is_below(item_path) || (item.directory && item_path == path))
        })
    }

    fn valid_refusals(&self, call: &Call) -> Vec<Refusal> {
        match call {
            Call::Create { path } | Call::MakeDirectory { path } => self.create_refusals(path),
            Call::Remove { path, .. } | Call::SetOwner { path, .. } | Call::Status { path } | Call::List { path } => {
                self.lookup_refusals(path)
            }
            Call::Complete { file, .. } => match self.path_of_file(*file) {
                Some(_) => Vec::new(),
                None => vec![Refusal::NotFound],
            },
            Call::Rename { from, to } => {
                let mut refusals = self.lookup_refusals(from);
                if from != to && is_within(to, from) {
                    refusals.push(Refusal::Invalid);
                }
                refusals.extend(self.create_refusals(to));
                refusals
            }
        }
    }

    fn path_of_file(&self, id: i64) -> Option<String> {
        self.0.iter().find(|(_, item)| item.id == id && !item.directory).map(|(path, _)| path.clone())
    }

    fn apply(&self, call: &Call, response: Option<&Response>) -> Option<State> {
        let mut next = self.clone();
        let items = Rc::make_mut(&mut next.0);
        match (call, response) {
            (Call::Create { path }, Some(Response::Created(id))) => {
                items.insert(path.clone(), Item::created(false, *id));
            }
            (Call::Create { path }, Some(Response::Vanished) | None) => {
                items.insert(path.clone(), Item::created(false, 0));
            }
            (Call::MakeDirectory { path }, Some(Response::Done) | None) => {
                items.insert(path.clone(), Item::created(true, 0));
            }
            (Call::Complete { file, length, .. }, Some(Response::Done) | None) => {
                let path = self.path_of_file(*file)?;
                items.get_mut(&path)?.length = Some(*length);
            }
            (Call::Remove { path, .. }, Some(Response::Done) | None) => {
                items.retain(|item_path, _| !is_within(item_path, path));
            }
            (Call::SetOwner { path, owner, recursive }, Some(Response::Done) | None) => {
                // An object that is owned like this directory may have expired, and then inherits the new owner.
                let old = items.get(path).and_then(|item| item.owner);
                for (_, item) in items.iter_mut().filter(|(item_path, _)| is_within(item_path, path)) {
                    if item.is_from_store && (old.is_none() || item.owner == old) {
                        item.owner = None;
                    }
                }
                let is_target = |item_path: &str| item_path == path || (*recursive && is_within(item_path, path));
                items
                    .iter_mut()
                    .filter(|(item_path, _)| is_target(item_path))
                    .for_each(|(_, item)| item.owner = Some(*owner));
            }
            (Call::Rename { from, to }, Some(Response::Done) | None) => {
                let moved: Vec<String> = items.keys().filter(|item_path| is_within(item_path, from)).cloned().collect();
                for item_path in moved {
                    let item = items.remove(&item_path)?;
                    items.insert(format!("{to}{}", &item_path[from.len()..]), item);
                }
            }
            (Call::Status { path }, Some(Response::Entry(reported))) => {
                if path.is_empty() {
                    return reported.directory.then_some(next);
                }
                reconcile(items, path, reported)?;
            }
            (Call::List { path }, Some(Response::Entries(reported))) => {
                let names: Vec<String> = if self.is_directory(path) {
                    let is_child = |item_path: &&String| !item_path.is_empty() && parent(item_path) == path;
                    items.keys().filter(is_child).cloned().collect()
                } else {
                    vec![path.clone()]
                };
                let mut expected: Vec<&str> = names
                    .iter()
                    .map(|item_path| item_path.rsplit_once('/').map_or(item_path.as_str(), |(_, name)| name))
                    .collect();
                expected.sort_unstable();
                if !expected.iter().eq(reported.iter().map(|entry| &entry.name).collect::<Vec<_>>()) {
                    return None;
                }
                for item_path in &names {
                    let name = item_path.rsplit_once('/').map_or(item_path.as_str(), |(_, name)| name);
                    reconcile(items, item_path, reported.iter().find(|entry| entry.name == name)?)?;
                }
            }
            (Call::Status { .. } | Call::List { .. }, None) => {}
            (call, Some(response)) => unreachable!("{call:?} cannot return {response:?}"),
        }
        Some(next)
    }
}

/// Returns `Some` if the item at `path` is consistent with `reported`, and then adopts the reported id and owner.
fn reconcile(items: &mut BTreeMap<String, Item>, path: &str, reported: &ReportedEntry) -> Option<()> {
    let is_id_taken = items.iter().any(|(item_path, item)| item.id == reported.id && item_path != path);
    let item = items.get_mut(path)?;
    let same_id = item.id == reported.id || ((item.id == 0 || item.is_from_store) && !is_id_taken);
    if !same_id || item.directory != reported.directory || item.length != reported.length {
        return None;
    }
    if *item.owner.get_or_insert(reported.owner) != reported.owner {
        return None;
    }
    item.id = reported.id;
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(path: &str) -> Call {
        Call::Create { path: path.into() }
    }

    #[test]
    fn names_are_unique_and_renames_move_whole_trees() {
        let state = State::default();
        let state =
            state.step(&Call::MakeDirectory { path: "d".into() }, Some(&Response::Done)).expect("the name is free");
        let state = state.step(&create("d/f"), Some(&Response::Created(7))).expect("the name is free");
        assert_eq!(state.step(&create("d/f"), Some(&Response::Created(8))), None);
        assert!(state.step(&create("d/f"), Some(&Response::Refused(Refusal::AlreadyExists))).is_some());
        let rename = Call::Rename { from: "d".into(), to: "e".into() };
        let state = state.step(&rename, Some(&Response::Done)).expect("the target is free");
        let reported = ReportedEntry { name: "f".into(), id: 7, directory: false, owner: 0, length: None };
        let stat = Call::Status { path: "e/f".into() };
        assert!(state.step(&stat, Some(&Response::Entry(reported.clone()))).is_some());
        assert_eq!(
            state.step(&stat, Some(&Response::Entry(ReportedEntry { id: 9, ..reported.clone() }))),
            None,
            "a different id is rejected"
        );
        assert_eq!(state.step(&stat, Some(&Response::Refused(Refusal::NotFound))), None);
        let set_owner = Call::SetOwner { path: "e".into(), owner: 5, recursive: true };
        let state = state.step(&set_owner, Some(&Response::Done)).expect("the directory exists");
        assert_eq!(state.step(&stat, Some(&Response::Entry(reported.clone()))), None, "the old owner is rejected");
        assert!(state.step(&stat, Some(&Response::Entry(ReportedEntry { owner: 5, ..reported }))).is_some());
        let gone = state
            .step(&Call::Remove { path: "e".into(), unchecked: true }, Some(&Response::Done))
            .expect("the directory exists");
        assert_eq!(gone, State::default());
    }

    #[test]
    fn checked_removal_may_be_refused_only_for_store_backed_contents() {
        let removal = |path: &str| Call::Remove { path: path.into(), unchecked: false };
        let refused = |state: &State, path| state.step(&removal(path), Some(&Response::Refused(Refusal::Precondition)));
        let state = State::with_files(&[("f".to_owned(), 3)]);
        let state =
            state.step(&Call::MakeDirectory { path: "d".into() }, Some(&Response::Done)).expect("the name is free");
        assert!(refused(&state, "f").is_none() && refused(&state, "d").is_none());
        let rename = Call::Rename { from: "f".into(), to: "d/f".into() };
        let state = state.step(&rename, Some(&Response::Done)).expect("the target is free");
        assert!(refused(&state, "d").is_some(), "the moved file may have expired");
        assert!(refused(&state, "d/f").is_none());
    }
}
