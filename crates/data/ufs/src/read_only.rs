//! A store that is mounted read-only.

use crate::capability::Capabilities;
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::{Attributes, ObjectInfo, Page, PageToken, ReadStream, Removal, UnderStore, WriteOptions, Writer};
use crate::tags::Tags;
use crate::version::{ObjectVersion, VersionPage, first_key};
use async_trait::async_trait;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use types::{Fingerprint, Mode, UnixMs};

/// Forwards reads to the wrapped store, and rejects mutations with [`Failure::ReadOnly`].
pub struct ReadOnly(pub Arc<dyn UnderStore>);

impl ReadOnly {
    fn refuse<T>(&self, verb: Verb, key: Option<&Key>) -> Result<T, UfsError> {
        Err(UfsError::new(verb, self.0.uri(), key, Failure::ReadOnly))
    }
}

#[async_trait]
impl UnderStore for ReadOnly {
    fn uri(&self) -> &str {
        self.0.uri()
    }
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }
    async fn detect_capabilities(&self) -> Result<Capabilities, UfsError> {
        self.0.detect_capabilities().await
    }
    async fn check(&self) -> Result<(), UfsError> {
        self.0.check().await
    }
    async fn stat(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        self.0.stat(key).await
    }
    async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.0.list(dir, after, limit).await
    }
    async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.0.list_recursive(dir, after, limit).await
    }
    async fn read(
        &self,
        key: &Key,
        range: Range<u64>,
        condition: Option<&Fingerprint>,
    ) -> Result<ReadStream, UfsError> {
        self.0.read(key, range, condition).await
    }
    fn splits_whole_read(&self, version: &Fingerprint) -> bool {
        self.0.splits_whole_read(version)
    }
    async fn write(&self, key: &Key, _: WriteOptions) -> Result<Box<dyn Writer>, UfsError> {
        self.refuse(Verb::Write, Some(key))
    }
    async fn delete(&self, key: &Key, _: Option<&Fingerprint>) -> Result<Removal, UfsError> {
        self.refuse(Verb::Delete, Some(key))
    }
    async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError> {
        self.refuse(Verb::Delete, Some(dir))
    }
    async fn make_dir(&self, dir: &Key, _: Option<Mode>) -> Result<(), UfsError> {
        self.refuse(Verb::MakeDir, Some(dir))
    }
    async fn rename(&self, from: &Key, _: &Key) -> Result<(), UfsError> {
        self.refuse(Verb::Rename, Some(from))
    }
    async fn copy(&self, from: &Key, _: &Key, _: Option<&Fingerprint>) -> Result<ObjectInfo, UfsError> {
        self.refuse(Verb::Copy, Some(from))
    }
    async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        self.0.list_versions(dir, after, limit).await
    }
    async fn stat_version(&self, key: &str) -> Result<Option<ObjectVersion>, UfsError> {
        self.0.stat_version(key).await
    }
    async fn copy_version(&self, source: &ObjectVersion, _: &str) -> Result<ObjectVersion, UfsError> {
        self.refuse(Verb::Copy, Some(&Key::unchecked(&source.key)))
    }
    async fn replace_version(
        &self,
        source: &ObjectVersion,
        _: &str,
        _: &ObjectVersion,
    ) -> Result<ObjectVersion, UfsError> {
        self.refuse(Verb::Copy, Some(&Key::unchecked(&source.key)))
    }
    async fn rename_over(&self, from: &Key, _: &Key) -> Result<(), UfsError> {
        self.refuse(Verb::Rename, Some(from))
    }
    async fn headers(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<BTreeMap<String, String>, UfsError> {
        self.0.headers(key, expected).await
    }
    async fn tags(&self, key: &Key) -> Result<Tags, UfsError> {
        self.0.tags(key).await
    }
    async fn set_tags(&self, key: &Key, _: &Tags) -> Result<(), UfsError> {
        self.refuse(Verb::SetAttributes, Some(key))
    }
    async fn put_marker(&self, dir: &Key, _: &BTreeMap<String, String>) -> Result<(), UfsError> {
        self.refuse(Verb::MakeDir, Some(dir))
    }
    async fn delete_versions(&self, objects: &[ObjectVersion]) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
        self.refuse(Verb::Delete, Some(&first_key(objects)))
    }
    async fn abort_upload(&self, key: &Key, _: &str) -> Result<(), UfsError> {
        self.refuse(Verb::Delete, Some(key))
    }
    async fn set_attributes(&self, key: &Key, _: &Attributes) -> Result<(), UfsError> {
        self.refuse(Verb::SetAttributes, Some(key))
    }
    /// Does nothing, because a read-only mount creates no temporary files.
    async fn sweep(&self, _: UnixMs) -> Result<u64, UfsError> {
        Ok(0)
    }
}
