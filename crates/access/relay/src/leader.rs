//! Forwards calls to the leader.
//!
//! The native client finds the leader and retries. That is as safe as an official client's own retry, because the
//! request, with its operation id, is unchanged. Every call is treated as a response stream, of which a unary response
//! is a special case.

use crate::error::relay_status;
use crate::methods::{Route, route};
use crate::rewrite::rewrite;
use crate::workers::Workers;
use bytes::Bytes;
use client::FileSystem;
use futures::stream::{self, BoxStream, StreamExt};
use http::uri::PathAndQuery;
use hyper::body::Incoming;
use rpc::{Encoded, GrpcResponse};
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};
use types::ErrorKind;

type Messages = BoxStream<'static, Result<Bytes, Status>>;

pub(crate) async fn forward(fs: FileSystem, workers: Arc<Workers>, request: http::Request<Incoming>) -> GrpcResponse {
    let path: PathAndQuery = request.uri().path().parse().expect("the path is part of a valid URI");
    let service = tower::service_fn(move |request: Request<Bytes>| {
        Box::pin(call(fs.clone(), workers.clone(), path.clone(), request.into_inner()))
    });
    let mut grpc = tonic::server::Grpc::new(Encoded).max_decoding_message_size(rpc::MAX_MESSAGE_BYTES);
    grpc.server_streaming(service, request).await
}

async fn call(
    fs: FileSystem,
    workers: Arc<Workers>,
    path: PathAndQuery,
    request: Bytes,
) -> Result<Response<Messages>, Status> {
    let method = path.path().rsplit('/').next().unwrap_or_default().to_owned();
    let responses = fs.call_leader(&method, |leader| attempt(leader, path.clone(), request.clone())).await;
    let responses = responses.map_err(status_of)?;
    let rewritten = responses.map(move |response| match response {
        Ok(message) => rewrite(&method, message, &workers),
        Err(status) if rpc::is_server_response(&status) => Err(status),
        Err(status) => Err(relay_status(ErrorKind::Unavailable, format!("lost the leader: {}", status.message()))),
    });
    Ok(Response::new(rewritten.boxed()))
}

/// Restores the status that the leader sent, or describes why there is none.
fn status_of(error: client::Error) -> Status {
    let status = match &error {
        client::Error::Refused { kind, message, .. } => rpc::status(*kind, message),
        error => relay_status(error.kind(), error),
    };
    rpc::with_reason(status, error.reason())
}

/// Sends the request, and waits for the first message, so that a failure before it is retried.
async fn attempt(leader: rpc::Service, path: PathAndQuery, request: Bytes) -> Result<Messages, Status> {
    let is_leader_search = route(path.path()) == Some(Route::Version);
    let mut grpc = tonic::client::Grpc::new(leader);
    grpc.ready().await.map_err(|error| Status::unavailable(types::sentence(&error)))?;
    let mut responses = match grpc.server_streaming(Request::new(request), path, Encoded).await {
        // This master has become a standby.
        Err(status) if is_leader_search && status.code() == Code::NotFound => {
            return Err(Status::unavailable(status.message()));
        }
        response => response?.into_inner(),
    };
    Ok(match responses.message().await? {
        Some(first) => stream::iter([Ok(first)]).chain(responses).boxed(),
        None => stream::empty().boxed(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::Reason;

    #[test]
    fn a_relayed_error_has_a_reason_that_overrides_its_message() {
        let subject = "/it was removed or rewritten".to_owned();
        let status = status_of(client::Error::Timeout { verb: "read", subject, seconds: 1, last: None });
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert_eq!(rpc::reason_of(&status), Reason::Other);
    }
}
