//! The response half of a write stream.

use bytes::{BufMut, Bytes, BytesMut};
use futures::StreamExt;
use http::{HeaderMap, HeaderValue, header};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use proto::grpc::block::WriteResponse;
use rpc::{Body, GrpcResponse};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Maximum number of responses queued for a client that does not read them. The stream then waits.
const QUEUE_LENGTH: usize = 16;

/// Sends the responses of a write stream.
pub struct Replies {
    frames: mpsc::Sender<Frame<Bytes>>,
    start: Option<oneshot::Sender<()>>,
}

/// Returns the sender and a future for the HTTP response.
///
/// The response is released with the first message, not earlier. A client that cancels while it waits for the headers
/// resets the stream, whereas one that has them half-closes first, which looks like a normal end.
pub fn replies() -> (Replies, impl Future<Output = GrpcResponse>) {
    let (frames, queued) = mpsc::channel(QUEUE_LENGTH);
    let (start, started) = oneshot::channel();
    let body = StreamBody::new(ReceiverStream::new(queued).map(Ok::<_, Status>));
    let mut response = GrpcResponse::new(Body::new(body));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let pending = async move {
        // If the task ends without sending anything, the stream has no trailers, which clients treat as an error.
        let _ = started.await;
        response
    };
    (Replies { frames, start: Some(start) }, pending)
}

impl Replies {
    /// Acknowledges `offset` bytes. A disconnected client is ignored here and detected on the request side.
    pub async fn acknowledge(&mut self, offset: u64) {
        self.begin();
        let message = WriteResponse { offset: Some(i64::try_from(offset).unwrap_or(i64::MAX)) };
        let length = message.encoded_len();
        let mut frame = BytesMut::with_capacity(5 + length);
        frame.put_u8(0);
        frame.put_u32(u32::try_from(length).expect("a few bytes"));
        message.encode(&mut frame).expect("the buffer grows");
        let _ = self.frames.send(Frame::data(frame.freeze())).await;
    }

    /// Returns whether the client has reset the stream or disconnected.
    pub fn is_closed(&self) -> bool {
        self.frames.is_closed()
    }

    /// Returns once the client has reset the stream or disconnected.
    pub async fn closed(&self) {
        self.frames.closed().await;
    }

    fn begin(&mut self) {
        if let Some(start) = self.start.take() {
            let _ = start.send(());
        }
    }

    /// Ends the stream.
    pub async fn finish(mut self, status: Status) {
        self.begin();
        let mut trailers = HeaderMap::with_capacity(2);
        if status.add_header(&mut trailers).is_err() {
            trailers.clear();
            trailers.insert(Status::GRPC_STATUS, HeaderValue::from(i32::from(status.code())));
        }
        let _ = self.frames.send(Frame::trailers(trailers)).await;
    }
}
