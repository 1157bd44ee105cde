//! Calls that coordinate uploads to under stores with the master: write streams and persists.

use super::MasterLink;
use super::lookups::fingerprint_to_wire;
use crate::error::WorkerError;
use proto::internal as wire;
use types::{Attempt, ContainerId, Fingerprint};

impl MasterLink {
    /// Charges a new block to its limits. Returns the length to which it may grow.
    pub async fn reserve_block(&self, message: wire::ReserveBlockRequest) -> Result<u64, WorkerError> {
        let verb = "reserve cache space";
        let call = self.call(verb, &message, |mut client, request| async move { client.reserve_block(request).await });
        Ok(call.await?.reserved_bytes)
    }

    /// Reports a completed write stream. Returns false if the file is no longer being written at that key.
    pub async fn close_stream(
        &self,
        container: ContainerId,
        fingerprint: Option<&Fingerprint>,
        length: u64,
    ) -> Result<bool, WorkerError> {
        let verb = "report a written file to the master";
        let fingerprint = fingerprint_to_wire(fingerprint);
        let message = wire::CloseStreamRequest { container: container.0, fingerprint, length };
        let call = self.call(verb, &message, |mut client, request| async move { client.close_stream(request).await });
        Ok(!call.await?.stale)
    }

    /// Reports that the under store failed the write stream of an incomplete file; the master removes the file's name.
    /// Best effort: if the report fails, the name expires later.
    pub async fn abort_stream(&self, container: ContainerId, rejected: bool) {
        let verb = "report a failed write to the master";
        let message = wire::AbortStreamRequest { container: container.0, rejected };
        let call = self.call(verb, &message, |mut client, request| async move { client.abort_stream(request).await });
        if let Err(error) = call.await {
            tracing::warn!(%container, error = %error.sentence(), "the incomplete file remains until it expires");
        }
    }

    /// Tells a new leader which write streams this worker is completing.
    pub async fn report_uploads(&self, message: wire::ReportUploadsRequest) -> Result<(), WorkerError> {
        let verb = "report the running uploads to the master";
        self.call(verb, &message, |mut client, request| async move { client.report_uploads(request).await }).await?;
        Ok(())
    }

    /// Requests permission to make the object of a persist attempt visible.
    pub async fn grant_persist(&self, container: ContainerId, attempt: Attempt) -> Result<(), WorkerError> {
        let verb = "ask the master to complete a persist";
        let message = wire::GrantPersistRequest { container: container.0, attempt: attempt.0 };
        self.call(verb, &message, |mut client, request| async move { client.grant_persist(request).await }).await?;
        Ok(())
    }

    /// Reports the version and length of a persisted object, or the attempt's error. Returns false if the attempt has
    /// been replaced or cancelled.
    pub async fn end_persist(
        &self,
        container: ContainerId,
        attempt: Attempt,
        outcome: Result<(Option<Fingerprint>, u64), &WorkerError>,
    ) -> Result<bool, WorkerError> {
        let message = match outcome {
            Ok((fingerprint, length)) => wire::EndPersistRequest {
                container: container.0,
                attempt: attempt.0,
                error: String::new(),
                fingerprint: fingerprint_to_wire(fingerprint.as_ref()),
                length,
                store_is_well: true,
                conflict: false,
            },
            Err(error) => wire::EndPersistRequest {
                container: container.0,
                attempt: attempt.0,
                error: error.sentence(),
                fingerprint: String::new(),
                length: 0,
                store_is_well: error.is_transient_cluster_error(),
                conflict: matches!(error, WorkerError::PersistConflict),
            },
        };
        let verb = "report a persist to the master";
        let call = self.call(verb, &message, |mut client, request| async move { client.end_persist(request).await });
        Ok(!call.await?.stale)
    }
}
