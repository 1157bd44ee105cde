//! Follows renames and deletes, which last as long as the under store needs for them.

use crate::{Error, FileSystem, Result};
use futures::future::BoxFuture;
use proto::Unary;
use proto::admin::{Leftover, ListLeftoversRequest, ListTreeOperationsRequest, StopRenameRequest, TreeOperation};
use proto::convert::operation_id;
use std::convert::Infallible;
use std::time::Duration;
use types::{OperationId, Reason};

const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);
const STOP_INTERVAL: Duration = Duration::from_secs(1);

impl FileSystem {
    /// Lists this user's running renames and deletes, oldest first. A superuser gets those of all users.
    pub async fn tree_operations(&self) -> Result<Vec<TreeOperation>> {
        Ok(self.shared.master.call("list", "renames and deletes", ListTreeOperationsRequest {}).await?.operations)
    }

    /// Lists the objects that renames and deletes have left in under stores. Errors: Denied except for superusers.
    pub async fn leftovers(&self) -> Result<Vec<Leftover>> {
        Ok(self.shared.master.call("list", "leftover objects", ListLeftoversRequest {}).await?.leftovers)
    }

    /// Sends a rename or delete, and waits for its outcome. Asks the leader to stop it once `stop` has completed.
    pub(crate) async fn call_unless<M: Unary + Clone>(
        &self,
        verb: &'static str,
        subject: &str,
        request: M,
        operation: OperationId,
        stop: BoxFuture<'_, ()>,
    ) -> Result<M::Answer> {
        let calling = Box::pin(self.call_while_progressing(verb, subject, request, move |id| id == operation));
        let stopping = async {
            stop.await;
            Box::pin(self.request_stop(subject, operation)).await
        };
        tokio::select! {
            biased;
            response = calling => response,
            never = stopping => match never {},
        }
    }

    /// Asks the leader to stop an operation. Repeats that until it is dropped, because a new leader does not know of it.
    async fn request_stop(&self, subject: &str, operation: OperationId) -> Infallible {
        let request = StopRenameRequest { operation: Some(operation_id::to_admin(operation)) };
        loop {
            if let Err(error) = self.shared.master.call("stop the change of", subject, request).await {
                tracing::debug!(%error, "cannot stop a rename or delete");
            }
            tokio::time::sleep(STOP_INTERVAL).await;
        }
    }

    /// Sends a request, and repeats it past the RPC timeout for as long as its operations make progress. `is_own`
    /// recognises the operation ids in the request.
    pub(crate) async fn call_while_progressing<M: Unary + Clone>(
        &self,
        verb: &'static str,
        subject: &str,
        request: M,
        is_own: impl Fn(OperationId) -> bool,
    ) -> Result<M::Answer> {
        let mut previous = Vec::new();
        loop {
            match self.shared.master.call(verb, subject, request.clone()).await {
                Err(error) if error.reason() == Reason::InProgress => {}
                Err(error @ (Error::Timeout { .. } | Error::Refused { .. })) if error.kind().is_transient() => {
                    let listed = tokio::time::timeout(PROGRESS_TIMEOUT, Box::pin(self.tree_operations())).await;
                    let Ok(Ok(mut running)) = listed else { return Err(error) };
                    running.retain(|tree| {
                        tree.objects > 0 && tree.operation.map(operation_id::from_admin).is_some_and(&is_own)
                    });
                    if running == previous {
                        return Err(error);
                    }
                    previous = running;
                }
                response => return response,
            }
        }
    }
}
