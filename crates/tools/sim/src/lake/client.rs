//! A client of the native service. It also plays the worker that uploads its files.

use super::{PRIVATE_KEY, PRIVATE_MODE};
use crate::calls::root_request;
use crate::under_store::SimUnderStore;
use bytes::Bytes;
use master::harness::Operations;
use proto::admin::file_system_server::FileSystem;
use proto::admin::generations_server::Generations;
use proto::admin::list_entries_request::Order;
use proto::admin::{self as wire, Entry};
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::Code;
use types::{FileId, LoadMetadata, Principal, WriteType};
use ufs::{Key, UnderStore, WriteOptions};

pub struct Client {
    pub files: Arc<dyn FileSystem>,
    pub operations: Operations,
    pub under_store: SimUnderStore,
}

/// A file as the master reports it.
#[derive(Debug)]
pub struct ReportedFile {
    pub inode: u64,
    pub file: i64,
    pub version: String,
    pub mode: i32,
}

#[derive(Debug)]
#[expect(dead_code, reason = "the messages appear in the trace")]
pub enum CallError {
    NotFound,
    /// The target exists or lies inside the source, or the store has changed.
    Conflict(String),
    Other(String),
}

type Result<T> = std::result::Result<T, CallError>;

impl From<tonic::Status> for CallError {
    fn from(status: tonic::Status) -> CallError {
        match status.code() {
            Code::NotFound => CallError::NotFound,
            Code::AlreadyExists | Code::FailedPrecondition | Code::InvalidArgument => {
                CallError::Conflict(status.message().into())
            }
            _ => CallError::Other(status.to_string()),
        }
    }
}

impl Client {
    pub async fn look_up(&self, key: &str, is_current: bool) -> Result<ReportedFile> {
        let load = proto::convert::load_metadata::to_wire(LoadMetadata::Once);
        let freshness = is_current.then_some(wire::Freshness { load, sync_interval_ms: 0 });
        let request = wire::LookupRequest { path: format!("/{key}"), freshness, ..Default::default() };
        entry(self.files.lookup(root_request(request)).await?.into_inner()).map(|entry| to_file_info(&entry))
    }

    pub async fn locate(&self, inode: u64) -> Result<Entry> {
        entry(self.files.lookup_inode(root_request(wire::LookupInodeRequest { inode })).await?.into_inner())
    }

    pub async fn list_keys(&self, prefix: &str, limit: usize) -> Result<BTreeMap<String, ReportedFile>> {
        self.list("", prefix, Order::KeysRecursive, limit).await
    }

    pub async fn list_names(&self, directory: &str, limit: usize) -> Result<BTreeMap<String, ReportedFile>> {
        self.list(directory, "", Order::Names, limit).await
    }

    /// Returns the listed files by key. Fails if the pages are out of order.
    async fn list(
        &self,
        root: &str,
        prefix: &str,
        order: Order,
        limit: usize,
    ) -> Result<BTreeMap<String, ReportedFile>> {
        let (mut files, mut next) = (BTreeMap::new(), Some(String::new()));
        while let Some(after) = next {
            let (path, prefix, limit) = (format!("/{root}"), prefix.to_owned(), limit.try_into().unwrap_or(0));
            let request =
                wire::ListEntriesRequest { path, order: order.into(), prefix, after, limit, ..Default::default() };
            let page = self.files.list_entries(root_request(request)).await?.into_inner();
            check(page.failure)?;
            for (entry, info) in page.entries.iter().filter_map(|entry| Some((entry, entry.info.as_ref()?))) {
                let key = info.path()[1..].to_owned();
                if !info.folder() && files.last_key_value().is_some_and(|(last, _)| *last >= key) {
                    return Err(CallError::Other(format!("{key} is out of order")));
                }
                files.extend((!info.folder()).then(|| (key, to_file_info(entry))));
            }
            next = page.next;
        }
        Ok(files)
    }

    pub async fn write(&self, key: &str, content: Bytes) -> Result<()> {
        let (path, length, master) = (format!("/{key}"), content.len() as u64, &self.operations);
        let write_type = Some(WriteType::CacheThrough.number());
        let begin = wire::BeginGenerationRequest {
            block_bytes: 1 << 20,
            recursive: true,
            mode: if key == PRIVATE_KEY { PRIVATE_MODE.into() } else { 0o644 },
            write_type,
            ..Default::default()
        };
        let begun = master
            .begin_generation(root_request(wire::BeginGenerationRequest { path: path.clone(), ..begin }))
            .await?
            .into_inner();
        let file = to_file_info(&entry(wire::EntryResponse { failure: begun.failure, entry: begun.entry })?).file;
        let completion = Some(wire::Completion { file, path, length, ..Default::default() });
        check(
            master
                .seal_generation(root_request(wire::SealGenerationRequest { completion: completion.clone() }))
                .await?
                .into_inner()
                .failure,
        )?;
        let fingerprint =
            self.upload(key, content).await.map_err(|error| CallError::Other(error.to_string()))?.fingerprint;
        let container =
            proto::convert::id::file(file).map(FileId::container).expect("the master returned a valid file id");
        let close = meta::Op::CloseStream(meta::CloseStream { container, fingerprint, length });
        master.submit(&Principal::system(), None, close).await.map_err(tonic::Status::from)?;
        let commit = wire::CommitGenerationRequest { operation: None, completion };
        check(master.commit_generation(root_request(commit)).await?.into_inner().failure)
    }

    async fn upload(&self, key: &str, content: Bytes) -> std::result::Result<ufs::ObjectInfo, ufs::UfsError> {
        let mut writer =
            self.under_store.write(&Key::parse(key).expect("a valid key"), WriteOptions::default()).await?;
        writer.write(content).await?;
        writer.finish().await
    }

    pub async fn rename(&self, from: &str, to: &str, replace: bool) -> Result<()> {
        let request =
            wire::RenameEntryRequest { path: format!("/{from}"), to: format!("/{to}"), replace, ..Default::default() };
        check(self.files.rename_entry(root_request(request)).await?.into_inner().failure)
    }

    pub async fn remove(&self, key: &str) -> Result<()> {
        let request = wire::RemoveEntryRequest {
            path: format!("/{key}"),
            recursive: true,
            unchecked: true,
            ..Default::default()
        };
        check(self.files.remove_entry(root_request(request)).await?.into_inner().failure)
    }
}

fn check(failure: Option<wire::Failure>) -> Result<()> {
    failure.map_or(Ok(()), |failure| Err(tonic::Status::new(Code::from_i32(failure.code), failure.message).into()))
}

fn entry(response: wire::EntryResponse) -> Result<Entry> {
    check(response.failure).map(|()| response.entry.unwrap_or_default())
}

fn to_file_info(entry: &Entry) -> ReportedFile {
    let info = entry.info.clone().unwrap_or_default();
    ReportedFile {
        inode: entry.inode,
        file: info.file_id(),
        version: info.ufs_fingerprint().to_owned(),
        mode: info.mode(),
    }
}
