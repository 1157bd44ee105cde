//! Writes over the official gRPC protocol, for workers without the native protocol.

use super::breakable::Breakable;
use super::{MAX_MESSAGE_BYTES, WriteTarget, signed};
use bytes::Bytes;
use futures::stream::{self, Stream};
use proto::grpc::block::block_worker_client::BlockWorkerClient;
use proto::grpc::block::write_request::Value;
use proto::grpc::block::{Chunk, RequestType, WriteRequest, WriteRequestCommand, WriteResponse};
use rpc::Connection;
use std::future::pending;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tonic::{Status, Streaming};

/// Write messages queued for one stream; with the transport's own window a few MiB are in flight.
const WRITES_QUEUED: usize = 4;

#[allow(clippy::large_enum_variant)] // nearly all are messages
#[derive(Debug)]
enum Outgoing {
    Message(WriteRequest),
    /// Half-closes the stream, and so commits it.
    Finish,
}

/// Dropping it resets the stream, and the worker discards.
pub(super) struct OfficialWrite {
    /// Kept: the server forgets who we are when the last holder drops it.
    connection: Arc<Connection>,
    outgoing: mpsc::Sender<Outgoing>,
    acknowledged: mpsc::Receiver<u64>,
    /// The call; dropped, it ends.
    call: JoinSet<Result<(), Status>>,
    /// Dropped, it breaks the request off: without that, a call that has its answer's head leaves it open for ever.
    _unbroken: oneshot::Sender<()>,
    sent: u64,
}

impl OfficialWrite {
    pub(super) fn new(connection: Arc<Connection>, target: WriteTarget) -> OfficialWrite {
        let (outgoing, queued) = mpsc::channel(WRITES_QUEUED);
        let (answers, acknowledged) = mpsc::channel(WRITES_QUEUED);
        outgoing.try_send(Outgoing::Message(command(first_command(target)))).expect("the channel was just made");
        let (unbroken, broken) = oneshot::channel();
        let service = Breakable::new(connection.service(), broken);
        let mut call = JoinSet::new();
        call.spawn(async move {
            let mut stub = BlockWorkerClient::new(service).max_decoding_message_size(MAX_MESSAGE_BYTES);
            let responses = stub.write_block(requests(queued)).await?.into_inner();
            drain(responses, answers).await
        });
        OfficialWrite { connection, outgoing, acknowledged, call, _unbroken: unbroken, sent: 0 }
    }

    pub(super) fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// Queues `data`, waiting while the worker is behind. Error: how the stream ended.
    pub(super) async fn send(&mut self, data: &[u8]) -> Result<(), Status> {
        let length = u64::try_from(data.len()).expect("a chunk is small");
        let data = Some(Bytes::copy_from_slice(data));
        let message = WriteRequest { value: Some(Value::Chunk(Chunk { data })) };
        self.push(Outgoing::Message(message)).await?;
        self.sent += length;
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<(), Status> {
        let flush = WriteRequestCommand { flush: Some(true), ..WriteRequestCommand::default() };
        self.push(Outgoing::Message(command(flush))).await?;
        while let Some(offset) = self.acknowledged.recv().await {
            if offset >= self.sent {
                return Ok(());
            }
        }
        Err(self.ended().await)
    }

    pub(super) async fn finish(&mut self) -> Result<(), Status> {
        self.push(Outgoing::Finish).await?;
        // Answers nobody waits for would hold the call back.
        self.acknowledged.close();
        match self.call.join_next().await {
            Some(Ok(outcome)) => outcome,
            Some(Err(_)) | None => Err(Status::internal("the write was aborted")),
        }
    }

    async fn push(&mut self, item: Outgoing) -> Result<(), Status> {
        match self.outgoing.send(item).await {
            Ok(()) => Ok(()),
            Err(_) => Err(self.ended().await),
        }
    }

    /// Why the stream is over though we did not finish it.
    async fn ended(&mut self) -> Status {
        match self.call.join_next().await {
            Some(Ok(Err(status))) => status,
            Some(Ok(Ok(()))) => Status::internal("the worker ended the write before it was finished"),
            Some(Err(_)) | None => Status::internal("the write stream is already closed"),
        }
    }
}

fn first_command(target: WriteTarget) -> WriteRequestCommand {
    match target {
        WriteTarget::Block { block, reserve_bytes, unpersisted } => WriteRequestCommand {
            r#type: Some(RequestType::GoosefsBlock.into()),
            id: Some(block.to_wire()),
            offset: Some(0),
            space_to_reserve: Some(signed(reserve_bytes)),
            async_write: unpersisted.then_some(true),
            ..WriteRequestCommand::default()
        },
        WriteTarget::StoreFile(options) => WriteRequestCommand {
            r#type: Some(RequestType::UfsFile.into()),
            id: Some(-1),
            offset: Some(0),
            space_to_reserve: Some(i64::MAX),
            create_ufs_file_options: Some(*options),
            ..WriteRequestCommand::default()
        },
    }
}

fn command(command: WriteRequestCommand) -> WriteRequest {
    WriteRequest { value: Some(Value::Command(command)) }
}

/// The request stream. It ends at `Finish` only: a writer that vanished leaves it open, so that the reset which
/// follows, not a half-close, is what the worker sees.
fn requests(queued: mpsc::Receiver<Outgoing>) -> impl Stream<Item = WriteRequest> + Send + 'static {
    stream::unfold(queued, |mut queued| async move {
        match queued.recv().await {
            Some(Outgoing::Message(message)) => Some((message, queued)),
            Some(Outgoing::Finish) => None,
            None => pending().await,
        }
    })
}

async fn drain(mut responses: Streaming<WriteResponse>, answers: mpsc::Sender<u64>) -> Result<(), Status> {
    while let Some(response) = responses.message().await? {
        let offset = u64::try_from(response.offset.unwrap_or(0)).unwrap_or(0);
        // Nobody waits for a flush any more: then the end of the stream is all that matters.
        let _ = answers.send(offset).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use proto::grpc::block::block_worker_server::{BlockWorker, BlockWorkerServer};
    use rpc::{AuthType, Identity, Routes, Server, ServerConfig};
    use std::time::Duration;
    use tokio::time::Instant;
    use tokio_stream::wrappers::ReceiverStream;
    use tonic::codegen::BoxStream;
    use tonic::{Request, Response};
    use types::ContainerId;

    const LONG: Duration = Duration::from_secs(20);

    /// Takes writes as an official worker does: the end of the client's half commits, a reset does not.
    #[derive(Clone, Default)]
    struct Older {
        committed: Arc<Mutex<Vec<Vec<u8>>>>,
        broken_off: Arc<Mutex<usize>>,
    }

    #[tonic::async_trait]
    impl BlockWorker for Older {
        async fn write_block(
            &self,
            request: Request<Streaming<WriteRequest>>,
        ) -> Result<Response<BoxStream<WriteResponse>>, Status> {
            let (mut messages, taken) = (request.into_inner(), self.clone());
            let (answers, queued) = mpsc::channel(8);
            tokio::spawn(async move {
                let mut data = Vec::new();
                loop {
                    match messages.message().await {
                        Ok(Some(WriteRequest { value: Some(Value::Chunk(chunk)) })) => {
                            data.extend_from_slice(&chunk.data.unwrap_or_default());
                        }
                        Ok(Some(WriteRequest { value: Some(Value::Command(command)) })) if command.flush() => {
                            let offset = Some(i64::try_from(data.len()).expect("small"));
                            let _ = answers.send(Ok(WriteResponse { offset })).await;
                        }
                        Ok(Some(_)) => {}
                        Ok(None) => return taken.committed.lock().push(data),
                        Err(_) => return *taken.broken_off.lock() += 1,
                    }
                }
            });
            Ok(Response::new(Box::pin(ReceiverStream::new(queued))))
        }
    }

    #[tokio::test]
    async fn an_older_worker_is_written_to_in_its_own_way() {
        let older = Older::default();
        let (server, service) = (Server::bind("127.0.0.1:0", ServerConfig::default()).expect("a port"), older.clone());
        let routes = move |_: &rpc::Core| Routes::new().service(BlockWorkerServer::new(service.clone()));
        let server = server.serve(routes).expect("threads");
        let nobody = Identity { user: "nobody".to_owned(), auth: AuthType::NoSasl, acting_as: None };
        let address = server.local_addr().to_string();
        let connection = Connection::open(&address, &nobody, Instant::now() + LONG).await.expect("it listens");
        let connection = Arc::new(connection);
        let block = ContainerId(1).block(0).expect("a small index");
        let begin = || {
            let target = WriteTarget::Block { block, reserve_bytes: 10, unpersisted: false };
            OfficialWrite::new(connection.clone(), target)
        };
        let mut whole = begin();
        whole.send(b"some").await.expect("sent");
        whole.flush().await.expect("safe");
        whole.send(b"more").await.expect("sent");
        whole.finish().await.expect("there");
        let mut dropped = begin();
        dropped.send(b"gone").await.expect("sent");
        dropped.flush().await.expect("safe");
        drop(dropped);
        testkit::eventually_async(LONG, || async { *older.broken_off.lock() == 1 }).await;
        assert_eq!(*older.committed.lock(), [b"somemore".to_vec()]);
    }
}
