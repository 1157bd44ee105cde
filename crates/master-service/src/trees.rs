//! goosefs.v1.TreeOperations: progress and leftovers of renames and deletes.

use super::require_principal;
use futures::future::join_all;
use master_driver::Handle;
use master_shared::error::Error;
use master_ufs::stores::Stores;
use meta::{Intent, TreePhase};
use proto::admin::tree_operations_server::TreeOperations;
use proto::admin::{
    Leftover, ListLeftoversRequest, ListLeftoversResponse, ListTreeOperationsRequest, ListTreeOperationsResponse,
    TreeOperation,
};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};
use ufs::Key;

/// Maximum operations in one response. With the longest paths, the response stays below the message limit.
const OPERATIONS_MAX: usize = 400;
/// Leftovers that an operator has decided to keep stop being reported after this time.
const LEFTOVER_LIFETIME: Duration = Duration::from_secs(7 * 24 * 60 * 60);
const STAT_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Trees {
    pub handle: Handle,
    pub stores: Arc<Stores>,
}

#[tonic::async_trait]
impl TreeOperations for Trees {
    async fn list_tree_operations(
        &self,
        request: Request<ListTreeOperationsRequest>,
    ) -> Result<Response<ListTreeOperationsResponse>, Status> {
        let requester = self.handle.shared.authority.caller(&*require_principal(&request)?);
        let intents = self.handle.read(meta::intents).await?;
        let is_visible =
            |intent: &&Intent| requester.superuser || intent.tree().is_some_and(|tree| tree.user == requester.user);
        let jobs = self.handle.read(|read| master_background::jobs::attribute_operations(read, &requester)).await?;
        let operations =
            intents.iter().filter(is_visible).filter_map(progress).chain(jobs).take(OPERATIONS_MAX).collect();
        Ok(Response::new(ListTreeOperationsResponse { operations }))
    }

    async fn list_leftovers(
        &self,
        request: Request<ListLeftoversRequest>,
    ) -> Result<Response<ListLeftoversResponse>, Status> {
        let requester = self.handle.shared.authority.caller(&*require_principal(&request)?);
        requester.check_superuser("list the leftovers of renames and deletes").map_err(Error::from)?;
        let mut reports = self.handle.read(meta::leftovers).await?.reports;
        let now = self.handle.shared.counters().map(|counters| counters.age).unwrap_or_default();
        reports.retain(|report| now < report.at + LEFTOVER_LIFETIME);
        let checked = join_all(reports.into_iter().map(|report| self.unless_removed(report))).await;
        Ok(Response::new(ListLeftoversResponse { leftovers: checked.into_iter().flatten().collect() }))
    }
}

impl Trees {
    /// Converts a leftover for the response. Returns `None` if the store is no longer mounted or confirms that the
    /// objects are gone.
    async fn unless_removed(&self, report: meta::Leftover) -> Option<Leftover> {
        let (store, key) = (self.stores.get(report.mount).ok()?, Key::parse(&report.key).ok()?);
        let is_removed = matches!(tokio::time::timeout(STAT_TIMEOUT, store.stat(&key)).await, Ok(Ok(None)));
        (!is_removed).then(|| Leftover { uri: format!("{}/{key}", store.uri()), reason: report.reason })
    }
}

fn progress(intent: &Intent) -> Option<TreeOperation> {
    let tree = intent.tree()?;
    let phase = match tree.phase {
        TreePhase::Listing { .. } => "listing",
        TreePhase::Renaming => "renaming",
        TreePhase::Copying { .. } | TreePhase::Renewing { .. } => "copying",
        TreePhase::Deleting { .. } | TreePhase::Pruning { .. } => "deleting",
        TreePhase::RollingBack { .. } => "rolling back",
    };
    Some(TreeOperation {
        operation: intent.operation.map(proto::convert::operation_id::to_admin),
        path: tree.source.path.to_string(),
        target: tree.target().map(|target| target.path.to_string()).unwrap_or_default(),
        phase: phase.to_owned(),
        objects: tree.objects,
        objects_done: tree.objects_done,
    })
}
