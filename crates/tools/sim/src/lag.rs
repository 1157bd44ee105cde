//! The listings of a store that shows each change only after a delay, in pages of random length.

use crate::under_store::URI;
use std::collections::{BTreeMap, VecDeque};
use ufs::{Failure, Key, ObjectInfo, ObjectKind, ObjectVersion, Page, PageToken, UfsError, Verb, VersionPage};

pub struct Lag {
    pub delay_us: u64,
    listed: BTreeMap<String, ObjectVersion>,
    /// Changes that are not listed yet, oldest first.
    pending: VecDeque<(u64, String, Option<ObjectVersion>)>,
}

impl Lag {
    /// Returns the listings of an empty store.
    pub fn new(delay_us: u64) -> Lag {
        Lag { delay_us, listed: BTreeMap::new(), pending: VecDeque::new() }
    }

    pub fn record(&mut self, now_us: u64, key: &str, version: Option<ObjectVersion>) {
        self.pending.push_back((now_us + self.delay_us, key.to_owned(), version));
    }

    pub fn catch_up(&mut self, now_us: u64) {
        let due = self.pending.partition_point(|(due_us, ..)| *due_us <= now_us);
        for (_, key, version) in self.pending.drain(..due) {
            match version {
                Some(version) => self.listed.insert(key, version),
                None => self.listed.remove(&key),
            };
        }
    }

    pub fn has_directory(&self, directory: &Key) -> bool {
        directory.is_root() || self.below(directory).next().is_some()
    }

    pub fn versions(&self, directory: &Key, after: Option<&str>, limit: usize) -> VersionPage {
        let mut rest = self.below(directory).filter(|object| Some(object.key.as_str()) > after).cloned();
        VersionPage { objects: rest.by_ref().take(limit).collect(), more: rest.next().is_some() }
    }

    pub fn page(
        &self,
        directory: &Key,
        after: Option<&str>,
        limit: usize,
        is_recursive: bool,
    ) -> Result<Page, UfsError> {
        if after.is_none() && !self.has_directory(directory) {
            return Err(UfsError::new(Verb::List, URI, Some(directory), Failure::NotFound));
        }
        let mut entries: Vec<ObjectInfo> = Vec::new();
        for object in self.below(directory).filter(|object| object.key != directory.as_str()) {
            let rest = &object.key[directory.as_str().len()..];
            let name = if is_recursive { rest } else { rest.split_inclusive('/').next().unwrap_or(rest) };
            let key = Key::parse(&format!("{directory}{name}")).expect("the simulation uses only valid keys");
            if Some(key.as_str()) > after && entries.last().is_none_or(|last| last.key != key) {
                entries.push(info(key, object));
            }
        }
        let next =
            entries.get(limit - 1).filter(|_| entries.len() > limit).map(|last| PageToken::after(last.key.as_str()));
        entries.truncate(limit);
        Ok(Page { entries, next, ..Page::default() })
    }

    fn below(&self, directory: &Key) -> impl Iterator<Item = &ObjectVersion> {
        self.listed.values().filter(move |object| object.key.starts_with(directory.as_str()))
    }
}

fn info(key: Key, object: &ObjectVersion) -> ObjectInfo {
    let directory = ObjectInfo::dir(key.clone());
    if key.is_dir() {
        return directory;
    }
    let ObjectVersion { length, mtime_ns, fingerprint, .. } = object.clone();
    ObjectInfo { key, kind: ObjectKind::File, length, mtime_ns, fingerprint, ..directory }
}
