//! Schedules uploads of cached files and reports their failures.

use crate::cluster::silence::StoreTraffic;
use crate::units::signed_ms;
use crate::{FileStatus, FileSystem, Result};
use futures::future::join_all;
use proto::admin::{FailedPersist, FailedPersistsRequest, FailedPersistsResponse};
use proto::grpc::file::{ScheduleAsyncPersistencePOptions, ScheduleAsyncPersistencePRequest};
use std::time::Duration;
use types::GfsPath;

impl FileSystem {
    /// Schedules the upload of `path`, `wait` from now; [`crate::FileStatus::persistence`] tells when it is done.
    /// Errors: NotFound, Precondition for an incomplete file or one without a store, Denied.
    pub async fn schedule_persist(&self, path: &GfsPath, wait: Duration) -> Result<()> {
        let request = ScheduleAsyncPersistencePRequest {
            path: Some(path.to_string()),
            options: Some(ScheduleAsyncPersistencePOptions {
                common_options: self.new_mutation_options(),
                persistence_wait_time: Some(signed_ms(wait)),
            }),
        };
        self.shared.master.call("persist", path.as_str(), request).await.map(drop)
    }

    /// Returns the last failure of the pending upload of `path`, if there was one.
    /// Errors: NotFound, Denied, Unimplemented by a master of an earlier release.
    pub async fn persist_failure(&self, path: &GfsPath) -> Result<Option<FailedPersist>> {
        let request = FailedPersistsRequest { path: path.to_string() };
        Ok(self.shared.master.call("check the persist of", path.as_str(), request).await?.files.pop())
    }

    /// Returns how long no worker's uploads to the store of `file` have advanced, or `None` if no worker can tell.
    #[doc(hidden)]
    pub async fn upload_silence(&self, file: &FileStatus) -> Option<Duration> {
        let workers = &self.shared.workers;
        let live = workers.live(&self.shared.master, "persist", file.path.as_str()).await.ok()?;
        let traffic = StoreTraffic::Upload { mount_id: file.mount_id };
        let reports = join_all(live.members.iter().map(|worker| workers.store_silence(worker, traffic))).await;
        reports.into_iter().flatten().min()
    }

    /// Lists the files whose upload is parked or fails repeatedly.
    /// Errors: Denied for all but superusers, Unimplemented by a master of an earlier release.
    pub async fn failed_persists(&self) -> Result<FailedPersistsResponse> {
        self.shared.master.call("list", "failed persists", FailedPersistsRequest::default()).await
    }
}
