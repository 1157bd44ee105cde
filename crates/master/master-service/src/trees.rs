//! goosefs.v1.TreeOperations: progress and leftovers of renames and deletes, and the rights of trees.

use super::{path, require_principal};
use futures::future::join_all;
use master_fs::FileSystem;
use master_shared::error::Error;
use meta::{Grant, Intent, TreePhase};
use proto::admin::tree_operations_server::TreeOperations;
use proto::admin::{
    GrantRequest, GrantResponse, Leftover, ListLeftoversRequest, ListLeftoversResponse, ListTreeOperationsRequest,
    ListTreeOperationsResponse, RememberedRightsRequest, RememberedRightsResponse, StopRenameRequest,
    StopRenameResponse, TreeOperation,
};
use std::time::Duration;
use tonic::{Request, Response, Status};
use ufs::Key;

/// Maximum operations in one response. With the longest paths, the response stays below the message limit.
const OPERATIONS_MAX: usize = 400;
/// Maximum owner-only directories in one response.
const OWNER_ONLY_MAX: usize = 100;
/// Leftovers that an operator has decided to keep stop being reported after this time.
const LEFTOVER_LIFETIME: Duration = Duration::from_secs(7 * 24 * 60 * 60);
const STAT_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Trees {
    pub fs: FileSystem,
}

#[tonic::async_trait]
impl TreeOperations for Trees {
    async fn list_tree_operations(
        &self,
        request: Request<ListTreeOperationsRequest>,
    ) -> Result<Response<ListTreeOperationsResponse>, Status> {
        let requester = self.fs.caller(&*require_principal(&request)?);
        let intents = self.fs.handle.read(meta::intents).await?;
        let is_visible =
            |intent: &&Intent| requester.superuser || intent.tree().is_some_and(|tree| tree.user == requester.user);
        let jobs = self.fs.handle.read(|read| master_background::jobs::attribute_operations(read, &requester)).await?;
        let trees = intents.iter().filter(is_visible).filter_map(|intent| progress(intent, self.copied_parts(intent)));
        let operations = trees.chain(jobs).take(OPERATIONS_MAX).collect();
        Ok(Response::new(ListTreeOperationsResponse { operations }))
    }

    async fn stop_rename(&self, request: Request<StopRenameRequest>) -> Result<Response<StopRenameResponse>, Status> {
        let requester = self.fs.caller(&*require_principal(&request)?);
        // Only the leader drives renames, and a read fails on any other master.
        self.fs.handle.read(|_| Ok(())).await?;
        if let Some(operation) = request.into_inner().operation {
            let operation = proto::convert::operation_id::from_admin(operation);
            self.fs.handle.shared.stop_requests.record(&requester.user, operation);
        }
        Ok(Response::new(StopRenameResponse {}))
    }

    async fn list_leftovers(
        &self,
        request: Request<ListLeftoversRequest>,
    ) -> Result<Response<ListLeftoversResponse>, Status> {
        let requester = self.fs.caller(&*require_principal(&request)?);
        requester.check_superuser("list the leftovers of renames and deletes").map_err(Error::from)?;
        let mut reports = self.fs.handle.read(meta::leftovers).await?.reports;
        let now = self.fs.handle.shared.counters().map(|counters| counters.age).unwrap_or_default();
        reports.retain(|report| now < report.at + LEFTOVER_LIFETIME);
        let checked = join_all(reports.into_iter().map(|report| self.unless_removed(report))).await;
        Ok(Response::new(ListLeftoversResponse { leftovers: checked.into_iter().flatten().collect() }))
    }

    async fn grant(&self, request: Request<GrantRequest>) -> Result<Response<GrantResponse>, Status> {
        let principal = require_principal(&request)?;
        let GrantRequest { path: text, owner, group, reader_users, reader_groups } = request.into_inner();
        let grant = Grant { path: path(Some(&text))?, owner, group, reader_users, reader_groups };
        let closed = self.fs.grant(&principal, grant).await?;
        Ok(Response::new(GrantResponse { closed_ancestors: closed.iter().map(ToString::to_string).collect() }))
    }

    async fn remembered_rights(
        &self,
        request: Request<RememberedRightsRequest>,
    ) -> Result<Response<RememberedRightsResponse>, Status> {
        let requester = self.fs.caller(&*require_principal(&request)?);
        requester.check_superuser("report on remembered rights").map_err(Error::from)?;
        let usage = self.fs.handle.read(meta::rights_usage).await?;
        let directories = self.fs.owner_only_directories(OWNER_ONLY_MAX).await?;
        let owner_only = directories.iter().map(ToString::to_string).collect();
        Ok(Response::new(RememberedRightsResponse { entries: usage.entries, limit: usage.limit.entries, owner_only }))
    }
}

impl Trees {
    /// Returns the number of finished parts of the objects that a rename is copying.
    fn copied_parts(&self, intent: &Intent) -> u64 {
        let copying = intent.tree().filter(|tree| matches!(tree.phase, TreePhase::Copying { .. }));
        let Some(target) = copying.and_then(meta::TreeOperation::target) else { return 0 };
        let Ok(store) = self.fs.stores.get(intent.mount) else { return 0 };
        store.as_object_store().map_or(0, |bucket| bucket.copied_parts(&target.key))
    }

    /// Converts a leftover for the response. Returns `None` if the store is no longer mounted or confirms that the
    /// objects are gone.
    async fn unless_removed(&self, report: meta::Leftover) -> Option<Leftover> {
        let (store, key) = (self.fs.stores.get(report.mount).ok()?, Key::parse(&report.key).ok()?);
        let is_removed = matches!(tokio::time::timeout(STAT_TIMEOUT, store.stat(&key)).await, Ok(Ok(None)));
        (!is_removed).then(|| Leftover { uri: format!("{}/{key}", store.uri()), reason: report.reason })
    }
}

fn progress(intent: &Intent, copied_parts: u64) -> Option<TreeOperation> {
    let tree = intent.tree()?;
    let phase = match tree.phase {
        TreePhase::Listing { .. } => "listing",
        TreePhase::Renaming => "renaming",
        TreePhase::Copying { .. } | TreePhase::Renewing { .. } => "copying",
        TreePhase::Deleting { .. } | TreePhase::Pruning { .. } => "deleting",
        TreePhase::RollingBack { .. } => "rolling back",
    };
    // Clients wait for as long as the operation's description changes, and one object can take longer than their timeout.
    let phase = if copied_parts > 0 { format!("{phase} (parts done: {copied_parts})") } else { phase.to_owned() };
    Some(TreeOperation {
        operation: intent.operation.map(proto::convert::operation_id::to_admin),
        path: tree.source.path.to_string(),
        target: tree.target().map(|target| target.path.to_string()).unwrap_or_default(),
        phase,
        objects: tree.objects,
        objects_done: tree.objects_done,
    })
}
