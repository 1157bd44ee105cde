//! Exports and drops quarantined blocks.

use crate::{Error, FileSystem, Location, Result, WorkerStatus};
use proto::admin::worker_admin_client::WorkerAdminClient;
use proto::admin::{
    BlockDescription, DescribeBlocksRequest, DropQuarantinedRequest, ExportBlockRequest, ExportBlockResponse,
    LocateQuarantinedRequest, QuarantineHolder,
};
use types::{BlockId, FileId, WorkerId};

/// Files in one request to a worker, which opens each of their blocks.
const FILES_PER_REQUEST: usize = 100;
const MAX_DESCRIPTION_BYTES: usize = 64 << 20;

impl FileSystem {
    /// Lists the workers that hold blocks of a quarantined file, or of any such file, and those that may hold some.
    ///
    /// Errors: Denied except for superusers; Precondition if `file` is not quarantined.
    pub async fn locate_quarantined(&self, file: Option<FileId>) -> Result<Vec<QuarantineHolder>> {
        let request = LocateQuarantinedRequest { file: file.map(FileId::to_wire) };
        Ok(self.shared.master.call("locate", "quarantined blocks", request).await?.workers)
    }

    /// Starts removing the blocks of these quarantined files, or of all of them, from the live workers. Returns the
    /// workers that may still hold some. A failover loses the command, so repeat the call until none is returned.
    ///
    /// Errors: Denied except for superusers; Precondition if a file is not quarantined, in which case nothing is
    /// removed.
    pub async fn drop_quarantined(&self, files: Option<&[FileId]>) -> Result<Vec<QuarantineHolder>> {
        let all = files.is_none();
        let files = files.unwrap_or_default().iter().map(|file| file.to_wire()).collect();
        Ok(self.shared.master.call("drop", "quarantined blocks", DropQuarantinedRequest { files, all }).await?.workers)
    }

    /// Lists a worker's blocks of these files.
    ///
    /// Errors: Denied except for superusers.
    pub async fn describe_quarantined(
        &self,
        holder: &QuarantineHolder,
        files: &[FileId],
    ) -> Result<Vec<BlockDescription>> {
        let (worker, mut blocks) = (address_of(holder), Vec::new());
        for files in files.chunks(FILES_PER_REQUEST) {
            let request = DescribeBlocksRequest { files: files.iter().map(|file| file.to_wire()).collect() };
            let send = |service| async move {
                let mut stub = WorkerAdminClient::new(service).max_decoding_message_size(MAX_DESCRIPTION_BYTES);
                stub.describe_blocks(request).await
            };
            let response = self.shared.workers.call(&worker, send).await;
            let response = response.map_err(|it| Error::refused_by(&worker, "list", "quarantined blocks", &it))?;
            blocks.extend(response.into_inner().blocks);
        }
        Ok(blocks)
    }

    /// Reads up to 1 MiB of a quarantined block from `offset` on, verified against its checksums. The response has
    /// either data or the length of a gap.
    ///
    /// Errors: Denied except for superusers; Precondition for a block of a live file.
    pub async fn read_quarantined(
        &self,
        holder: &QuarantineHolder,
        block: BlockId,
        offset: u64,
    ) -> Result<ExportBlockResponse> {
        let worker = address_of(holder);
        let request = ExportBlockRequest { block: block.to_wire().cast_unsigned(), offset };
        let send = |service| async move { WorkerAdminClient::new(service).export_block(request).await };
        let response = self.shared.workers.call(&worker, send).await;
        let part = response.map_err(|it| Error::refused_by(&worker, "export", block.to_string(), &it))?.into_inner();
        let problem = if rpc::crc32c(&part.data) != part.crc32c {
            "the data does not match its checksum"
        } else if part.data.is_empty() && part.gap_bytes == 0 {
            "it has neither data nor a gap"
        } else {
            return Ok(part);
        };
        Err(Error::Message { verb: "export", subject: block.to_string(), what: problem.to_owned() })
    }
}

/// Returns a status that serves only to connect. A draining holder may be missing from the worker list.
fn address_of(holder: &QuarantineHolder) -> WorkerStatus {
    let port = u16::try_from(holder.rpc_port).unwrap_or(0);
    WorkerStatus::unlisted(&Location { worker: WorkerId(holder.worker), host: holder.host.clone(), port })
}
