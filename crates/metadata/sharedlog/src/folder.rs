//! The five store operations that the log needs, and their implementation on an under store.

use crate::Error;
use async_trait::async_trait;
use bytes::Bytes;
use std::sync::Arc;
use ufs::{Condition, Failure, Key, ObjectInfo, StoreUri, UfsError, UnderStore, Verb, WriteOptions};

/// Immutable objects below one URI. The simulator implements this trait to pause a master between any two requests.
#[async_trait]
pub trait Objects: Send + Sync {
    fn uri(&self) -> &str;
    /// Creates a durable object atomically. Returns false if the name is taken.
    async fn create(&self, name: &str, content: Bytes) -> Result<bool, Error>;
    /// Returns the length in bytes, or `None` if there is no such object.
    async fn length(&self, name: &str) -> Result<Option<u64>, Error>;
    async fn read(&self, name: &str, length: u64) -> Result<Bytes, Error>;
    /// Returns the names and lengths of the first `limit` objects after `after` in the same directory.
    async fn list_after(&self, after: &str, limit: usize) -> Result<Vec<(String, u64)>, Error>;
    /// Deletes an object. Succeeds if there is none.
    async fn delete(&self, name: &str) -> Result<(), Error>;
}

/// The journal's folder in an under store.
#[derive(Clone)]
pub struct Folder(pub Arc<dyn UnderStore>);

impl Folder {
    pub(crate) fn key(&self, name: &str) -> Result<Key, Error> {
        Key::parse(name).map_err(|why| UfsError::new(Verb::Open, self.uri(), None, why.into()).into())
    }

    /// Lists up to `limit` entries of a directory. A missing directory is empty.
    pub(crate) async fn entries(&self, dir: &Key, after: Option<&Key>, limit: usize) -> Result<Vec<ObjectInfo>, Error> {
        let (mut entries, mut token) = (Vec::new(), after.map(|after| self.0.behind(after)));
        while entries.len() < limit {
            let page = match self.0.list(dir, token.as_ref(), limit - entries.len()).await {
                Err(error) if error.is_not_found() => break,
                page => page?,
            };
            entries.extend(page.entries);
            token = page.next;
            if token.is_none() {
                break;
            }
        }
        Ok(entries)
    }

    /// Returns the name of an unrelated entry in the folder, if there is one. A new journal must not be created in such
    /// a folder.
    pub async fn foreign_entry(&self) -> Result<Option<String>, Error> {
        /// An interrupted format leaves the first three names behind, and the file system creates the last.
        const ALLOWED: [&str; 4] = ["manifests", "probes", "checkpoints", "lost+found"];
        let entries = self.entries(&Key::root(), None, ALLOWED.len() + 1).await?;
        Ok(entries.iter().map(|entry| entry.key.name()).find(|name| !ALLOWED.contains(name)).map(str::to_owned))
    }
}

#[async_trait]
impl Objects for Folder {
    fn uri(&self) -> &str {
        self.0.uri()
    }

    async fn create(&self, name: &str, content: Bytes) -> Result<bool, Error> {
        // Fencing depends on the condition, so one refusal by a proxy must not disable it for good.
        if let Some(learned) = self.0.learned_quirks() {
            learned
                .remove(types::Quirks::NONE.with(types::Quirk::NoPutIfAbsent).with(types::Quirk::NoCompleteIfAbsent));
        }
        let length_hint = Some(content.len() as u64);
        let options = WriteOptions { condition: Condition::Absent, length_hint, ..WriteOptions::default() };
        let key = self.key(name)?;
        let write = async {
            let mut writer = self.0.write(&key, options).await?;
            writer.write(content).await?;
            writer.finish().await
        };
        let Err(error) = write.await else { return Ok(true) };
        match error.failure() {
            Failure::Changed { .. } | Failure::AlreadyExists => Ok(false),
            // The file exists although the write failed, so the failed step was the directory's fsync. The name may be
            // lost in a crash, and reading the file back would not prove that it is durable.
            _ if StoreUri::local_directory(self.uri()).is_some() && matches!(self.length(name).await, Ok(Some(_))) => {
                Err(Error::NotDurable { uri: self.uri().to_owned(), name: name.to_owned(), source: Box::new(error) })
            }
            _ => Err(error.into()),
        }
    }

    async fn length(&self, name: &str) -> Result<Option<u64>, Error> {
        Ok(self.0.stat_version(name).await?.map(|version| version.length))
    }

    async fn read(&self, name: &str, length: u64) -> Result<Bytes, Error> {
        Ok(self.0.read(&self.key(name)?, 0..length, None).await?.collect().await?)
    }

    async fn list_after(&self, after: &str, limit: usize) -> Result<Vec<(String, u64)>, Error> {
        let after = self.key(after)?;
        let entries = self.entries(&after.parent().unwrap_or_else(Key::root), Some(&after), limit).await?;
        Ok(entries.into_iter().map(|entry| (entry.key.as_str().to_owned(), entry.length)).collect())
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.0.delete(&self.key(name)?, None).await?;
        Ok(())
    }
}
