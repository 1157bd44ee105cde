//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

use master_background::active_sync::SyncStatus;
use master_shared::error::Error;
use master_shared::expiry_guards::ExpiryGuard;
use meta::{ActiveSyncOp, Caller, Job, JobId, JobOp, JobSpec, Remove, Replication, SetAttribute, SyncPoint};
use std::time::Duration;
use types::{GfsPath, OperationId, Principal};

#[doc(hidden)]
impl crate::background::Services {
    pub fn who(&self, principal: &Principal) -> Caller {
        self.fs.caller(principal)
    }

    pub async fn change_sync_point(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: ActiveSyncOp,
    ) -> Result<(), Error> {
        self.active_sync.change_sync_point(principal, operation, op).await
    }

    pub async fn sync_points(&self, principal: &Principal) -> Result<Vec<(SyncPoint, SyncStatus)>, Error> {
        self.active_sync.sync_points(principal).await
    }

    pub async fn set_owner_and_mode(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: SetAttribute,
    ) -> Result<(), Error> {
        self.jobs.set_owner_and_mode(principal, operation, op).await
    }

    pub async fn set_attributes_by_job(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: SetAttribute,
    ) -> Result<(), Error> {
        self.jobs.set_attributes_by_job(principal, operation, op).await
    }

    pub async fn submit_job(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        spec: JobSpec,
        paths: Vec<GfsPath>,
    ) -> Result<JobId, Error> {
        self.jobs.submit_job(principal, operation, spec, paths).await
    }

    pub async fn control_job(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: JobOp,
    ) -> Result<(), Error> {
        self.jobs.control_job(principal, operation, op).await
    }

    pub async fn job(&self, principal: &Principal, id: JobId) -> Result<Job, Error> {
        self.jobs.job(principal, id).await
    }

    pub async fn await_job(&self, principal: &Principal, id: JobId, limit: Duration) -> Result<Job, Error> {
        self.jobs.await_job(principal, id, limit).await
    }

    pub async fn jobs(&self, principal: &Principal) -> Result<Vec<Job>, Error> {
        self.jobs.jobs(principal).await
    }

    pub async fn set_replication_bounds(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        path: &GfsPath,
        bounds: (Option<u32>, Option<Option<u32>>),
        recursive: bool,
    ) -> Result<Replication, Error> {
        self.jobs.set_replication_bounds(principal, operation, path, bounds, recursive).await
    }

    pub async fn look_before_removing(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: &Remove,
        unchecked: bool,
    ) -> Result<ExpiryGuard, Error> {
        self.fs.prepare_remove(principal, operation, op, unchecked).await
    }
}
