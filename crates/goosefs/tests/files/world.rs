//! A master and a worker with two write-through namespaces: `/disk` on a directory and `/s3` on a bucket.

use crate::support::{BUCKET, Bucket, Pair, path, read_all};
use client::files::{Begin, Change, Commit, Condition, Draft, Entry, Files, List, Lookup, Reason, Result};
use client::{FileSystem, Freshness, MakeDirectory, NewNamespace, WriteOptions};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use types::{GfsPath, Mode, WriteType};

pub const TIMEOUT: Duration = Duration::from_secs(60);

pub struct World {
    pub cluster: Pair,
    pub bucket: Arc<Bucket>,
    pub disk: Mount,
    pub s3: Mount,
    dir: tempfile::TempDir,
}

/// A client for one namespace, and direct access to its store. Keys are relative to the namespace.
#[derive(Clone)]
pub struct Mount {
    pub fs: FileSystem,
    pub files: Files,
    pub uri: String,
    name: String,
    store: Store,
}

#[derive(Clone)]
enum Store {
    Disk(PathBuf),
    S3(Arc<Bucket>),
}

impl World {
    pub async fn start() -> World {
        World::start_with(&[]).await
    }

    pub async fn start_with(settings: &[&str]) -> World {
        World::start_with_workers(settings, 1).await
    }

    pub async fn start_with_workers(settings: &[&str], workers: usize) -> World {
        let dir = tempfile::tempdir().expect("a directory");
        let (bucket, base) = (Arc::new(Bucket::start(&dir.path().join("s3"))), dir.path().join("disk"));
        std::fs::create_dir(&base).expect("a directory");
        let cluster = Pair::start_with_workers(dir.path(), settings, workers);
        let fs = FileSystem::lazy(cluster.client_config());
        let (ufs_uri, properties, secrets) = (format!("file://{}", base.display()), BTreeMap::new(), BTreeMap::new());
        let local = NewNamespace { ufs_uri, properties, secrets, ..bucket.namespace("disk") };
        let disk = Mount::create(&fs, local, Store::Disk(base)).await;
        let s3 = Mount::create(&fs, bucket.namespace("s3"), Store::S3(bucket.clone())).await;
        World { cluster, bucket, disk, s3, dir }
    }

    pub fn dir(&self) -> &std::path::Path {
        self.dir.path()
    }

    /// Returns the total length of the block files of all workers.
    pub fn cached_bytes(&self) -> u64 {
        let length = |file: PathBuf| file.metadata().map_or(0, |metadata| metadata.len());
        crate::support::block_files(self.dir.path()).into_iter().map(length).sum()
    }

    /// Returns both namespaces, and prints each name so that a failure shows which one was in use.
    pub fn mounts(&self) -> impl Iterator<Item = Mount> + use<> {
        [self.disk.clone(), self.s3.clone()].into_iter().inspect(|mount| println!("on /{}", mount.name))
    }
}

impl Mount {
    async fn create(fs: &FileSystem, namespace: NewNamespace, store: Store) -> Mount {
        let (name, uri) = (namespace.name.clone(), namespace.ufs_uri.clone());
        fs.create_namespace(namespace).await.expect("mounted");
        Mount { fs: fs.clone(), files: fs.files(), uri, name, store }
    }

    pub fn with_client(&self, fs: FileSystem) -> Mount {
        Mount { files: fs.files(), fs, ..self.clone() }
    }

    pub fn as_user(&self, user: &str) -> Mount {
        self.with_client(self.fs.as_user(user))
    }

    pub fn at(&self, key: &str) -> GfsPath {
        path(&format!("/{}/{key}", self.name))
    }

    pub async fn draft(&self, key: &str, content: &str, options: Begin) -> Result<Draft> {
        let mut draft = self.files.begin(&self.at(key), options).await?;
        draft.write(content.as_bytes()).await?;
        Ok(draft)
    }

    pub async fn write_with(&self, key: &str, content: &str, options: Begin) -> Result<Entry> {
        commit(self.draft(key, content, options).await?).await
    }

    pub async fn write(&self, key: &str, content: &str) -> Entry {
        self.write_with(key, content, Begin::default()).await.expect("written")
    }

    pub async fn read(&self, key: &str) -> String {
        String::from_utf8(read_all(&self.fs, &self.at(key)).await.expect("read")).expect("valid UTF-8")
    }

    pub async fn entry(&self, key: &str) -> Entry {
        self.files.entry(&self.at(key)).await.expect("the entry exists")
    }

    /// Looks up an entry after syncing it with the store.
    pub async fn synced_entry(&self, key: &str) -> Result<Entry> {
        self.files.entry_with(&self.at(key), Lookup { freshness: Some(Freshness::NOW), ..Lookup::default() }).await
    }

    pub async fn mkdir(&self, key: &str) -> Entry {
        let options = MakeDirectory { recursive: true, ..MakeDirectory::default() };
        self.files.make_directory(&self.at(key), options).await.expect("created")
    }

    pub async fn chmod(&self, key: &str, bits: u16) -> Result<Entry> {
        self.files.change(&self.at(key), Change { mode: Some(Mode::new(bits)), ..Change::default() }).await
    }

    /// Lists a small directory after syncing it with the store.
    pub async fn names(&self, key: &str) -> Vec<String> {
        let options = List { freshness: Some(Freshness::NOW), ..List::default() };
        let page = self.files.list(&self.at(key), &options).await.expect("listed");
        page.entries.iter().map(|entry| entry.status.path.file_name().to_owned()).collect()
    }

    /// Writes directly to the store, as another program would.
    pub fn put_object(&self, key: &str, content: &str) {
        match &self.store {
            Store::Disk(base) => {
                std::fs::create_dir_all(base.join(key).parent().expect("a parent")).expect("created");
                std::fs::write(base.join(key), content).expect("written");
            }
            Store::S3(bucket) => drop(bucket.store.put(BUCKET, key, content.as_bytes()).expect("written")),
        }
    }

    /// Deletes directly from the store, as another program would.
    pub fn delete_object(&self, key: &str) {
        match &self.store {
            Store::Disk(base) => std::fs::remove_file(base.join(key)).expect("removed"),
            Store::S3(bucket) => drop(bucket.store.delete(BUCKET, key).expect("removed")),
        }
    }

    pub fn object(&self, key: &str) -> Option<String> {
        match &self.store {
            Store::Disk(base) => std::fs::read_to_string(base.join(key)).ok(),
            Store::S3(bucket) => bucket.object(key).map(|bytes| String::from_utf8(bytes).expect("valid UTF-8")),
        }
    }

    /// Asserts that GooseFS and the store both have this content.
    pub async fn assert_content(&self, key: &str, content: &str) {
        assert_eq!(self.object(key).as_deref(), Some(content), "{key} in the store");
        assert_eq!(self.read(key).await, content, "{key} in GooseFS");
    }
}

pub async fn commit(draft: Draft) -> Result<Entry> {
    Box::pin(draft.commit(Commit::default())).await
}

pub fn only_if(condition: Condition) -> Begin {
    Begin { condition, ..Begin::default() }
}

pub fn with_write_type(write_type: WriteType) -> Begin {
    Begin { write: WriteOptions { write_type: Some(write_type), ..WriteOptions::default() }, ..Begin::default() }
}

#[track_caller]
pub fn assert_fails<T>(result: Result<T>, expected: Reason) {
    let Err(error) = result else { panic!("expected {expected:?}, but the call succeeded") };
    assert_eq!(error.reason(), expected, "{error}");
}
