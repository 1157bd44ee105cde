//! Calls that look up files, blocks and mounts at the master, and report a result that was stale.

use super::MasterLink;
use crate::error::WorkerError;
use crate::mount_info::MountInfo;
use bytes::Bytes;
use proto::convert;
use proto::internal as wire;
use types::{BlockId, ContainerId, Fingerprint, MountId};

impl MasterLink {
    pub async fn resolve(&self, message: wire::ResolveRequest) -> Result<wire::ResolveResponse, WorkerError> {
        let verb = "resolve a file at the master";
        self.call(verb, &message, |mut client, request| async move { client.resolve(request).await }).await
    }

    /// Resolves several files for reading, in order. `None` means that the request must be sent on its own.
    pub async fn resolve_many(
        &self,
        requests: Vec<wire::ResolveRequest>,
    ) -> Result<Vec<Option<wire::ResolveResponse>>, WorkerError> {
        let verb = "resolve files at the master";
        let message = wire::ResolveManyRequest { questions: requests };
        let call = self.call(verb, &message, |mut client, request| async move { client.resolve_many(request).await });
        Ok(call.await?.answers.into_iter().map(|resolved| resolved.answer).collect())
    }

    pub async fn resolve_upload(
        &self,
        message: &wire::ResolveUploadRequest,
    ) -> Result<wire::ResolveUploadResponse, WorkerError> {
        let verb = "resolve a multipart upload at the master";
        self.call(verb, message, |mut client, request| async move { client.resolve_upload(request).await }).await
    }

    /// Returns the other workers that have an intact copy of a block, and whether the block is still needed.
    pub async fn find_copies(&self, block: BlockId) -> Result<wire::FindCopiesResponse, WorkerError> {
        let verb = "get block locations from the master";
        let worker = self.identity().worker.map_or(0, |worker| worker.0);
        let message = wire::FindCopiesRequest { worker, block: block.to_wire().cast_unsigned() };
        self.call(verb, &message, |mut client, request| async move { client.find_copies(request).await }).await
    }

    /// Asks whether this link's master sees a marker in a local store.
    pub async fn find_marker(&self, mount: MountId, marker: u64) -> Result<wire::FindMarkerResponse, WorkerError> {
        let verb = "compare a local store with the master's";
        let message = wire::FindMarkerRequest { mount: mount.0, marker, allow_standby: self.slot.is_some() };
        self.call(verb, &message, |mut client, request| async move { client.find_marker(request).await }).await
    }

    /// Returns the description of a mount, with its secrets decrypted.
    pub async fn mount(&self, mount: MountId) -> Result<MountInfo, WorkerError> {
        let call = self.call_with_session("get a mount from the master", self.timeout, |session| async move {
            let request = session.request(wire::MountRequest { mount: mount.0 });
            let response = session.client.clone().mount(request).await?.into_inner();
            Ok((response, session))
        });
        let (response, session) = call.await?;
        let unseal = |(name, sealed): (String, Bytes)| {
            let secret = session.key.open(&sealed, name.as_bytes()).map_err(|error| {
                WorkerError::Refused(format!(
                    "cannot decrypt secret {name} of {mount}: {error}; check that this worker uses the cluster's key file"
                ))
            })?;
            Ok((name, secret))
        };
        let invalid_response =
            |error| WorkerError::Bug(format!("invalid response from the master for {mount}: {error}"));
        Ok(MountInfo {
            path: response.path,
            share: response
                .cache_share
                .as_ref()
                .map(convert::cache_share::from_wire)
                .transpose()
                .map_err(invalid_response)?,
            revision: response.revision,
            quirks: types::Quirks::from_bits(response.quirks),
            uri: response.uri,
            read_only: response.read_only,
            properties: response.properties.into_iter().collect(),
            secrets: response.secrets.into_iter().map(unseal).collect::<Result<_, WorkerError>>()?,
        })
    }

    /// Reports that a file's object in the under store no longer has the version `fingerprint`.
    pub async fn report_changed(
        &self,
        container: ContainerId,
        fingerprint: Option<&Fingerprint>,
    ) -> Result<(), WorkerError> {
        let verb = "report a changed object to the master";
        let message =
            wire::ReportChangedRequest { container: container.0, fingerprint: fingerprint_to_wire(fingerprint) };
        self.call(verb, &message, |mut client, request| async move { client.report_changed(request).await }).await?;
        Ok(())
    }
}

pub(super) fn fingerprint_to_wire(fingerprint: Option<&Fingerprint>) -> String {
    fingerprint.map(ToString::to_string).unwrap_or_default()
}
