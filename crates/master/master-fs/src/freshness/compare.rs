//! Compares one page of an under store's listing with the namespace.
//!
//! A listing may add names, but is only a hint where it contradicts a known inode: it may lag behind a write, and it
//! cannot see a conflicting name on another page. Such paths are looked up before they are reported.

use super::due::Evidence;
use super::outline::{ListedRange, outline};
use super::reconcile::{OBSERVATIONS_PER_ENTRY, Reconciler};
use master_shared::error::Error;
use master_shared::level::{KeyedEntry, Level, Order};
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use master_ufs::stores::store_error;
use meta::{Inode, Observation, Status, UfsEntry};
use std::collections::{BTreeMap, BTreeSet};
use types::{GfsPath, LogIndex, Monotonic, Name};
use ufs::{Failure, Key, ObjectInfo, ObjectVersion, PageToken, Skipped};

/// Keys in a full page.
pub const PAGE_KEYS: usize = 1_000;

/// A directory that is listed in the store.
#[derive(Clone, Debug)]
pub struct Scope {
    pub path: GfsPath,
    /// Empty, or ends in a slash.
    pub key: String,
    pub is_recursive: bool,
}

pub struct Comparison {
    pub(super) reconciler: Reconciler,
    /// The time at which the listing request was sent.
    pub requested_at: Monotonic,
    /// The applied index when the request was sent.
    pub seen: LogIndex,
    /// The store key after which the next page starts.
    pub next: Option<String>,
    pub(super) skipped: Skipped,
    /// In a bucket, the entries of the page, and the keys that it left out.
    pub(super) objects: Vec<ObjectVersion>,
    pub(super) omitted: Vec<ObjectVersion>,
    /// Listed keys, without a final slash, whose name belongs to an inode of the other kind or to a mount point.
    pub(super) mismatched: BTreeSet<String>,
    pub(super) markers: Option<ListedMarkers>,
    /// The listed ranges. The comparison removes the names that the namespace already has.
    pub(super) ranges: Vec<ListedRange>,
    /// The listing reflects all changes up to this log index.
    settled: LogIndex,
    pub(super) is_recursive: bool,
    next_range: usize,
    /// Known directories for which a recursive page has no keys. They are added to `ranges`, so they need no listing of
    /// their own.
    vacant: Vec<ListedRange>,
    /// A stack of the range that is being compared, followed by its subdirectories that the store no longer has.
    walk: Vec<Frame>,
    /// Listed names that have an inode of the other kind, with their ranges.
    conflicts: Vec<(usize, UfsEntry)>,
    /// Contradictions that the listing proves.
    certain: Vec<Observation>,
    /// Contradictions that a lookup must confirm.
    unconfirmed: Vec<Observation>,
    /// Directories to look up once their entries have been processed.
    directories: Vec<GfsPath>,
}

/// The directory markers on a page of a bucket.
pub(super) struct ListedMarkers {
    pub keys: BTreeSet<String>,
    /// The store key after which the page starts. `None` if it starts with the marker of its scope.
    pub after: Option<String>,
    pub may_lag: bool,
}

struct Frame {
    level: Level,
    /// `None` if the store has nothing in the directory.
    range: Option<usize>,
    /// The directory or one above it has changed too recently for the listing to be trusted.
    is_recent: bool,
}

/// The beginning of a page.
#[derive(Clone, Copy)]
pub(super) enum Start<'a> {
    /// After this store key, which is empty for the first page.
    After(&'a str),
    /// See [`ufs::UnderStore::list_unlisted`].
    Unlisted,
}

impl Comparison {
    /// Lists up to `limit` keys after the store key `after`.
    pub async fn list(reconciler: &Reconciler, scope: &Scope, after: &str, limit: usize) -> Result<Comparison, Error> {
        Comparison::list_from(reconciler, scope, Start::After(after), limit).await
    }

    pub(super) async fn list_from(
        reconciler: &Reconciler,
        scope: &Scope,
        start: Start<'_>,
        limit: usize,
    ) -> Result<Comparison, Error> {
        let after = if let Start::After(after) = start { after } else { "" };
        let (fs, store) = (&reconciler.fs, reconciler.store()?);
        let invalid = |error: ufs::KeyError| {
            Error::invalid_key(error.reason(), format!("{} is not a valid name in its store: {error}", scope.path))
        };
        let directory = Key::parse(&scope.key).map_err(invalid)?;
        let capabilities = store.detect_capabilities().await.map_err(store_error)?;
        let (requested_at, seen) = (fs.checks.now(fs.shared()), fs.shared().applied());
        let token = (after > scope.key.as_str()).then(|| PageToken::after(after));
        let listed = match start {
            Start::Unlisted => store.list_unlisted(&directory, limit, scope.is_recursive).await,
            Start::After(_) if scope.is_recursive => store.list_recursive(&directory, token.as_ref(), limit).await,
            Start::After(_) => store.list(&directory, token.as_ref(), limit).await,
        };
        let mut page = match listed {
            Err(error) if matches!(error.failure(), Failure::NotFound | Failure::NotDirectory) => None,
            listed => Some(listed.map_err(store_error)?),
        };
        match &mut page {
            Some(page) => fs.stores.drop_deleted(reconciler.mount.id, &mut page.entries).await?,
            // A file system that has vanished as a whole is an outage, not a deletion. A missing bucket fails the
            // listing.
            None if capabilities.directories => store.check().await.map_err(store_error)?,
            None => {}
        }
        let mut ranges = outline(scope, after, page.as_ref(), capabilities.directories);
        if capabilities.lagging_listings && fs.stores.was_vacated(reconciler.mount.id, &scope.key) {
            ranges[0].exists = !ranges[0].names.is_empty();
        }
        let has_marker =
            page.as_ref().map_or(Some(false), |page| page.has_marker).filter(|_| !capabilities.directories);
        let ufs::Page { entries, next, skipped, omitted, .. } = page.unwrap_or_default();
        let objects: Vec<_> = entries.into_iter().filter(|_| has_marker.is_some()).map(version_of).collect();
        let markers = has_marker.map(|has_marker| {
            let below = objects.iter().map(|it| &it.key).filter(|key| scope.is_recursive && key.ends_with('/'));
            ListedMarkers {
                keys: below.chain(has_marker.then_some(&scope.key)).cloned().collect(),
                after: token.map(|token| token.key().to_owned()),
                may_lag: capabilities.lagging_listings,
            }
        });
        let settled = if capabilities.lagging_listings { fs.checks.settled_index(fs.shared()) } else { seen };
        let (vacant, walk, conflicts, certain, unconfirmed, directories) = Default::default();
        let reconciler = reconciler.clone().with_evidence(Evidence::Page(requested_at));
        let next = next.map(|next| next.key().to_owned());
        let next_range = 0;
        Ok(Comparison {
            reconciler,
            requested_at,
            seen,
            next,
            skipped,
            objects,
            omitted,
            mismatched: BTreeSet::new(),
            markers,
            ranges,
            settled,
            is_recursive: scope.is_recursive,
            next_range,
            vacant,
            walk,
            conflicts,
            certain,
            unconfirmed,
            directories,
        })
    }

    /// Returns the next observations that contradict the namespace. Apply them before the next call: only an empty
    /// directory is reported as absent.
    pub async fn contradictions(&mut self) -> Result<Option<Vec<Observation>>, Error> {
        self.gather().await?;
        if !self.certain.is_empty() || !self.unconfirmed.is_empty() {
            let mut observations = std::mem::take(&mut self.certain);
            observations.extend(self.reconciler.confirm(&std::mem::take(&mut self.unconfirmed)).await?);
            return Ok(Some(observations));
        }
        let Some(depth) = self.directories.iter().map(GfsPath::depth).max() else { return Ok(None) };
        let deepest: Vec<GfsPath> = self.directories.extract_if(.., |path| path.depth() == depth).collect();
        let conflicts =
            self.conflicts.iter().map(|(range, found)| (self.ranges[*range].path.child(&found.name), found));
        let files: BTreeMap<GfsPath, &UfsEntry> = conflicts.filter(|(_, found)| !found.directory).collect();
        let deepest = deepest.into_iter().map(|path| (path.clone(), files.get(&path).copied().cloned())).collect();
        self.reconciler.observe_if_empty(deepest).await.map(Some)
    }

    /// Returns whether one batch holds all contradictions, and needs no more lookups than are sent at once.
    pub(super) async fn has_few_contradictions(&mut self) -> Result<bool, Error> {
        self.gather().await?;
        Ok(!self.is_batch_full() && self.unconfirmed.len() + self.directories.len() <= self.reconciler.concurrency)
    }

    /// Compares known entries until the batch of contradictions is full, or no entry is left.
    async fn gather(&mut self) -> Result<(), Error> {
        let mut visits = 0_usize;
        while !self.is_batch_full() && self.visit().await? {
            visits += 1;
            if visits.is_multiple_of(ENTRIES_PER_STEP) {
                yield_now().await;
            }
        }
        Ok(())
    }

    fn is_batch_full(&self) -> bool {
        (self.certain.len() + self.unconfirmed.len()).max(self.directories.len()) >= OBSERVATIONS_PER_ENTRY
    }

    /// Returns the listed names that the namespace lacks, as indexes of [`Comparison::ranges`] and their entries. Call
    /// it after the last contradiction.
    pub(super) async fn additions(&mut self) -> Result<Vec<(usize, Vec<UfsEntry>)>, Error> {
        for (range, found) in std::mem::take(&mut self.conflicts) {
            if self.reconciler.status(&self.ranges[range].path.child(&found.name)).await?.is_none() {
                self.ranges[range].names.insert(found.name.clone(), found);
            }
        }
        if !self.is_recursive {
            self.drop_false_prefixes().await?;
        }
        let (mut additions, mut added_directories) = (Vec::new(), BTreeSet::new());
        for (number, range) in self.ranges.iter_mut().enumerate() {
            if added_directories.remove(&range.path) || self.reconciler.directory(&range.path).await?.is_some() {
                let items: Vec<UfsEntry> = std::mem::take(&mut range.names).into_values().collect();
                added_directories.extend(items.iter().filter(|it| it.directory).map(|it| range.path.child(&it.name)));
                additions.push((number, items));
            }
        }
        Ok(additions)
    }

    /// Looks up the new directories whose key was deleted during the listing, and drops those that the store lacks.
    /// MinIO can list an object as a prefix while it deletes the object.
    async fn drop_false_prefixes(&mut self) -> Result<(), Error> {
        let Comparison { reconciler, ranges, seen, .. } = self;
        let range = &mut ranges[0];
        let was_deleted = |name: &Name| {
            let key = format!("{}{name}", range.key);
            reconciler.fs.shared().store_changes.lock().was_deleted(reconciler.mount.id, &key, *seen)
        };
        let directories = range.names.values().filter(|found| found.directory && was_deleted(&found.name));
        let mut unconfirmed: BTreeMap<GfsPath, Name> =
            directories.map(|found| (range.path.child(&found.name), found.name.clone())).collect();
        let paths: Vec<GfsPath> = unconfirmed.keys().cloned().collect();
        for observation in reconciler.observe(&paths).await? {
            if observation.found.is_some_and(|found| found.directory) {
                unconfirmed.remove(&observation.path);
            }
        }
        for name in unconfirmed.values() {
            range.names.remove(name);
        }
        Ok(())
    }

    /// Like [`Comparison::additions`], as observations. Directories precede their entries.
    pub async fn added(&mut self) -> Result<Vec<Observation>, Error> {
        let additions = self.additions().await?;
        Ok(additions.iter().flat_map(|(range, items)| self.observations(*range, items)).collect())
    }

    pub(super) fn observations(&self, range: usize, items: &[UfsEntry]) -> Vec<Observation> {
        let path = |found: &UfsEntry| self.ranges[range].path.child(&found.name);
        items
            .iter()
            .map(|found| Observation { path: path(found), found: Some(found.clone()), seen: self.seen })
            .collect()
    }

    /// Compares one known entry. Returns false when none is left.
    async fn visit(&mut self) -> Result<bool, Error> {
        let Some(frame) = self.walk.last_mut() else { return self.open_range().await };
        let (range, is_recent) = (frame.range, frame.is_recent);
        let next = frame.level.next(self.reconciler.fs.shared()).await?;
        let until = range.and_then(|range| self.ranges[range].until.as_deref());
        let Some(KeyedEntry { key, status }) = next.filter(|next| until.is_none_or(|until| next.key.as_str() <= until))
        else {
            self.close_frame().await?;
            return Ok(true);
        };
        // The page may have ended among the keys of this directory that are not valid paths.
        let is_cut_off = until == Some(key.as_str()) && key.ends_with('/');
        let name = status.spot.name.as_ref().expect("an entry has a name");
        match range.map(|range| (range, &mut self.ranges[range])) {
            Some((_, listed)) if key <= listed.after || listed.links.contains(name) => {}
            Some((range, listed)) if listed.names.contains_key(name) => self.compare(range, status, is_recent),
            Some(_) if is_cut_off => {}
            Some(_) | None => self.record_absent(status, is_recent),
        }
        Ok(true)
    }

    async fn open_range(&mut self) -> Result<bool, Error> {
        let Some(range) = self.ranges.get(self.next_range) else {
            self.ranges.append(&mut self.vacant);
            self.next_range = self.ranges.len();
            return Ok(false);
        };
        if let Some(directory) = self.reconciler.directory(&range.path).await? {
            let is_recent = self.reconciler.has_changed_since(&range.path, self.settled).await?;
            let level = Level::open(directory, Order::Keys, "", &range.after);
            self.walk.push(Frame { level, range: Some(self.next_range), is_recent });
        }
        self.next_range += 1;
        Ok(true)
    }

    async fn close_frame(&mut self) -> Result<(), Error> {
        let Some(Frame { level, range, is_recent }) = self.walk.pop() else { return Ok(()) };
        let directory = level.directory().spot.clone();
        if range.is_none_or(|range| !self.ranges[range].exists) {
            self.directories.push(directory.path.clone());
        }
        let Some(range) = range else { return Ok(()) };
        let listed = &mut self.ranges[range];
        listed.names.retain(|name, _| !meta::is_reserved_name(directory.inode.id, name));
        // The inode of these names may sort outside the range, as a file or as a directory.
        let is_at_edge = |name: &&Name| !listed.includes(name.as_str()) || !listed.includes(&format!("{name}/"));
        for name in listed.names.keys().filter(is_at_edge).cloned().collect::<Vec<_>>() {
            if let Some(status) = self.reconciler.status(&directory.path.child(&name)).await? {
                self.compare(range, status, is_recent);
            }
        }
        Ok(())
    }

    /// Compares an inode with the listed entry of its name.
    fn compare(&mut self, range: usize, status: Status, is_recent: bool) {
        let (belongs_to_store, inode) = (self.belongs_to_store(&status), status.spot.inode.clone());
        let ListedRange { names, key, .. } = &mut self.ranges[range];
        let Some((name, found)) = status.spot.name.as_ref().and_then(|name| names.remove_entry(name)) else {
            return;
        };
        if !belongs_to_store || found.directory != inode.is_directory() {
            self.mismatched.insert(format!("{key}{name}"));
        }
        if !belongs_to_store {
            return;
        }
        // A placeholder is reported like a stored file. It stays if its session is still open.
        if !inode.is_in_store() && inode.claimant().is_none() {
            // Inserting a directory again marks it as stored. A file that exists only here hides the object.
            names.extend((found.directory && inode.is_directory()).then_some((name, found)));
        } else if found.directory != inode.is_directory() {
            self.conflicts.push((range, found.clone()));
            match inode.is_directory() {
                // The listed file may be an empty object that a directory takes precedence over. The directory's
                // entries then need a lookup too.
                true if found.length == 0 => self.directories.push(status.spot.path),
                true => self.record_absent(status, true),
                false => self.add_contradiction(status.spot.path, Some(found), true),
            }
        } else if meta::may_differ(&inode, &found) {
            // A marker can differ only in its time, which a lookup of the directory does not report.
            let is_marker = found.directory && self.markers.is_some();
            self.add_contradiction(status.spot.path, Some(found), !is_marker && (is_recent || self.is_recent(&inode)));
        }
    }

    fn record_absent(&mut self, status: Status, is_recent: bool) {
        let is_recent = is_recent || self.is_recent(&status.spot.inode);
        let is_vacant = self.is_recursive && status.spot.inode.is_directory() && self.vacant.len() < PAGE_KEYS;
        if !self.belongs_to_store(&status) || !(status.spot.inode.is_in_store() || is_vacant) {
            return;
        }
        if is_vacant {
            self.vacant.push(ListedRange::new(status.spot.path.clone(), status.spot.key.to_string()));
        }
        if status.spot.inode.is_directory() {
            let level = Level::open(status, Order::Keys, "", "");
            self.walk.push(Frame { level, range: None, is_recent });
        } else {
            self.add_contradiction(status.spot.path, None, is_recent);
        }
    }

    fn add_contradiction(&mut self, path: GfsPath, found: Option<UfsEntry>, needs_lookup: bool) {
        let observations = if needs_lookup { &mut self.unconfirmed } else { &mut self.certain };
        observations.push(Observation { path, found, seen: self.seen });
    }

    /// Returns whether an inode represents something in the listed store. Mount points and system directories do not.
    fn belongs_to_store(&self, status: &Status) -> bool {
        status.spot.mount == self.reconciler.mount.id && !status.spot.inode.extension().hidden
    }

    fn is_recent(&self, inode: &Inode) -> bool {
        inode.changed > self.settled
    }
}

fn version_of(info: ObjectInfo) -> ObjectVersion {
    let ObjectInfo { key, length, mtime_ns, fingerprint, .. } = info;
    ObjectVersion { key: key.into(), length, mtime_ns, fingerprint, version_id: None }
}
