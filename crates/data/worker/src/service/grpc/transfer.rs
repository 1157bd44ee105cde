//! Serves one stream of `WorkerAdmin.Transfer`, whose protocol `transfers.proto` describes.

use super::service::Service;
use super::status_of;
use crate::error::WorkerError;
use crate::service::cross_zone::CrossZone;
use crate::write::transfer::Transfer;
use bytes::Bytes;
use proto::admin::transfer_request::Step;
use proto::admin::{TransferData, TransferRequest, TransferResponse};
use rpc::Checksums;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use types::{ErrorKind, Principal, Reason};

/// More than the requests that a client sends ahead.
const QUEUED_RESPONSES: usize = 16;

type Responses = mpsc::Sender<Result<TransferResponse, Status>>;

/// Starts to serve `requests`. Until the `finish` step, the work ends when the client drops the responses.
pub(super) fn serve(
    service: &Service,
    caller: Principal,
    requests: Streaming<TransferRequest>,
) -> ReceiverStream<Result<TransferResponse, Status>> {
    let (responses, stream) = mpsc::channel(QUEUED_RESPONSES);
    let (writes, tasks) = (Arc::clone(&service.writes), service.tasks.clone());
    let cross_zone = service.cross_zone.clone();
    tokio::spawn(async move {
        let received = tokio::select! {
            received = receive(&writes, &cross_zone, &caller, requests, &responses) => received,
            () = responses.closed() => return,
        };
        match received {
            Ok((transfer, md5)) => drop(tasks.spawn(finish(transfer, md5, responses))),
            Err(error) => fail(&responses, &error).await,
        }
    });
    ReceiverStream::new(stream)
}

/// Handles the requests before `finish`, and returns the MD5 in that one.
async fn receive(
    writes: &Arc<crate::write::Writes>,
    cross_zone: &CrossZone,
    caller: &Principal,
    mut requests: Streaming<TransferRequest>,
    responses: &Responses,
) -> Result<(Transfer, Bytes), WorkerError> {
    let out_of_order = || WorkerError::Invalid("a transfer must start with its only `open` step".into());
    let Step::Open(open) = next_step(&mut requests).await? else { return Err(out_of_order()) };
    let meter = cross_zone.meter(&open.zone);
    let mut transfer = Transfer::open(writes, caller, open).await?;
    let may_omit_md5 = transfer.may_omit_md5();
    loop {
        responses.send(Ok(TransferResponse { may_omit_md5, ..TransferResponse::default() })).await.ok();
        match next_step(&mut requests).await? {
            Step::Open(_) => return Err(out_of_order()),
            Step::Data(chunk) => {
                meter.count(chunk.data.len());
                let checksums = verify(&chunk)?;
                transfer.append(chunk.data, checksums).await?;
            }
            Step::Finish(finish) => return Ok((transfer, finish.md5)),
        }
    }
}

/// Compares a chunk with the sender's CRCs, and returns the finer checksums that the cache stores.
fn verify(chunk: &TransferData) -> Result<Checksums, WorkerError> {
    let checksums = Checksums::of(&chunk.data);
    if checksums.covering(&(0..checksums.bytes())).crcs == chunk.crcs {
        return Ok(checksums);
    }
    let words = "the data was corrupted in transit; send it again".to_owned();
    Err(WorkerError::Master { verb: "receive a part", kind: ErrorKind::Corrupt, reason: Reason::Other, words })
}

async fn next_step(requests: &mut Streaming<TransferRequest>) -> Result<Step, WorkerError> {
    let step = requests.message().await.ok().flatten().and_then(|request| request.step);
    step.ok_or_else(|| WorkerError::Cancelled { what: "of a transfer".into() })
}

async fn finish(transfer: Transfer, md5: Bytes, responses: Responses) {
    match transfer.finish(&md5).await {
        Ok(finished) => {
            let response = TransferResponse { etag: finished.etag, md5: finished.md5, may_omit_md5: false };
            responses.send(Ok(response)).await.ok();
            if let Some(assembly) = finished.assembly {
                assembly.await;
            }
        }
        Err(error) => fail(&responses, &error).await,
    }
}

async fn fail(responses: &Responses, error: &WorkerError) {
    tracing::debug!(error = %error.sentence(), "transfer rejected or interrupted");
    responses.send(Err(status_of(error))).await.ok();
}

#[cfg(test)]
mod tests {
    use super::*;
    use rpc::wire::PIECE_BYTES;

    fn chunk(length: usize) -> TransferData {
        let data: Bytes = (0..251_u8).cycle().take(length).collect();
        TransferData { crcs: data.chunks(PIECE_BYTES).map(crc32c::crc32c).collect(), data }
    }

    #[test]
    fn intact_chunk_yields_the_checksums_of_its_data() {
        for length in [0, 1, PIECE_BYTES, 2 * PIECE_BYTES + 7] {
            let chunk = chunk(length);
            assert_eq!(verify(&chunk).expect("the chunk is intact"), Checksums::of(&chunk.data));
        }
    }

    #[test]
    fn chunk_with_a_wrong_missing_or_extra_crc_is_corrupt() {
        let TransferData { data, crcs } = chunk(PIECE_BYTES + 7);
        for crcs in [vec![crcs[0], !crcs[1]], vec![crcs[0]], vec![crcs[0], crcs[1], 0], Vec::new()] {
            let error = verify(&TransferData { data: data.clone(), crcs }).expect_err("the CRCs differ");
            assert_eq!(error.kind(), ErrorKind::Corrupt);
        }
    }
}
