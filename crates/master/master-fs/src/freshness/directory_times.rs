//! Finds the times of the directories that a listing has discovered, so that they can be sorted by age.
//!
//! A bucket lists subdirectories without a time. One recursive page dates those that it reaches, and loads no names.
//! The others keep the time of the listing until their entries are loaded.

use super::compare::{Comparison, PAGE_KEYS, Scope};
use super::ranges::just_before;
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use master_ufs::stores::store_error;
use master_ufs::tasks::lookup::to_found;
use meta::{Observation, Status};
use types::{GfsPath, Name};
use ufs::{Key, ObjectInfo, PageToken};

struct NewDirectory {
    path: GfsPath,
    key: Key,
}

impl Comparison {
    /// Dates the subdirectories that this page of one level has loaded. Cost: one request if there are several. A
    /// single one already sorts after its known siblings.
    pub(super) async fn date_new_directories(&self, scope: &Scope) -> Result<(), Error> {
        let directories = self.new_directories(scope).await?;
        let [first, _, ..] = directories.as_slice() else { return Ok(()) };
        let Ok(parent) = Key::parse(&scope.key) else { return Ok(()) };
        let after = PageToken::after(&just_before(first.key.as_str()));
        let store = self.reconciler.store()?;
        let seen = self.reconciler.fs.shared().applied();
        let listing = store.list_recursive(&parent, Some(&after), PAGE_KEYS);
        let page = self.reconciler.fs.with_request_timeout(listing).await?.map_err(store_error)?;
        let mut observations = Vec::new();
        for NewDirectory { path, key } in directories {
            // The newest objects of this directory may be on the next page.
            if page.next.as_ref().is_some_and(|next| next.key().starts_with(key.as_str())) {
                break;
            }
            let mtime_ns = newest_below(&page.entries, &key);
            if let Some(found) = to_found(&ObjectInfo { mtime_ns, ..ObjectInfo::dir(key) }) {
                observations.push(Observation { path, found: Some(found), seen });
            }
        }
        self.reconciler.apply(&observations).await.map(drop)
    }

    async fn new_directories(&self, scope: &Scope) -> Result<Vec<NewDirectory>, Error> {
        let is_new = |status: &Status| status.spot.inode.is_undated() && status.spot.inode.changed > self.seen;
        let mut directories = Vec::new();
        for (object, number) in self.objects.iter().zip(1_usize..) {
            if object.key.ends_with('/')
                && let Ok(key) = Key::parse(&object.key)
                && let Ok(name) = Name::new(key.name())
                && let Ok(path) = scope.path.join(&name)
                && self.reconciler.directory(&path).await?.as_ref().is_some_and(is_new)
            {
                directories.push(NewDirectory { path, key });
            }
            if number.is_multiple_of(ENTRIES_PER_STEP) {
                yield_now().await;
            }
        }
        Ok(directories)
    }
}

/// Returns the newest time at or below `directory`, in nanoseconds. `objects` is sorted by key.
fn newest_below(objects: &[ObjectInfo], directory: &Key) -> Option<i128> {
    let start = objects.partition_point(|object| object.key.as_str() < directory.as_str());
    let below = objects[start..].iter().take_while(|object| object.key.as_str().starts_with(directory.as_str()));
    below.filter_map(|object| object.mtime_ns).max()
}
