//! Looks up the status of one path.

use crate::status::from_wire_with_acl;
use crate::units::signed_ms;
use crate::{ClientConfig, FileStatus, FileSystem, Result};
use proto::convert;
use proto::grpc::Bits;
use proto::grpc::file::{FileInfo, FileSystemMasterCommonPOptions, GetStatusPOptions, GetStatusPRequest};
use std::time::Duration;
use types::{Acl, ErrorKind, GfsPath, LoadMetadata};

/// How fresh metadata must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Freshness {
    /// When the master loads metadata from the under store.
    pub load: LoadMetadata,
    /// Age after which metadata is compared with the under store. `None` leaves that to the namespace's freshness.
    pub sync_interval: Option<Duration>,
}

impl Freshness {
    /// Always queries the under store.
    pub const NOW: Freshness = Freshness { load: LoadMetadata::Always, sync_interval: Some(Duration::ZERO) };
    /// Compares known metadata with the under store. Unlike [`Freshness::NOW`], it loads with [`LoadMetadata::Once`].
    pub const CURRENT: Freshness = Freshness { load: LoadMetadata::Once, sync_interval: Some(Duration::ZERO) };
    /// Uses the metadata that the master already has, and loads nothing from the under store.
    pub const KNOWN: Freshness = Freshness { load: LoadMetadata::Never, sync_interval: None };

    pub(crate) fn configured(config: &ClientConfig) -> Freshness {
        Freshness { load: config.load, sync_interval: config.sync_interval }
    }

    pub(crate) fn status_options(self) -> GetStatusPOptions {
        GetStatusPOptions {
            load_metadata_type: self.load_to_wire(),
            common_options: self.common_to_wire(),
            ..GetStatusPOptions::default()
        }
    }

    /// Like [`Freshness::status_options`], and asks for a read grant.
    pub(crate) fn open_options(self) -> GetStatusPOptions {
        GetStatusPOptions { access_mode: Some(Bits::Read.into()), ..self.status_options() }
    }

    pub(crate) fn load_to_wire(self) -> Option<i32> {
        Some(convert::load_metadata::to_wire(self.load))
    }

    pub(crate) fn common_to_wire(self) -> Option<FileSystemMasterCommonPOptions> {
        Some(FileSystemMasterCommonPOptions { sync_interval_ms: Some(self.sync_interval_ms()), operation_id: None })
    }

    pub(crate) fn sync_interval_ms(self) -> i64 {
        self.sync_interval.map_or(-1, signed_ms)
    }
}

impl FileSystem {
    /// Returns the status of `path` with the configured freshness. Errors: NotFound, Denied. Cost: one master call.
    pub async fn status(&self, path: &GfsPath) -> Result<FileStatus> {
        self.status_with(path, Freshness::configured(self.config())).await
    }

    /// Like [`FileSystem::status`], with explicit freshness.
    pub async fn status_with(&self, path: &GfsPath, freshness: Freshness) -> Result<FileStatus> {
        FileStatus::from_response("read the status of", path, self.file_info(path, freshness.status_options()).await?)
    }

    /// Like [`FileSystem::status_with`], with the entry's ACLs. `None` uses the configured freshness.
    #[doc(hidden)]
    pub async fn status_with_acl(&self, path: &GfsPath, freshness: Option<Freshness>) -> Result<(FileStatus, Acl)> {
        let freshness = freshness.unwrap_or_else(|| Freshness::configured(self.config()));
        from_wire_with_acl(self.file_info(path, freshness.status_options()).await?.unwrap_or_default())
    }

    /// Like [`FileSystem::status`], for a file that is read next.
    pub(crate) async fn status_to_open(&self, path: &GfsPath) -> Result<FileStatus> {
        let mut info = self.file_info(path, Freshness::configured(self.config()).open_options()).await?;
        if let Some(info) = &mut info {
            self.shared.grants.extract(info);
        }
        FileStatus::from_response("read the status of", path, info)
    }

    async fn file_info(&self, path: &GfsPath, options: GetStatusPOptions) -> Result<Option<FileInfo>> {
        let request = GetStatusPRequest { path: Some(path.to_string()), options: Some(options), request_id: None };
        let response = self.shared.master.call("read the status of", path.as_str(), request).await?;
        Ok(response.file_info)
    }

    /// Returns the status of `path`, or `None` if it does not exist.
    pub async fn find(&self, path: &GfsPath) -> Result<Option<FileStatus>> {
        match self.status(path).await {
            Ok(status) => Ok(Some(status)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}
