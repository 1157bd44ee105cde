//! HDFS as an under store, over its native protocol.
//!
//! A file is written under a temporary name in the base directory, closed, and then renamed into place. Versions are
//! identified by modification time and length. `design/under-stores.md` explains how open files are
//! handled.

mod fail;
mod file;
mod list;
mod namenode;
mod options;
pub mod principal;
mod read;
mod site;
mod tail;
mod upload;
mod write;

use crate::capability::{Capabilities, Precision};
use crate::error::{Failure, UfsError, Verb};
use crate::hierarchy::{Batch, Hierarchy, check_file, check_rename, version_of};
use crate::key::Key;
use crate::property::Properties;
use crate::store::{
    Attributes, Condition, ObjectInfo, ObjectKind, Page, PageToken, ReadStream, Removal, UnderStore, WriteOptions,
    Writer,
};
use crate::version::{ObjectVersion, VersionPage};
use async_trait::async_trait;
use futures::TryStreamExt;
use hdfs_native::client::FileStatus;
use namenode::NameNode;
use options::Options;
use std::ops::Range;
use std::sync::Arc;
use types::{Fingerprint, Mode, UnixMs};

/// The mode of directories that are created implicitly.
const DIRECTORY_MODE: u32 = 0o755;

/// A directory in HDFS.
pub(crate) struct HdfsStore(Arc<Hdfs>);

/// The state that the store shares with its readers and writers.
struct Hdfs {
    uri: Arc<str>,
    /// The absolute path of the base directory, with a trailing slash.
    base: String,
    namenode: NameNode,
    windows: list::Windows,
}

impl HdfsStore {
    /// Reads the configuration files, but does not connect yet.
    pub fn open(properties: &Properties<'_>) -> Result<HdfsStore, UfsError> {
        let uri = properties.uri;
        let namenode =
            NameNode::new(Options::from_properties(properties)?).map_err(|reason| properties.refuse(reason))?;
        let base = if uri.base.is_empty() { "/".to_owned() } else { format!("/{}/", uri.base) };
        Ok(HdfsStore(Arc::new(Hdfs { uri: uri.to_string().into(), base, namenode, windows: list::Windows::default() })))
    }

    fn tree(&self) -> &dyn Hierarchy {
        &*self.0
    }

    /// Copies through this process, because HDFS has no server-side copy.
    async fn copy_file(&self, source: &ObjectInfo, to: &Key, condition: Condition) -> Result<ObjectInfo, UfsError> {
        let mut body = self.read(&source.key, 0..source.length, source.fingerprint.as_ref()).await?.body;
        let mut writer = self.write(to, WriteOptions { condition, mode: source.mode, ..Default::default() }).await?;
        while let Some(bytes) = body.try_next().await? {
            writer.write(bytes).await?;
        }
        writer.finish().await
    }

    /// Returns the entry of `source`, which must still be that version.
    async fn copy_source(&self, source: &ObjectVersion) -> Result<ObjectInfo, UfsError> {
        let key = Key::unchecked(&source.key);
        let fail = |failure| self.0.error(Verb::Copy, &key, failure);
        let found = self.0.entry(Verb::Copy, &key).await?.filter(|found| found.key == key);
        let found = found.ok_or_else(|| fail(Failure::NotFound))?;
        source.check(&version_of(found.clone())).map_err(fail)?;
        Ok(found)
    }

    async fn move_entry(&self, from: &Key, to: &Key, replace: bool) -> Result<(), UfsError> {
        let moved = async {
            check_rename(from, to)?;
            self.0.rename(&self.0.path(from)?, to, replace).await
        };
        moved.await.map_err(|failure| {
            let key = if failure == Failure::AlreadyExists { to } else { from };
            self.0.error(Verb::Rename, key, failure)
        })
    }
}

impl Hdfs {
    fn error(&self, verb: Verb, key: &Key, failure: Failure) -> UfsError {
        UfsError::new(verb, self.uri.clone(), Some(key), failure)
    }

    /// Returns the absolute path of a key. Fails for names that HDFS cannot store.
    fn path(&self, key: &Key) -> Result<String, Failure> {
        let path = format!("{}{key}", self.base);
        // Paths below /.reserved address any inode by its id, without the permissions of its parents.
        if path.contains(':') || path.split('/').nth(1) == Some(".reserved") {
            return Err(Failure::BadRequest { words: crate::reason::HDFS_NAME.to_owned() });
        }
        Ok(path.strip_suffix('/').filter(|trimmed| !trimmed.is_empty()).unwrap_or(&path).to_owned())
    }

    /// Returns the entry of this name. Reports it as missing only if the base directory exists, and fails otherwise.
    async fn find(&self, key: &Key) -> Result<Option<ObjectInfo>, Failure> {
        if !key.is_root()
            && let Ok(path) = self.path(key)
            && let Some(status) = self.namenode.status(&path).await?
        {
            return Ok(Some(info(key, status)));
        }
        let base = self.base_status().await?;
        Ok(key.is_root().then(|| info(key, base)))
    }

    async fn base_status(&self) -> Result<FileStatus, Failure> {
        let base = self.namenode.status(&self.path(&Key::root())?).await?.filter(|status| status.isdir);
        base.ok_or_else(|| Failure::NoStore { words: format!("HDFS has no directory {}", self.base) })
    }

    /// Renames the absolute path `from`, and creates missing parents of `to`.
    async fn rename(&self, from: &str, to: &Key, replace: bool) -> Result<(), Failure> {
        let target = self.path(to)?;
        match self.namenode.rename(from, &target, replace).await {
            // The NameNode reports a missing source and a missing parent alike.
            Err(Failure::NotFound) if self.namenode.status(from).await?.is_some() => {
                self.make_parents(to).await?;
                self.namenode.rename(from, &target, replace).await
            }
            outcome => outcome,
        }
    }

    async fn make_parents(&self, key: &Key) -> Result<(), Failure> {
        match key.parent().filter(|parent| !parent.is_root()) {
            Some(parent) => self.namenode.make_dirs(&self.path(&parent)?, DIRECTORY_MODE).await,
            None => Ok(()),
        }
    }

    async fn make_dir(&self, dir: &Key, mode: Option<Mode>) -> Result<(), Failure> {
        // A base directory that has vanished must not come back empty as a side effect.
        if !dir.is_root() {
            self.base_status().await?;
        }
        // HDFS would give the mode to the new parents too.
        if mode.is_some() {
            self.make_parents(dir).await?;
        }
        self.namenode.make_dirs(&self.path(dir)?, mode.map_or(DIRECTORY_MODE, permission)).await
    }

    async fn set_attributes(&self, key: &Key, attributes: &Attributes) -> Result<(), Failure> {
        let path = self.path(key)?;
        self.namenode.set_owner(&path, attributes.owner.as_deref(), attributes.group.as_deref()).await?;
        match attributes.mode {
            Some(mode) => self.namenode.set_permission(&path, permission(mode)).await,
            None => Ok(()),
        }
    }
}

/// HDFS has a sticky bit, but no set-id bits.
fn permission(mode: Mode) -> u32 {
    u32::from(mode.bits()) & 0o1777
}

fn info(key: &Key, status: FileStatus) -> ObjectInfo {
    let length = if status.isdir { 0 } else { u64::try_from(status.length).expect("a length fits 64 bits") };
    let mtime_ns = i128::from(status.modification_time) * 1_000_000;
    // The NameNode does not count the block that is being written, so an open file seems to end at a block boundary.
    let may_be_open = length == 0 || status.blocksize.is_some_and(|block_bytes| length.is_multiple_of(block_bytes));
    let fingerprint =
        if may_be_open { Fingerprint::provisional(mtime_ns, length) } else { Fingerprint::Stamp { mtime_ns, length } };
    ObjectInfo {
        key: if status.isdir { key.to_dir() } else { key.to_file() },
        kind: if status.isdir { ObjectKind::Dir } else { ObjectKind::File },
        length,
        mtime_ns: Some(mtime_ns),
        fingerprint: (!status.isdir).then_some(fingerprint),
        owner: Some(status.owner),
        group: Some(status.group),
        // Higher bits flag ACLs, encryption and erasure coding.
        mode: Some(Mode::new(status.permission & 0o1777)),
    }
}

#[async_trait]
impl Hierarchy for Hdfs {
    fn base_uri(&self) -> &str {
        &self.uri
    }

    async fn entry(&self, verb: Verb, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        self.find(key).await.map_err(|failure| self.error(verb, key, failure))
    }

    async fn children(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<Batch, UfsError> {
        list::children(self, dir, after, limit).await.map_err(|failure| self.error(Verb::List, dir, failure))
    }

    async fn remove(&self, key: &Key) -> Result<Removal, UfsError> {
        let deleted = async { self.namenode.delete(&self.path(key)?).await };
        deleted.await.map_err(|failure| self.error(Verb::Delete, key, failure))
    }
}

#[async_trait]
impl UnderStore for HdfsStore {
    fn uri(&self) -> &str {
        &self.0.uri
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            rename: true,
            append: false,
            mtime_precision: Precision::Millisecond,
            etags: false,
            versions: false,
            conditional_read: false,
            conditional_write: false,
            exclusive_create: true,
            conditional_delete: false,
            modes: true,
            directories: true,
            lagging_listings: false,
            quirks: types::Quirks::NONE,
        }
    }

    async fn check(&self) -> Result<(), UfsError> {
        let checked = async {
            self.0.base_status().await?;
            self.0.namenode.list(&self.0.path(&Key::root())?).next().await.map(drop)
        };
        checked.await.map_err(|failure| self.0.error(Verb::Check, &Key::root(), failure))
    }

    async fn stat(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        self.tree().stat(Verb::Stat, key).await
    }

    async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.tree().list(dir, after, limit).await
    }

    async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.tree().list_recursive(dir, after, limit).await
    }

    async fn read(
        &self,
        key: &Key,
        range: Range<u64>,
        condition: Option<&Fingerprint>,
    ) -> Result<ReadStream, UfsError> {
        read::open(&self.0, key, range, condition).await.map_err(|failure| self.0.error(Verb::Read, key, failure))
    }

    /// Every range is verified against the DataNode's checksums.
    fn splits_whole_read(&self, _: &Fingerprint) -> bool {
        true
    }

    async fn write(&self, key: &Key, options: WriteOptions) -> Result<Box<dyn Writer>, UfsError> {
        let writer = write::begin(&self.0, key, options).await;
        Ok(Box::new(writer.map_err(|failure| self.0.error(Verb::Write, key, failure))?))
    }

    async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError> {
        self.tree().delete(key, expected).await
    }

    async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError> {
        self.tree().delete_dir(dir).await
    }

    async fn make_dir(&self, dir: &Key, mode: Option<Mode>) -> Result<(), UfsError> {
        self.0.make_dir(dir, mode).await.map_err(|failure| self.0.error(Verb::MakeDir, dir, failure))
    }

    async fn rename(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        self.move_entry(from, to, false).await
    }

    async fn rename_over(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        self.move_entry(from, to, true).await
    }

    async fn copy(&self, from: &Key, to: &Key, expected: Option<&Fingerprint>) -> Result<ObjectInfo, UfsError> {
        let fail = |failure| self.0.error(Verb::Copy, from, failure);
        let source = self.tree().stat(Verb::Copy, from).await?.ok_or_else(|| fail(Failure::NotFound))?;
        check_file(&source, expected).map_err(fail)?;
        self.copy_file(&source, to, Condition::Any).await
    }

    async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        self.tree().list_versions(dir, after, limit).await
    }

    async fn stat_version(&self, key: &str) -> Result<Option<ObjectVersion>, UfsError> {
        self.tree().stat_version(Verb::Stat, key).await
    }

    async fn copy_version(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        let source = self.copy_source(source).await?;
        let to = Key::unchecked(to);
        let already_exists = || self.0.error(Verb::Copy, &to, Failure::AlreadyExists);
        if self.0.entry(Verb::Copy, &to).await?.is_some() {
            return Err(already_exists());
        }
        if source.key.is_dir() {
            return self.make_dir(&to, source.mode).await.map(|()| version_of(ObjectInfo::dir(to.clone())));
        }
        match self.copy_file(&source, &to, Condition::Absent).await {
            Err(error) if error.is_changed() && error.key() == Some(&to) => Err(already_exists()),
            copied => copied.map(version_of),
        }
    }

    async fn replace_version(
        &self,
        source: &ObjectVersion,
        to: &str,
        replaced: &ObjectVersion,
    ) -> Result<ObjectVersion, UfsError> {
        let source = self.copy_source(source).await?;
        let key = Key::unchecked(to);
        check_file(&source, None).map_err(|failure| self.0.error(Verb::Copy, &source.key, failure))?;
        let condition = replaced.overwrite_condition(self.tree().stat_version(Verb::Copy, to).await?.as_ref());
        let condition = condition.map_err(|failure| self.0.error(Verb::Copy, &key, failure))?;
        self.copy_file(&source, &key, condition).await.map(version_of)
    }

    async fn delete_versions(&self, objects: &[ObjectVersion]) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
        Ok(self.tree().delete_versions(objects).await)
    }

    async fn set_attributes(&self, key: &Key, attributes: &Attributes) -> Result<(), UfsError> {
        self.0.set_attributes(key, attributes).await.map_err(|failure| self.0.error(Verb::SetAttributes, key, failure))
    }

    async fn sweep(&self, before: UnixMs) -> Result<u64, UfsError> {
        write::sweep(&self.0, before).await.map_err(|failure| self.0.error(Verb::Sweep, &Key::root(), failure))
    }
}
