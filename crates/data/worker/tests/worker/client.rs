//! Message-level test clients for the official and native protocols.

use bytes::{Bytes, BytesMut};
use futures::stream;
use proto::grpc::block::block_worker_client::BlockWorkerClient;
use proto::grpc::block::write_request::Value;
use proto::grpc::block::*;
use proto::internal::WriteBytes;
use proto::shared::dataserver::{CreateUfsFileOptions, OpenUfsBlockOptions};
use rpc::wire::PIECE_BYTES;
use rpc::{AuthType, BlockConnection, Connection, Identity, SEND_BYTES, Service};
use std::future::pending;
use std::net::SocketAddr;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::{Status, Streaming};
use types::BlockId;

/// The protocol that a client uses for writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    Grpc,
    Native,
}

pub struct Client {
    pub stub: BlockWorkerClient<Service>,
    pub connection: Connection,
    address: String,
    identity: Identity,
    protocol: Protocol,
}

/// An open read whose request half the test controls.
pub struct Read {
    pub chunks: Streaming<ReadResponse>,
    pub requests: mpsc::UnboundedSender<Option<ReadRequest>>,
}

impl Read {
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        Ok(self.chunks.message().await?.map(|message| message.chunk.and_then(|chunk| chunk.data).unwrap_or_default()))
    }
    pub async fn read_to_end(&mut self) -> Result<Bytes, Status> {
        let mut all = BytesMut::new();
        while let Some(data) = self.next().await? {
            all.extend_from_slice(&data);
        }
        Ok(all.freeze())
    }
    /// Half-closes the stream.
    pub fn half_close(&self) {
        let _ = self.requests.send(None);
    }
}

/// An open write. Dropping it resets the stream. Over the official protocol that holds only before the first flush,
/// while the client still waits for the headers.
pub struct Write {
    requests: mpsc::UnboundedSender<Option<Value>>,
    acks: mpsc::UnboundedReceiver<u64>,
    call: JoinHandle<Result<(), Status>>,
}

impl Drop for Write {
    fn drop(&mut self) {
        self.call.abort();
    }
}

impl Write {
    pub fn send(&self, data: Bytes) {
        let _ = self.requests.send(Some(Value::Chunk(Chunk { data: Some(data) })));
    }
    pub async fn flush(&mut self) -> Option<u64> {
        let _ =
            self.requests.send(Some(Value::Command(WriteRequestCommand { flush: Some(true), ..Default::default() })));
        self.acks.recv().await
    }
    pub fn half_close(&self) {
        let _ = self.requests.send(None);
    }
    /// Half-closes and waits for the end.
    pub async fn commit(mut self) -> Result<(), Status> {
        self.half_close();
        (&mut self.call).await.expect("not aborted")
    }
}

/// Returns a stream that ends at `None` or when the sender is dropped, like the official client's streams.
fn until_dropped<T: Send + 'static>(queue: mpsc::UnboundedReceiver<Option<T>>) -> impl stream::Stream<Item = T> + Send {
    stream::unfold(queue, |mut queue| async move { queue.recv().await.flatten().map(|message| (message, queue)) })
}

/// Returns a stream that ends only at `None`.
fn until_none<T: Send + 'static>(queue: mpsc::UnboundedReceiver<Option<T>>) -> impl stream::Stream<Item = T> + Send {
    stream::unfold(queue, |mut queue| async move {
        match queue.recv().await {
            Some(Some(message)) => Some((message, queue)),
            Some(None) => None,
            // A dropped sender must not look like the end of the stream.
            None => pending().await,
        }
    })
}

pub fn request(block: BlockId, offset: u64, length: u64) -> ReadRequest {
    let signed = |value: u64| Some(i64::try_from(value).expect("small"));
    ReadRequest {
        block_id: Some(block.to_wire()),
        offset: signed(offset),
        length: signed(length),
        chunk_size: Some(1 << 20),
        prefetch_window: Some(8),
        ..ReadRequest::default()
    }
}

impl Client {
    pub async fn connect(address: SocketAddr, user: &str) -> Client {
        let identity = Identity { user: user.to_owned(), auth: AuthType::Simple, acting_as: None };
        let deadline = Instant::now() + crate::cluster::TIMEOUT;
        let connection = Connection::open(&address.to_string(), &identity, deadline).await.expect("the worker listens");
        let (stub, address) = (BlockWorkerClient::new(connection.service()), address.to_string());
        Client { stub, connection, address, identity, protocol: Protocol::Grpc }
    }

    /// Returns this client, set to write over `protocol`.
    pub fn with_protocol(self, protocol: Protocol) -> Client {
        Client { protocol, ..self }
    }

    pub async fn open(&self, first: ReadRequest) -> Result<Read, Status> {
        let (requests, queue) = mpsc::unbounded_channel();
        requests.send(Some(first)).expect("the channel is open");
        let chunks = self.stub.clone().read_block(until_dropped(queue)).await?.into_inner();
        Ok(Read { chunks, requests })
    }

    pub async fn read(&self, block: BlockId, offset: u64, length: u64) -> Result<Bytes, Status> {
        self.open(request(block, offset, length)).await?.read_to_end().await
    }

    /// Sends a positioned read, as the official client does for a persisted file.
    pub async fn pread(&self, block: BlockId, offset: u64, length: u64) -> Result<Bytes, Status> {
        let first = ReadRequest { position_short: Some(true), prefetch_window: None, ..request(block, offset, length) };
        self.open(first).await?.read_to_end().await
    }

    pub async fn read_uncached(&self, block: BlockId, offset: u64, length: u64) -> Result<Bytes, Status> {
        let options = OpenUfsBlockOptions { no_cache: Some(true), ..OpenUfsBlockOptions::default() };
        let first = ReadRequest { open_ufs_block_options: Some(options), ..request(block, offset, length) };
        self.open(first).await?.read_to_end().await
    }

    pub fn write(&self, block: BlockId) -> Write {
        self.write_command(WriteRequestCommand {
            r#type: Some(RequestType::GoosefsBlock.into()),
            id: Some(block.to_wire()),
            offset: Some(0),
            space_to_reserve: Some(64 << 20),
            ..WriteRequestCommand::default()
        })
    }

    pub fn write_store(&self, path: &str) -> Write {
        self.write_command(WriteRequestCommand {
            r#type: Some(RequestType::UfsFile.into()),
            id: Some(-1),
            offset: Some(0),
            space_to_reserve: Some(i64::MAX),
            create_ufs_file_options: Some(CreateUfsFileOptions {
                ufs_path: Some(path.to_owned()),
                mount_id: Some(1),
                ..CreateUfsFileOptions::default()
            }),
            ..WriteRequestCommand::default()
        })
    }

    fn write_command(&self, command: WriteRequestCommand) -> Write {
        match self.protocol {
            Protocol::Grpc => self.write_grpc(command),
            Protocol::Native => self.write_native(command),
        }
    }

    fn write_native(&self, command: WriteRequestCommand) -> Write {
        let (requests, mut queue) = mpsc::unbounded_channel();
        let (ack_sender, acks) = mpsc::unbounded_channel();
        let (address, identity) = (self.address.clone(), self.identity.clone());
        let request = match command.create_ufs_file_options {
            Some(CreateUfsFileOptions { ufs_path, mount_id, .. }) => WriteBytes {
                mount: mount_id.expect("named").cast_unsigned(),
                store_path: ufs_path.expect("named"),
                ..WriteBytes::default()
            },
            None => WriteBytes { block: command.id.expect("named").cast_unsigned(), ..WriteBytes::default() },
        };
        let call = tokio::spawn(async move {
            let opened = BlockConnection::open(&address, &identity, Instant::now() + crate::cluster::TIMEOUT).await;
            let mut connection = opened.expect("connects").expect("the worker speaks the native protocol");
            connection.write(&request);
            while let Some(next) = queue.recv().await {
                match next {
                    Some(Value::Chunk(chunk)) => {
                        for part in chunk.data.unwrap_or_default().chunks(SEND_BYTES) {
                            let crcs: Vec<u32> = part.chunks(PIECE_BYTES).map(crc32c::crc32c).collect();
                            connection.send(part, &crcs).await?;
                        }
                    }
                    Some(Value::Command(_)) => drop(ack_sender.send(connection.flush().await?)),
                    None => return connection.commit().await.map(drop),
                }
            }
            pending().await
        });
        Write { requests, acks, call }
    }

    fn write_grpc(&self, command: WriteRequestCommand) -> Write {
        let (requests, queue) = mpsc::unbounded_channel();
        requests.send(Some(Value::Command(command))).expect("the channel is open");
        let (ack_sender, acks) = mpsc::unbounded_channel();
        let mut stub = self.stub.clone();
        let call = tokio::spawn(async move {
            let messages = futures::StreamExt::map(until_none(queue), |value| WriteRequest { value: Some(value) });
            let mut responses = stub.write_block(messages).await?.into_inner();
            while let Some(response) = responses.message().await? {
                let _ = ack_sender.send(u64::try_from(response.offset.unwrap_or_default()).expect("not negative"));
            }
            Ok(())
        });
        Write { requests, acks, call }
    }

    /// Writes a whole block in 1 MiB chunks.
    pub async fn put(&self, block: BlockId, data: &Bytes) -> Result<(), Status> {
        let write = self.write(block);
        data.chunks(1 << 20).for_each(|part| write.send(data.slice_ref(part)));
        write.commit().await
    }

    pub async fn resident(&self, block: BlockId) -> i64 {
        let request = CheckBlocksRequest { block_ids: vec![block.to_wire()] };
        let response = self.stub.clone().check_blocks(request).await.expect("answered").into_inner();
        response.block_cached_bytes.get(&block.to_wire()).copied().unwrap_or(0)
    }
}
