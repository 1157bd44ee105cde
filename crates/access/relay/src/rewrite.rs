//! Replaces the workers' addresses in the leader's responses with the relay's own.

use crate::error::relay_status;
use crate::workers::{Mention, Workers};
use bytes::Bytes;
use prost::Message;
use proto::grpc::block::{GetWorkerInfoListPResponse, WorkerInfo};
use proto::grpc::file::{FileInfo, GetStatusBatchPResponse, GetStatusPResponse, ListStatusPResponse};
use tonic::Status;
use types::ErrorKind;

/// Rewrites one encoded response of `method`. Reports for administrators keep the real addresses.
pub(crate) fn rewrite(method: &str, message: Bytes, workers: &Workers) -> Result<Bytes, Status> {
    match method {
        "GetWorkerInfoList" => edit::<GetWorkerInfoListPResponse>(message, workers, |it| listed(&mut it.worker_infos)),
        "GetStatus" => edit::<GetStatusPResponse>(message, workers, |it| locations(it.file_info.as_mut_slice())),
        "GetStatusBatch" => edit::<GetStatusBatchPResponse>(message, workers, |it| locations(&mut it.file_infos)),
        "ListStatus" => edit::<ListStatusPResponse>(message, workers, |it| locations(&mut it.file_infos)),
        _ => Ok(message),
    }
}

fn edit<M: Message + Default>(
    message: Bytes,
    workers: &Workers,
    mentions: fn(&mut M) -> Vec<Mention<'_>>,
) -> Result<Bytes, Status> {
    let mut response = M::decode(message).map_err(|error| relay_status(ErrorKind::Internal, error))?;
    workers.redirect(mentions(&mut response)).map_err(|error| relay_status(error.kind(), types::sentence(&error)))?;
    Ok(response.encode_to_vec().into())
}

fn listed(workers: &mut [WorkerInfo]) -> Vec<Mention<'_>> {
    workers.iter_mut().filter_map(|worker| worker.id.zip(worker.address.as_mut())).collect()
}

fn locations(files: &mut [FileInfo]) -> Vec<Mention<'_>> {
    let blocks = files.iter_mut().flat_map(|file| &mut file.file_block_infos).flat_map(|block| &mut block.block_info);
    let locations = blocks.flat_map(|block| &mut block.locations);
    locations.filter_map(|location| location.worker_id.zip(location.worker_address.as_mut())).collect()
}
