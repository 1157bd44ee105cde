//! The response body that streams chunks to a client.

use crate::grpc::routes::{Body, GrpcResponse};
use crate::status::status;
use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, header};
use http_body::Frame;
use std::future::{Future, pending};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use types::ErrorKind;

/// Maximum chunk size per message. Official clients reject messages of 4 MiB or more.
pub const MAX_CHUNK_BYTES: usize = (4 << 20) - 64;
/// Maximum length of a message prefix: the gRPC flag and length, then the tag and length of `chunk` and of `data`.
const MAX_PREFIX_BYTES: usize = 5 + 1 + 5 + 1 + 5;
/// The tag of a length-delimited field 1, used by both `ReadResponse.chunk` and `Chunk.data`.
const TAG: u8 = 1 << 3 | 2;

/// A response body of `ReadResponse` messages. Each chunk is sent as a short prefix followed by the uncopied data.
///
/// The server drops the body when the client disconnects, which aborts the producer and releases its resources.
pub struct BlockBody {
    chunk_bytes: usize,
    data: mpsc::Receiver<Bytes>,
    /// The producer task. Its result is the stream's final status.
    producer: AbortOnDropHandle<Status>,
    /// Bytes received from `data` that have not been sent yet.
    rest: Bytes,
    /// The chunk whose prefix was just sent.
    payload: Option<Bytes>,
    /// The length and prefix of the previous chunk, cached because most chunks have the same length.
    cached_prefix: (usize, Bytes),
    done: bool,
}

impl BlockBody {
    /// Creates a body that is fed by `producer`. The producer runs as a separate task, so it can prepare the next data
    /// while the client reads. The status that it returns ends the stream.
    ///
    /// - `chunk_bytes`: the maximum data per message, capped at [`MAX_CHUNK_BYTES`].
    pub fn produce<P, F>(chunk_bytes: usize, producer: P) -> BlockBody
    where
        P: FnOnce(BlockFeed) -> F,
        F: Future<Output = Status> + Send + 'static,
    {
        let (feed, data) = mpsc::channel(1);
        BlockBody {
            chunk_bytes: chunk_bytes.clamp(1, MAX_CHUNK_BYTES),
            data,
            producer: AbortOnDropHandle::new(tokio::spawn(producer(BlockFeed { data: feed }))),
            rest: Bytes::new(),
            payload: None,
            cached_prefix: (usize::MAX, Bytes::new()),
            done: false,
        }
    }

    /// Wraps the body in a gRPC response.
    pub fn into_response(self) -> GrpcResponse {
        let mut response = GrpcResponse::new(Body::new(self));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response
    }

    fn prefix_for(&mut self, length: usize) -> Bytes {
        if self.cached_prefix.0 != length {
            self.cached_prefix = (length, encode_prefix(length));
        }
        self.cached_prefix.1.clone()
    }
}

/// Encodes the prefix for `length` bytes of data: the gRPC frame header, then the headers of the two enclosing fields.
fn encode_prefix(length: usize) -> Bytes {
    let chunk_bytes = 1 + varint_bytes(length) + length;
    let message_bytes = 1 + varint_bytes(chunk_bytes) + chunk_bytes;
    let mut prefix = BytesMut::with_capacity(MAX_PREFIX_BYTES);
    prefix.put_u8(0);
    prefix.put_u32(u32::try_from(message_bytes).expect("chunks are below 4 MiB"));
    for field_bytes in [chunk_bytes, length] {
        prefix.put_u8(TAG);
        prost::encoding::encode_varint(u64::try_from(field_bytes).expect("chunks are below 4 MiB"), &mut prefix);
    }
    prefix.freeze()
}

fn varint_bytes(value: usize) -> usize {
    prost::encoding::encoded_len_varint(u64::try_from(value).expect("chunks are below 4 MiB"))
}

/// The handle through which a producer sends data. See [`BlockBody::produce`].
#[derive(Debug)]
pub struct BlockFeed {
    data: mpsc::Sender<Bytes>,
}

impl BlockFeed {
    /// Waits until the body has taken the previous data, which is the time to produce more. Producing earlier uses more
    /// memory, and delays the connection's thread from sending the available data.
    pub async fn wait_for_demand(&mut self) {
        if self.data.capacity() == 0 {
            let reserved = self.data.reserve().await.map(drop);
            pend_if_closed(reserved).await;
            // Let the connection send first.
            yield_now().await;
        }
    }

    /// Sends `data`, after waiting for the body to take the previous data.
    pub async fn send(&mut self, data: Bytes) {
        pend_if_closed(self.data.send(data).await).await;
    }
}

/// Never resolves if the body was dropped, because the producer is about to be aborted.
async fn pend_if_closed<E>(result: Result<(), E>) {
    if result.is_err() {
        pending().await
    }
}

impl http_body::Body for BlockBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Some(payload) = this.payload.take() {
            return Poll::Ready(Some(Ok(Frame::data(payload))));
        }
        if this.done {
            return Poll::Ready(None);
        }
        while this.rest.is_empty()
            && let Some(data) = ready!(this.data.poll_recv(cx))
        {
            this.rest = data;
        }
        if !this.rest.is_empty() {
            let chunk = this.rest.split_to(this.rest.len().min(this.chunk_bytes));
            let prefix = this.prefix_for(chunk.len());
            this.payload = Some(chunk);
            return Poll::Ready(Some(Ok(Frame::data(prefix))));
        }
        let final_status = ready!(Pin::new(&mut this.producer).poll(cx));
        let final_status = final_status
            .unwrap_or_else(|_| status(ErrorKind::Internal, "the block read was interrupted; read it again"));
        this.done = true;
        Poll::Ready(Some(Ok(Frame::trailers(trailers(&final_status)))))
    }

    fn is_end_stream(&self) -> bool {
        self.done && self.payload.is_none()
    }
}

fn trailers(final_status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    if final_status.add_header(&mut trailers).is_err() {
        // The status's metadata is not a valid header, so send only its code.
        trailers.clear();
        trailers.insert(Status::GRPC_STATUS, HeaderValue::from(i32::from(final_status.code())));
    }
    trailers
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use prost::Message;
    use proto::grpc::block::{Chunk, ReadResponse};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn prefixes_match_the_protobuf_encoder() {
        for length in [0, 1, 113, 120, 125, 126, 127, 128, 16_379, 16_384, 1 << 20, MAX_CHUNK_BYTES] {
            let data = Bytes::from(vec![5; length]);
            let message = ReadResponse { chunk: Some(Chunk { data: Some(data.clone()) }) }.encode_to_vec();
            assert!(message.len() < 4 << 20);
            let mut expected = vec![0];
            expected.extend_from_slice(&u32::try_from(message.len()).expect("the value is small").to_be_bytes());
            expected.extend_from_slice(&message);
            assert_eq!([&encode_prefix(length)[..], &data[..]].concat(), expected, "{length} bytes");
        }
    }

    async fn collect(body: BlockBody) -> (Bytes, Status) {
        let collected = body.collect().await.expect("the body does not fail");
        let final_status =
            Status::from_header_map(collected.trailers().expect("trailers")).expect("the trailers have a status");
        (collected.to_bytes(), final_status)
    }

    #[tokio::test]
    async fn producer_panic_ends_the_stream_with_an_error() {
        let body = BlockBody::produce(4, |mut feed| async move {
            feed.send(Bytes::from_static(b"half")).await;
            panic!("on purpose")
        });
        let (bytes, final_status) = collect(body).await;
        assert_eq!(
            (&bytes[..], final_status.code()),
            (&[&encode_prefix(4)[..], b"half"].concat()[..], tonic::Code::Internal)
        );
    }

    #[tokio::test]
    async fn chunks_arrive_in_order_before_the_status() {
        let body = BlockBody::produce(3, |mut feed| async move {
            for text in ["one", "two and a half"] {
                feed.wait_for_demand().await;
                feed.send(Bytes::from_static(text.as_bytes())).await;
            }
            Status::data_loss("blk-7: a piece is damaged; 100 %")
        });
        let (bytes, final_status) = collect(body).await;
        let chunks = ["one", "two", " an", "d a", " ha", "lf"]
            .map(|text| [&encode_prefix(text.len())[..], text.as_bytes()].concat());
        assert_eq!(bytes, chunks.concat());
        assert_eq!(
            (final_status.code(), final_status.message()),
            (tonic::Code::DataLoss, "blk-7: a piece is damaged; 100 %")
        );
    }

    #[tokio::test]
    async fn oversized_chunk_is_split_into_messages() {
        let body = BlockBody::produce(usize::MAX, |mut feed| async move {
            feed.send(Bytes::from(vec![1; MAX_CHUNK_BYTES + 5])).await;
            Status::ok("")
        });
        let (bytes, final_status) = collect(body).await;
        assert_eq!(final_status.code(), tonic::Code::Ok);
        assert_eq!(bytes.len(), encode_prefix(MAX_CHUNK_BYTES).len() + encode_prefix(5).len() + MAX_CHUNK_BYTES + 5);
    }

    #[tokio::test]
    async fn producer_stays_one_chunk_ahead_of_the_client() {
        let produced = Arc::new(AtomicUsize::new(0));
        let counter = produced.clone();
        let mut body = BlockBody::produce(MAX_CHUNK_BYTES, |mut feed| async move {
            loop {
                feed.wait_for_demand().await;
                counter.fetch_add(1, Ordering::Relaxed);
                feed.send(Bytes::from_static(b"more")).await;
            }
        });
        for consumed in 1..=10 {
            for _ in ["head", "payload"] {
                body.frame().await.expect("the body has another frame").expect("the body does not fail");
            }
            for _ in 0..10 {
                yield_now().await;
            }
            assert_eq!(produced.load(Ordering::Relaxed), consumed + 1);
        }
    }
}
