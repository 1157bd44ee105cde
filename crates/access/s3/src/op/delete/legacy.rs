//! Deletes one key at a time, while a master runs an earlier release.
//!
//! Listings then show only empty directories as keys, so a client that deletes everything it has listed relies on the
//! gateway to remove the directories that become empty, with their markers.

use crate::buckets::Location;
use crate::call::Call;
use crate::error::to_s3;
use client::files::{self, Entry, List, Lookup, Reason};
use client::{Freshness, Remove};
use futures::{FutureExt, StreamExt, stream};
use s3s::S3Result;
use std::collections::BTreeSet;
use types::{GfsPath, Mode};

const PARALLEL_DELETES: usize = 32;
/// The mode of directories that were loaded from an object store.
const LOADED_MODE: Mode = Mode::new(0o755);

pub(super) async fn delete_all(call: &Call, locations: &[Location]) -> Vec<S3Result<()>> {
    let deletes: Vec<_> = locations.iter().map(|location| delete(call, location).boxed()).collect();
    let outcomes: Vec<_> = stream::iter(deletes).buffered(PARALLEL_DELETES).collect().await;
    prune(call, outcomes.iter().flatten().flatten().cloned().collect()).await;
    outcomes.into_iter().map(|outcome| outcome.map(drop)).collect()
}

/// Returns the directory that lost an entry, if any.
async fn delete(call: &Call, location: &Location) -> S3Result<Option<GfsPath>> {
    // Cached metadata is trusted only if it shows that there is something to delete. The delete then finds the current
    // version itself.
    let find = |freshness| call.find(location, Lookup { freshness, ..Lookup::default() });
    if find(Some(Freshness::KNOWN)).await?.is_none() && find(Some(Freshness::CURRENT)).await?.is_none() {
        return Ok(None);
    }
    match call.files.remove(&location.path, Remove::default()).await {
        Ok(()) => Ok(location.path.parent()),
        Err(error) if matches!(error.reason(), Reason::NotFound | Reason::NotEmpty) => Ok(None),
        Err(error) => Err(to_s3(error)),
    }
}

/// Removes empty directories and their empty ancestors, children first. Top-level directories are buckets, and stay.
async fn prune(call: &Call, mut directories: BTreeSet<GfsPath>) {
    while let Some(directory) = directories.pop_last() {
        let Some(parent) = directory.parent().filter(|parent| !parent.is_root()) else { continue };
        match remove_if_unused(call, &directory, &parent).await {
            Ok(removed) => directories.extend(removed.then_some(parent)),
            Err(error) => tracing::debug!(?directory, %error, "keeping the directory of a deleted object"),
        }
    }
}

/// Keeps a directory with an owner or mode of its own, because later objects depend on its permissions.
async fn remove_if_unused(call: &Call, directory: &GfsPath, parent: &GfsPath) -> files::Result<bool> {
    let freshness = Some(Freshness::KNOWN);
    if !call.files.list(directory, &List { limit: 1, freshness, ..List::default() }).await?.entries.is_empty() {
        return Ok(false);
    }
    let lookup = Lookup { freshness, ..Lookup::default() };
    let Entry { status: own, implicit, .. } = call.files.entry_with(directory, lookup).await?;
    let above = call.files.entry_with(parent, lookup).await?.status;
    let is_ordinary = own.folder
        && [call.directory_mode(), LOADED_MODE].contains(&own.mode)
        && ((&own.owner, &own.group) == (&above.owner, &above.group) || (implicit && own.owner == call.user));
    if is_ordinary {
        call.files.remove(directory, Remove::default()).await?;
    }
    Ok(is_ordinary)
}
