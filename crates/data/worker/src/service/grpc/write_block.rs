//! WriteBlock: a command, then chunks and flushes; half-closing commits, a reset discards.

use super::replies::{Replies, replies};
use super::service::Service;
use super::{block_of, status_of};
use crate::error::WorkerError;
use crate::write::{OnCacheFailure, Target, Write};
use bytes::Bytes;
use http::header::USER_AGENT;
use http::{HeaderMap, Request};
use http_body::Body;
use proto::grpc::block::write_request::Value;
use proto::grpc::block::{RequestType, WriteRequest, WriteRequestCommand};
use rpc::block::Requests;
use rpc::{Checksums, GrpcResponse, MAX_MESSAGE_BYTES};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;
use types::{MountId, Principal};

/// Number of yields to the connection task between the client's half-close and the commit.
const RESET_CHECK_YIELDS: usize = 2;
/// How long a half-close that looks like a cancel waits for its reset. Only a busy or distant client needs any of it.
const RESET_WAIT: Duration = Duration::from_secs(10);
/// How long a failed stream accepts further data. Official clients read the status only when they flush or close. If the
/// stream is reset before that, they report a closed channel instead of the cause.
const FAILED_STREAM_LINGER: Duration = Duration::from_secs(10);

type Messages<B> = Requests<WriteRequest, B>;

/// Serves one write stream in its own task, so that a commit finishes even if the client disconnects.
pub async fn serve<B>(service: Arc<Service>, request: Request<B>) -> GrpcResponse
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Display,
{
    let caller = match rpc::caller(request.extensions()) {
        Ok(caller) => Principal::clone(caller),
        Err(status) => return status.into_http(),
    };
    let is_rust_client = is_rust_client(request.headers());
    let (mut replies, response) = replies();
    let mut messages = Messages::new(request.into_body(), MAX_MESSAGE_BYTES);
    let tasks = service.tasks.clone();
    tasks.spawn(async move {
        match run_stream(&service, caller, is_rust_client, &mut messages, &mut replies).await {
            Ok(()) => replies.finish(Status::ok("")).await,
            Err(error) => {
                tracing::debug!(error = %error.sentence(), "write stream ended without a commit");
                replies.finish(status_of(&error)).await;
                // A shutdown waits for the stream's task, but must not wait for this one.
                tokio::spawn(messages.drain_for(FAILED_STREAM_LINGER));
            }
        }
    });
    response.await
}

/// Returns whether the request comes from the official Rust SDK or a client that wraps it, as the Python one does.
fn is_rust_client(headers: &HeaderMap) -> bool {
    headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"tonic/"))
}

async fn run_stream<B>(
    service: &Arc<Service>,
    caller: Principal,
    is_rust_client: bool,
    messages: &mut Messages<B>,
    replies: &mut Replies,
) -> Result<(), WorkerError>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let first = next_message(messages, "before its first command").await?;
    let Some(Value::Command(command)) = first else {
        return Err(WorkerError::Invalid("a write stream must begin with a command; send it before any data".into()));
    };
    if command.offset.unwrap_or_default() != 0 {
        return Err(WorkerError::Invalid(
            "a write stream must begin at offset 0; blocks are written once and in full".into(),
        ));
    }
    let target = target_of(command)?;
    let context = format!("while writing {target}");
    let mut write = Write::open_for_client(&service.writes, caller, &target, OnCacheFailure::Discard).await?;
    let ending = match receive_data(&mut write, messages, replies, &context).await {
        Ok(ending) => ending,
        Err(error) => {
            write.abort().await;
            return Err(error);
        }
    };
    // The Rust SDK flushes a file before it closes it. Its cancel can half-close the stream before it resets it.
    if is_rust_client && ending == Ending::Unflushed && matches!(target, Target::StoreFile { .. }) {
        let _ = timeout(RESET_WAIT, replies.closed()).await;
    }
    if was_reset(replies).await {
        write.abort().await;
        return Err(WorkerError::Cancelled { what: context });
    }
    let length = write.commit().await?;
    replies.acknowledge(length).await;
    Ok(())
}

fn target_of(command: WriteRequestCommand) -> Result<Target, WorkerError> {
    let kind = command.r#type.unwrap_or_default();
    match RequestType::try_from(kind) {
        Ok(RequestType::GoosefsBlock) => Ok(Target::Block(block_of(command.id)?)),
        Ok(RequestType::UfsFile) => {
            let options = command.create_ufs_file_options.unwrap_or_default();
            let missing = "an under-store write stream must set its path in create_ufs_file_options";
            let path = options.ufs_path.ok_or_else(|| WorkerError::Invalid(missing.into()))?;
            Ok(Target::StoreFile { mount: MountId(options.mount_id.unwrap_or_default().cast_unsigned()), path })
        }
        Ok(RequestType::UfsFallbackBlock) | Err(_) => Err(WorkerError::Invalid(format!(
            "write streams of type {kind} are not supported; write a block or an under-store file"
        ))),
    }
}

/// Whether the last message before the half-close was a flush.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Flushed,
    Unflushed,
}

/// Processes the client's messages until it half-closes the stream.
async fn receive_data<B>(
    write: &mut Write,
    messages: &mut Messages<B>,
    replies: &mut Replies,
    context: &str,
) -> Result<Ending, WorkerError>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    let mut ending = Ending::Unflushed;
    while let Some(value) = next_message(messages, context).await? {
        match value {
            Value::Chunk(chunk) => {
                write.append(chunk.data.unwrap_or_default(), Checksums::default()).await?;
                ending = Ending::Unflushed;
            }
            Value::Command(command) if command.flush == Some(true) => {
                replies.acknowledge(write.flush().await?).await;
                ending = Ending::Flushed;
            }
            Value::Command(_) => {
                return Err(WorkerError::Invalid(
                    "only flush commands may follow the first one of a write stream".into(),
                ));
            }
        }
    }
    Ok(ending)
}

/// Returns whether a reset directly followed the half-close, which is how official clients cancel after a flush.
/// Considers only frames that have already arrived.
async fn was_reset(replies: &Replies) -> bool {
    for _ in 0..RESET_CHECK_YIELDS {
        tokio::task::yield_now().await;
    }
    replies.is_closed()
}

/// Returns the next message, or `None` after a half-close. A reset is always an error.
async fn next_message<B>(messages: &mut Messages<B>, context: &str) -> Result<Option<Value>, WorkerError>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Display,
{
    loop {
        match messages.next().await {
            Ok(Some(message)) => match message.value {
                Some(value) => return Ok(Some(value)),
                None => continue,
            },
            Ok(None) => return Ok(None),
            Err(status) if status.code() == tonic::Code::Cancelled => {
                return Err(WorkerError::Cancelled { what: context.to_owned() });
            }
            Err(status) => return Err(WorkerError::Invalid(status.message().to_owned())),
        }
    }
}
