//! A local directory as an under store, accessed on tokio's blocking pool.
//!
//! A file has a temporary name that starts with [`crate::RESERVED_PREFIX`] until it is complete and synced. Symbolic
//! links that lead outside the base directory are not followed.

mod accounts;
mod fail;
mod fuse;
mod list;
pub(crate) mod marker;
mod mutate;
mod read;
mod version;
mod write;

use crate::capability::{Capabilities, Precision};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::property::{Properties, Setting};
use crate::store::{
    Attributes, Condition, ObjectInfo, ObjectKind, Page, PageToken, ReadStream, Removal, UnderStore, WriteOptions,
    Writer,
};
use crate::version::{ObjectVersion, VersionPage};
use accounts::Accounts;
use async_trait::async_trait;
use fail::message_of;
use fuse::FuseMount;
use parking_lot::Mutex;
use std::fs::{self, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use types::{Fingerprint, Mode, UnixMs};

/// A directory on a local or mounted network file system.
///
/// Fingerprints consist of modification time and length. A symbolic link is treated as its target if the target is
/// inside the base. Other links are skipped in listings, and accessing them by name fails.
pub struct LocalStore {
    dir: Arc<BaseDir>,
}

/// Decides whether the directory at a local store's path may be used.
pub trait DirectoryGuard: Send + Sync {
    /// Runs before each call, and may block. With an error, the store counts as unreachable for that reason.
    fn check(&self, directory: &Path) -> Result<(), String>;
}

/// The store's base directory, with the state that blocking tasks share.
struct BaseDir {
    uri: Arc<str>,
    /// The base path as configured. It may not exist yet.
    configured_base: PathBuf,
    /// The canonical base path, resolved on the first successful use.
    base: OnceLock<PathBuf>,
    accounts: Accounts,
    cursors: Mutex<list::Cursors>,
    /// The mount that must contain the base, for CHDFS.
    fuse: Option<FuseMount>,
    guard: Option<Arc<dyn DirectoryGuard>>,
}

impl LocalStore {
    /// Creates a store rooted at the absolute path `base`. Does no IO until the first call.
    pub fn new(base: &Path) -> LocalStore {
        LocalStore::with_uri(format!("file://{}", base.display()), base, None, None)
    }

    /// Like [`LocalStore::new`], for a store whose calls fail while `guard` refuses its directory.
    pub fn guarded(base: &Path, guard: Arc<dyn DirectoryGuard>) -> LocalStore {
        LocalStore::with_uri(format!("file://{}", base.display()), base, None, Some(guard))
    }

    /// Opens an `ofs://` store through the directory at which `chdfs-fuse` mounts the root of that file system.
    pub(crate) fn chdfs(properties: &Properties<'_>) -> Result<LocalStore, UfsError> {
        let mount = properties.text(Setting::FuseDir).map(Path::new).filter(|dir| dir.is_absolute());
        let reason =
            "must be the absolute path at which every master and worker mounts the file system with chdfs-fuse";
        let mount = mount.ok_or_else(|| properties.invalid(Setting::FuseDir, reason))?;
        let uri = properties.uri;
        Ok(LocalStore::with_uri(uri.to_string(), &mount.join(&uri.base), Some(FuseMount::new(mount.to_owned())), None))
    }

    fn with_uri(
        uri: String,
        base: &Path,
        fuse: Option<FuseMount>,
        guard: Option<Arc<dyn DirectoryGuard>>,
    ) -> LocalStore {
        let dir = BaseDir {
            uri: uri.into(),
            configured_base: base.to_owned(),
            base: OnceLock::new(),
            accounts: Accounts::default(),
            cursors: Mutex::default(),
            fuse,
            guard,
        };
        LocalStore { dir: Arc::new(dir) }
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        verb: Verb,
        work: impl FnOnce(&BaseDir) -> Result<T, UfsError> + Send + 'static,
    ) -> Result<T, UfsError> {
        run_blocking(&self.dir, verb, work).await
    }
}

/// Runs `work` on the blocking pool.
async fn run_blocking<T: Send + 'static>(
    dir: &Arc<BaseDir>,
    verb: Verb,
    work: impl FnOnce(&BaseDir) -> Result<T, UfsError> + Send + 'static,
) -> Result<T, UfsError> {
    let inner = dir.clone();
    match tokio::task::spawn_blocking(move || inner.while_mounted(verb, work)).await {
        Ok(outcome) => outcome,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(UfsError::new(
                verb,
                dir.uri.clone(),
                None,
                Failure::Internal { words: "the process is stopping".into() },
            )),
        },
    }
}

impl BaseDir {
    /// Runs `work` unless the guard refuses the directory. Trusts its result only if the FUSE mount, if any, is present
    /// before and after.
    fn while_mounted<T>(&self, verb: Verb, work: impl FnOnce(&BaseDir) -> Result<T, UfsError>) -> Result<T, UfsError> {
        if let Some(Err(words)) = self.guard.as_ref().map(|guard| guard.check(&self.configured_base)) {
            return Err(UfsError::new(verb, self.uri.clone(), None, Failure::Unreachable { words }));
        }
        let Some(fuse) = &self.fuse else { return work(self) };
        let check = || fuse.check().map_err(|failure| UfsError::new(verb, self.uri.clone(), None, failure));
        check()?;
        let outcome = work(self);
        check().map_err(|error| if verb.is_mutation() { error.with_unknown_outcome() } else { error })?;
        outcome
    }

    fn error(&self, verb: Verb, key: &Key, failure: Failure) -> UfsError {
        UfsError::new(verb, self.uri.clone(), Some(key), failure)
    }

    fn io_error(&self, verb: Verb, key: &Key, error: &io::Error) -> UfsError {
        self.error(verb, key, fail::failure_of(error))
    }

    /// Returns the base with links resolved. Fails if it is missing or not a directory.
    fn base(&self, verb: Verb) -> Result<&Path, UfsError> {
        if let Some(base) = self.base.get() {
            return Ok(base);
        }
        let refuse = |message: String| UfsError::new(verb, self.uri.clone(), None, Failure::NoStore { words: message });
        let base = self.configured_base.canonicalize().map_err(|error| refuse(message_of(&error)))?;
        let metadata = fs::metadata(&base).map_err(|error| refuse(message_of(&error)))?;
        if !metadata.is_dir() {
            return Err(refuse("it is not a directory".into()));
        }
        Ok(self.base.get_or_init(|| base))
    }

    /// Returns the path of `key`. Its parent is resolved and must be inside the base, but the last component is not
    /// followed.
    fn locate(&self, verb: Verb, key: &Key) -> Result<PathBuf, UfsError> {
        let base = self.base(verb)?;
        match key.parent() {
            None => Ok(base.to_owned()),
            Some(parent) if parent.is_root() => Ok(base.join(key.name())),
            Some(parent) => {
                Ok(self.resolve_within_base(verb, key, &base.join(parent.to_file().as_str()))?.join(key.name()))
            }
        }
    }

    /// Resolves the links in `path`, and fails if the result is outside the base.
    fn resolve_within_base(&self, verb: Verb, key: &Key, path: &Path) -> Result<PathBuf, UfsError> {
        let resolved = path.canonicalize().map_err(|error| self.io_error(verb, key, &error))?;
        if resolved.starts_with(self.base(verb)?) {
            return Ok(resolved);
        }
        let message = "a symbolic link in the path leads outside of the store".to_owned();
        Err(self.error(verb, key, Failure::Refused { words: message }))
    }

    /// Like [`Dir::resolve`], but returns `None` if the key does not exist.
    fn lookup(&self, verb: Verb, key: &Key) -> Result<Option<(PathBuf, Metadata)>, UfsError> {
        match self.resolve(verb, key) {
            Ok(found) => Ok(Some(found)),
            Err(error) if matches!(error.failure(), Failure::NotFound | Failure::NotDirectory) => {
                self.check_base_exists(verb).map(|()| None)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the path and metadata of the file or directory at `key`, following links within the base.
    fn resolve(&self, verb: Verb, key: &Key) -> Result<(PathBuf, Metadata), UfsError> {
        let mut path = self.locate(verb, key)?;
        let mut metadata = fs::symlink_metadata(&path).map_err(|error| self.io_error(verb, key, &error))?;
        if metadata.is_symlink() {
            path = self.resolve_within_base(verb, key, &path)?;
            metadata = fs::metadata(&path).map_err(|error| self.io_error(verb, key, &error))?;
        }
        if metadata.is_file() || metadata.is_dir() {
            return Ok((path, metadata));
        }
        let message = "it is neither a file nor a directory".to_owned();
        Err(self.error(verb, key, Failure::Refused { words: message }))
    }

    /// Fails if the base is missing. A key may be reported as not found only while the base exists.
    fn check_base_exists(&self, verb: Verb) -> Result<(), UfsError> {
        let no_store = |error: io::Error| {
            UfsError::new(verb, self.uri.clone(), None, Failure::NoStore { words: message_of(&error) })
        };
        fs::metadata(self.base(verb)?).map(drop).map_err(no_store)
    }

    fn info(&self, key: &Key, metadata: &Metadata) -> ObjectInfo {
        let is_dir = metadata.is_dir();
        ObjectInfo {
            key: if is_dir { key.to_dir() } else { key.to_file() },
            kind: if is_dir { ObjectKind::Dir } else { ObjectKind::File },
            length: if is_dir { 0 } else { metadata.len() },
            mtime_ns: Some(mtime_ns(metadata)),
            fingerprint: (!is_dir).then(|| fingerprint_of(metadata)),
            owner: Some(self.accounts.user(metadata.uid())),
            group: Some(self.accounts.group(metadata.gid())),
            mode: Some(mode_of(metadata)),
        }
    }

    fn check_fingerprint(
        &self,
        verb: Verb,
        key: &Key,
        expected: Option<&Fingerprint>,
        metadata: &Metadata,
    ) -> Result<(), UfsError> {
        match expected {
            Some(expected) if *expected != fingerprint_of(metadata) => {
                let found = fingerprint_of(metadata).to_string();
                Err(self.error(verb, key, Failure::Changed { expected: expected.to_string(), found }))
            }
            Some(_) | None => Ok(()),
        }
    }
}

fn mtime_ns(metadata: &Metadata) -> i128 {
    i128::from(metadata.mtime()) * 1_000_000_000 + i128::from(metadata.mtime_nsec())
}

fn fingerprint_of(metadata: &Metadata) -> Fingerprint {
    Fingerprint::Stamp { mtime_ns: mtime_ns(metadata), length: metadata.len() }
}

fn mode_of(metadata: &Metadata) -> Mode {
    Mode::new(u16::try_from(metadata.mode() & 0o7777).expect("12 bits fit in u16"))
}

#[async_trait]
impl UnderStore for LocalStore {
    fn uri(&self) -> &str {
        &self.dir.uri
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            rename: true,
            append: false,
            mtime_precision: Precision::Nanosecond,
            etags: false,
            versions: false,
            conditional_read: true,
            conditional_write: false,
            // chdfs-fuse may check for an existing name only in its own cache.
            exclusive_create: self.dir.fuse.is_none(),
            conditional_delete: false,
            modes: true,
            directories: true,
            lagging_listings: false,
            quirks: types::Quirks::NONE,
        }
    }

    async fn check(&self) -> Result<(), UfsError> {
        self.run_blocking(Verb::Check, |dir| {
            let base = dir.base(Verb::Check)?;
            let listed = fs::read_dir(base).and_then(|mut entries| entries.next().transpose().map(drop));
            let refuse = |error: io::Error| {
                UfsError::new(Verb::Check, dir.uri.clone(), None, Failure::NoStore { words: message_of(&error) })
            };
            listed.map_err(refuse)
        })
        .await
    }

    async fn stat(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        let key = key.clone();
        self.run_blocking(Verb::Stat, move |dir| {
            let found = dir.lookup(Verb::Stat, &key)?.filter(|(_, metadata)| metadata.is_dir() || !key.is_dir());
            Ok(found.map(|(_, metadata)| dir.info(&key, &metadata)))
        })
        .await
    }

    async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        let key = dir.to_dir();
        let after = after.cloned();
        self.run_blocking(Verb::List, move |dir| list::list_level(dir, &key, after.as_ref(), limit)).await
    }

    async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        let key = dir.to_dir();
        let after = after.cloned();
        self.run_blocking(Verb::List, move |dir| list::list_tree(dir, &key, after.as_ref(), limit)).await
    }

    async fn read(
        &self,
        key: &Key,
        range: Range<u64>,
        condition: Option<&Fingerprint>,
    ) -> Result<ReadStream, UfsError> {
        read::open(&self.dir, key, range, condition).await
    }

    async fn write(&self, key: &Key, options: WriteOptions) -> Result<Box<dyn Writer>, UfsError> {
        Ok(Box::new(write::begin(&self.dir, key, options).await?))
    }

    async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError> {
        let key = key.clone();
        let expected = expected.cloned();
        self.run_blocking(Verb::Delete, move |dir| mutate::delete(dir, &key, expected.as_ref())).await
    }

    async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError> {
        let key = dir.to_dir();
        self.run_blocking(Verb::Delete, move |dir| mutate::delete_dir(dir, &key)).await
    }

    async fn make_dir(&self, dir: &Key, mode: Option<Mode>) -> Result<(), UfsError> {
        let key = dir.to_dir();
        self.run_blocking(Verb::MakeDir, move |dir| mutate::make_dir(dir, Verb::MakeDir, &key, mode).map(drop)).await
    }

    async fn rename(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        let from = from.clone();
        let to = to.clone();
        self.run_blocking(Verb::Rename, move |dir| mutate::rename(dir, &from, &to, &Condition::Absent)).await
    }

    async fn copy(&self, from: &Key, to: &Key, expected: Option<&Fingerprint>) -> Result<ObjectInfo, UfsError> {
        let from = from.clone();
        let to = to.clone();
        let expected = expected.cloned();
        self.run_blocking(Verb::Copy, move |dir| write::copy(dir, &from, &to, expected.as_ref(), &Condition::Any)).await
    }

    async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        let key = dir.to_dir();
        let after = after.map(str::to_owned);
        self.run_blocking(Verb::List, move |dir| version::list(dir, &key, after.as_deref(), limit)).await
    }

    async fn stat_version(&self, key: &str) -> Result<Option<ObjectVersion>, UfsError> {
        let key = Key::unchecked(key);
        self.run_blocking(Verb::Stat, move |dir| Ok(version::stat(dir, Verb::Stat, &key)?.map(|(_, found)| found)))
            .await
    }

    async fn copy_version(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        let source = source.clone();
        let to = Key::unchecked(to);
        self.run_blocking(Verb::Copy, move |dir| version::copy(dir, &source, &to)).await
    }

    async fn replace_version(
        &self,
        source: &ObjectVersion,
        to: &str,
        replaced: &ObjectVersion,
    ) -> Result<ObjectVersion, UfsError> {
        let source = source.clone();
        let to = Key::unchecked(to);
        let replaced = replaced.clone();
        self.run_blocking(Verb::Copy, move |dir| version::replace(dir, &source, &to, &replaced)).await
    }

    async fn rename_over(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        let from = from.clone();
        let to = to.clone();
        self.run_blocking(Verb::Rename, move |dir| mutate::rename(dir, &from, &to, &Condition::Any)).await
    }

    async fn delete_versions(&self, objects: &[ObjectVersion]) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
        let objects = objects.to_vec();
        let cancel_token = write::CancelToken::new();
        let _cancel_on_drop = write::CancelOnDrop(cancel_token.clone());
        self.run_blocking(Verb::Delete, move |dir| version::delete(dir, &objects, &cancel_token)).await
    }

    async fn set_attributes(&self, key: &Key, attributes: &Attributes) -> Result<(), UfsError> {
        let (key, attributes) = (key.clone(), attributes.clone());
        self.run_blocking(Verb::SetAttributes, move |dir| mutate::set_attributes(dir, &key, &attributes)).await
    }

    async fn sweep(&self, before: UnixMs) -> Result<u64, UfsError> {
        self.run_blocking(Verb::Sweep, move |dir| write::sweep(dir, before)).await
    }
}
