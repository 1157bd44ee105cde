//! Executes one step of a rename or delete at the store.
//!
//! A step that changes the store first lists the keys of its page again. That makes it safe to repeat, and keeps it
//! away from objects that another program has written since the manifest was recorded. A first attempt often
//! needs fewer requests; see `design/store-changes.md`.

mod copy;
mod delete;
mod list;
mod native;
mod omitted;
mod presumed;

use super::{Stores, not_leader, parse, store_error};
use crate::lag::CONCURRENT_LOOKUPS;
use futures::{StreamExt, TryStreamExt, stream};
use master_shared::ufs_task::{TaskError, TaskOutput, TreeTask};
use meta::{ManifestPage, RecordedObject, RecordedVersion, TreeOperation, TreePhase};
use std::collections::BTreeMap;
use types::{ErrorKind, MountId, OperationId, Reason, Term};
use ufs::{ObjectVersion, UnderStore};

/// Objects in one listing request, and so in one manifest page.
const PAGE_OBJECTS: usize = 1_000;

struct Step<'a> {
    stores: &'a Stores,
    store: &'a dyn UnderStore,
    mount: MountId,
    tree: &'a TreeOperation,
    operation: Option<OperationId>,
    page: &'a ManifestPage,
    term: Term,
    /// Whether this is the first attempt at the step, and its caller is waiting.
    is_first: bool,
    /// The same, for a step on a single file.
    is_first_on_file: bool,
}

#[derive(Clone, Copy)]
enum Side {
    Source,
    Target,
}

pub(super) async fn run(stores: &Stores, task: &TreeTask) -> Result<TaskOutput, TaskError> {
    let store = stores.get(task.mount)?;
    store.detect_capabilities().await.map_err(store_error)?;
    let is_first = !task.is_retry && task.has_caller;
    let step = Step {
        stores,
        store: &*store,
        mount: task.mount,
        tree: &task.tree,
        operation: task.operation,
        page: &task.page,
        term: stores.shared.term(),
        is_first,
        is_first_on_file: is_first && !task.tree.source.key.ends_with('/'),
    };
    let output = match &task.tree.phase {
        TreePhase::Listing { after } => step.list(after.as_deref()).await,
        TreePhase::Renaming => step.rename_natively(task).await,
        TreePhase::Copying { .. } => step.copy(task).await,
        TreePhase::Deleting { .. } => step.delete_sources(task).await,
        TreePhase::RollingBack { .. } => step.delete_copies().await,
        TreePhase::Renewing { .. } | TreePhase::Pruning { .. } => unreachable!("these phases change only metadata"),
    }?;
    step.remove_empty_directories(&output).await;
    Ok(output)
}

impl Step<'_> {
    /// Checks the leader lease, which must precede every change. Also fails if this master has lost and regained
    /// leadership during the step.
    fn check_lease(&self) -> Result<(), TaskError> {
        if self.stores.shared.term() == self.term { self.stores.check_lease() } else { Err(not_leader()) }
    }

    /// Returns whether the caller has asked to stop the operation, which it can do at any time during the step.
    fn is_stopped(&self) -> bool {
        self.stores.shared.stop_requests.contains(self.tree, self.operation)
    }

    fn key(&self, side: Side, recorded: &str) -> String {
        match side {
            Side::Source => recorded.to_owned(),
            Side::Target => self.tree.target_key(recorded),
        }
    }

    /// Finds the current version at the key of each object of the page. Cost: normally one request.
    async fn observe(&self, side: Side) -> Result<Vec<Option<ObjectVersion>>, TaskError> {
        let prefix = self.key(side, &self.tree.source.key);
        let mut found = vec![None; self.page.objects.len()];
        let mut in_prefix = BTreeMap::new();
        for (number, object) in self.page.objects.iter().enumerate() {
            let key = self.key(side, &object.key);
            if prefix.ends_with('/') && key.starts_with(&prefix) {
                in_prefix.insert(key, number);
            } else {
                found[number] = self.store.stat_version(&key).await.map_err(store_error)?;
            }
        }
        let Some((last, _)) = in_prefix.last_key_value() else { return Ok(found) };
        let directory = parse(&prefix)?;
        let mut after = self.page.after.as_ref().map(|after| self.key(side, after));
        while after.as_ref().is_none_or(|after| after < last) {
            let page =
                self.store.list_versions(&directory, after.as_deref(), PAGE_OBJECTS).await.map_err(store_error)?;
            after = page.objects.last().map(|object| object.key.clone()).or(after);
            for object in page.objects {
                if let Some(number) = in_prefix.get(&object.key) {
                    found[*number] = Some(object);
                }
            }
            if !page.more {
                break;
            }
        }
        if self.store.capabilities().lagging_listings {
            in_prefix.retain(|_, number| !is_as_expected(side, &self.page.objects[*number], found[*number].as_ref()));
            let current = self.look_up(in_prefix.keys()).await?;
            in_prefix.values().zip(current).for_each(|(number, current)| found[*number] = current);
        }
        Ok(found)
    }

    /// Finds the current version at each key. Cost: one request per key.
    async fn look_up(&self, keys: impl Iterator<Item = &String>) -> Result<Vec<Option<ObjectVersion>>, TaskError> {
        let lookups: Vec<_> = keys.map(|key| self.store.stat_version(key)).collect();
        stream::iter(lookups).buffered(CONCURRENT_LOOKUPS).try_collect().await.map_err(store_error)
    }

    fn target_exists(&self, key: &str) -> TaskError {
        let message = format!("{}/{key} already exists in the under store", self.store.uri());
        TaskError { kind: ErrorKind::AlreadyExists, reason: Reason::Other, message }
    }
}

/// Returns whether a listing matches the manifest's record of an object. A mismatch needs a lookup if listings can lag.
fn is_as_expected(side: Side, object: &RecordedObject, listed: Option<&ObjectVersion>) -> bool {
    match (side, &object.copy) {
        (Side::Source, _) => is_unchanged(listed, &object.version),
        (Side::Target, Some(copy)) => is_unchanged(listed, &copy.version),
        (Side::Target, None) => listed.is_none(),
    }
}

fn recorded(object: ObjectVersion) -> RecordedVersion {
    let ObjectVersion { length, mtime_ns, fingerprint, version_id, key: _ } = object;
    RecordedVersion { length, mtime_ns, fingerprint, version_id }
}

fn at_key(key: &str, version: &RecordedVersion) -> ObjectVersion {
    let RecordedVersion { length, mtime_ns, fingerprint, version_id } = version.clone();
    ObjectVersion { key: key.to_owned(), length, mtime_ns, fingerprint, version_id }
}

fn is_unchanged(current: Option<&ObjectVersion>, version: &RecordedVersion) -> bool {
    current.is_some_and(|current| current.is_same_version(&at_key("", version)))
}
