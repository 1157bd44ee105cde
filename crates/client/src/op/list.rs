//! Lists a directory.

use super::status::Freshness;
use crate::cluster::link::{MAX_MESSAGE_BYTES, Service};
use crate::status::from_wire_with_acl;
use crate::{Error, FileStatus, FileSystem, Result};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use proto::grpc::file::file_system_master_client_service_client::FileSystemMasterClientServiceClient;
use proto::grpc::file::{ListStatusPOptions, ListStatusPRequest};
use types::{Acl, GfsPath};

type Listing = BoxStream<'static, Result<(FileStatus, Acl)>>;

fn stub(service: Service) -> FileSystemMasterClientServiceClient<Service> {
    FileSystemMasterClientServiceClient::new(service).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

fn list_options(freshness: Freshness) -> ListStatusPOptions {
    ListStatusPOptions {
        load_metadata_type: freshness.load_to_wire(),
        common_options: freshness.common_to_wire(),
        ..ListStatusPOptions::default()
    }
}

impl FileSystem {
    /// Streams the children of `path`, or the file itself if `path` is a file. The stream ends at the first error.
    ///
    /// Errors: NotFound, Denied, transport errors. A listing is never silently truncated.
    pub async fn list(&self, path: &GfsPath) -> Result<impl Stream<Item = Result<FileStatus>> + Send + use<>> {
        self.list_with(path, Freshness::configured(self.config())).await
    }

    /// Like [`FileSystem::list`], with explicit freshness.
    pub async fn list_with(
        &self,
        path: &GfsPath,
        freshness: Freshness,
    ) -> Result<impl Stream<Item = Result<FileStatus>> + Send + use<>> {
        Ok(self.open_listing(path, freshness).await?.map_ok(|(status, _)| status))
    }

    /// Like [`FileSystem::list_with`], with the ACLs of each entry. `None` uses the configured freshness.
    #[doc(hidden)]
    pub async fn list_with_acls(&self, path: &GfsPath, freshness: Option<Freshness>) -> Result<Listing> {
        self.open_listing(path, freshness.unwrap_or_else(|| Freshness::configured(self.config()))).await
    }

    fn open_listing<'a>(&'a self, path: &'a GfsPath, freshness: Freshness) -> BoxFuture<'a, Result<Listing>> {
        Box::pin(async move {
            const VERB: &str = "list";
            let request = ListStatusPRequest {
                path: Some(path.to_string()),
                options: Some(list_options(freshness)),
                request_id: None,
            };
            // The call includes the first message, so that an error before any entry is retried.
            let call = |service| {
                let request = request.clone();
                async move {
                    let mut messages = stub(service).list_status(request).await?.into_inner();
                    let first = messages.message().await?;
                    Ok((first, messages))
                }
            };
            let (first, rest) = self.shared.master.call_streaming(VERB, path.as_str(), call).await?;
            let subject = path.to_string();
            let directory = path.clone();
            let fs = self.clone();
            let messages = stream::iter(first.map(Ok)).chain(rest);
            let entries = messages
                .map_err(move |status| Error::refused(VERB, &subject, &status))
                .map_ok(|message| stream::iter(message.file_infos).map(from_wire_with_acl))
                .try_flatten()
                .inspect_ok(move |(entry, _)| {
                    fs.shared.hints.files.record_entry(&directory, &fs.seen_from_zone(entry))
                });
            Ok(entries.boxed())
        })
    }

    /// Makes the master load the under store's listing of `path` without returning the entries. For a file, loads its
    /// status.
    ///
    /// This is most of the cost of first listing a large directory. It is one call, however long it takes; repeating it
    /// resumes a recently interrupted load.
    ///
    /// Errors: NotFound, Denied, under-store errors.
    pub async fn load_listing(&self, path: &GfsPath, freshness: Freshness) -> Result<()> {
        let request = ListStatusPRequest {
            path: Some(path.to_string()),
            options: Some(ListStatusPOptions { load_metadata_only: Some(true), ..list_options(freshness) }),
            request_id: None,
        };
        let call = |service| {
            let request = request.clone();
            async move {
                let mut messages = stub(service).list_status(request).await?.into_inner();
                while messages.message().await?.is_some() {}
                Ok(())
            }
        };
        self.shared.master.call_streaming("load the listing of", path.as_str(), call).await
    }

    /// Collects all children of `path` in memory. Prefer [`FileSystem::list`] for large directories.
    pub async fn list_all(&self, path: &GfsPath) -> Result<Vec<FileStatus>> {
        self.list(path).await?.try_collect().await
    }
}
