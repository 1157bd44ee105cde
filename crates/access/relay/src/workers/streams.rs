//! Forwards a call to a worker frame by frame, so that flow control reaches from end to end.
//!
//! A worker commits a write when the request stream ends, and the client trusts it when the response stream ends.
//! hyper reports some resets as a normal end, so both directions check that the end is real.

use super::connections::Lease;
use crate::error::relay_status;
use bytes::Bytes;
use futures::stream::{self, Stream, TryStreamExt};
use http::header::{CONTENT_TYPE, TE, USER_AGENT};
use http::{HeaderMap, Request};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use rpc::{Body, GrpcResponse};
use tonic::Status;
use tower::ServiceExt;
use types::ErrorKind;

pub(crate) async fn forward(worker: Lease, request: Request<Incoming>) -> Result<GrpcResponse, Status> {
    let mut head = Request::post(request.uri().path()).header(CONTENT_TYPE, "application/grpc").header(TE, "trailers");
    // The worker needs to know the kind of client to tell its cancel from its close.
    if let Some(agent) = request.headers().get(USER_AGENT) {
        head = head.header(USER_AGENT, agent);
    }
    let body = Body::new(StreamBody::new(request_frames(Body::new(request.into_body()))));
    let request = head.body(body).expect("the path is part of a valid URI");
    let response = worker.connection.service().oneshot(request).await;
    // The closure keeps the lease until the response has ended.
    let failed = move |why: String| worker_failure(&worker, &why);
    let response = response.map_err(|error| failed(types::sentence(&error)))?;
    if response.headers().contains_key("grpc-status") {
        return Ok(response.map(|_| Body::empty()));
    }
    Ok(response.map(|body| Body::new(StreamBody::new(response_frames(Body::new(body), failed)))))
}

fn worker_failure(worker: &Lease, why: &str) -> Status {
    relay_status(ErrorKind::Unavailable, format!("the call to worker {} failed: {why}", worker.connection.address()))
}

/// Yields the client's data. An error makes hyper reset the stream to the worker.
fn request_frames(body: Body) -> impl Stream<Item = Result<Frame<Bytes>, Status>> {
    let frames = stream::try_unfold(body, |mut body| async move {
        match body.frame().await {
            Some(Ok(frame)) => Ok(Some((frame, body))),
            None if http_body::Body::is_end_stream(&body) => Ok(None),
            Some(Err(_)) | None => Err(Status::cancelled("the client aborted the stream")),
        }
    });
    // Clients end with an empty frame, which loses its flag here. A hundred such frames make h2 close the connection.
    frames.try_filter(|frame| std::future::ready(frame.data_ref().is_some_and(|data| !data.is_empty())))
}

/// Yields the worker's frames. The last one is always a status, from `failed` if the worker sent none.
fn response_frames(body: Body, failed: impl Fn(String) -> Status) -> impl Stream<Item = Result<Frame<Bytes>, Status>> {
    stream::unfold(Some((body, failed)), |state| async move {
        let (mut body, failed) = state?;
        let status = match body.frame().await {
            Some(Ok(frame)) if frame.is_data() => return Some((Ok(frame), Some((body, failed)))),
            Some(Ok(trailers)) => return Some((Ok(trailers), None)),
            Some(Err(status)) => failed(status.message().to_owned()),
            None => failed("the response ended without a status".to_owned()),
        };
        let mut trailers = HeaderMap::new();
        Some((status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)), None))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_ends_normally_only_with_the_end_of_stream_flag() {
        let forward = |body| StreamBody::new(request_frames(body)).collect();
        assert_eq!(forward(Body::new("data".to_owned())).await.unwrap().to_bytes(), "data");
        let without_flag = StreamBody::new(stream::iter([Ok::<_, Status>(Frame::data(Bytes::from("data")))]));
        assert_eq!(forward(Body::new(without_flag)).await.unwrap_err().code(), tonic::Code::Cancelled);
    }

    #[tokio::test]
    async fn a_response_that_ends_without_a_status_is_a_failure() {
        let frames = response_frames(Body::new("data".to_owned()), Status::unavailable);
        let response = StreamBody::new(frames).collect().await.unwrap();
        assert_eq!(Status::from_header_map(response.trailers().unwrap()).unwrap().code(), tonic::Code::Unavailable);
        assert_eq!(response.to_bytes(), "data");
    }
}
