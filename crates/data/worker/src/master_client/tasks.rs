//! Calls that fetch the tasks of jobs from the master and report their results.

use super::{MasterLink, Session};
use crate::error::WorkerError;
use proto::internal as wire;
use std::sync::Arc;
use std::time::Duration;

/// How long the leader may hold a poll. This time does not count towards the call's timeout.
const POLL_HOLD: Duration = Duration::from_secs(3);

impl MasterLink {
    pub async fn poll_tasks(&self, message: wire::PollTasksRequest) -> Result<wire::PollTasksResponse, WorkerError> {
        let verb = "fetch tasks from the master";
        let attempt = |session: Arc<Session>| {
            let (mut client, request) = (session.client.clone(), session.request(message.clone()));
            async move { client.poll_tasks(request).await }
        };
        Ok(self.call_with_session(verb, self.timeout + POLL_HOLD, attempt).await?.into_inner())
    }

    pub async fn report_tasks(
        &self,
        message: &wire::ReportTasksRequest,
    ) -> Result<wire::ReportTasksResponse, WorkerError> {
        let verb = "report tasks to the master";
        self.call(verb, message, |mut client, request| async move { client.report_tasks(request).await }).await
    }

    pub async fn seal_copy(&self, message: wire::SealCopyRequest) -> Result<(), WorkerError> {
        let verb = "complete a copy";
        self.call(verb, &message, |mut client, request| async move { client.seal_copy(request).await }).await?;
        Ok(())
    }
}
