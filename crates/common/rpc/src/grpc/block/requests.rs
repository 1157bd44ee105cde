//! Decodes the messages of a client's request stream.

use crate::status::status;
use bytes::{Buf, Bytes};
use http_body::Body;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::time::Duration;
use tonic::Status;
use types::ErrorKind;

/// Length of the gRPC message header: a compression flag and a length.
const MESSAGE_HEADER_BYTES: usize = 5;
/// How long [`Requests::drain`] keeps a stream open for a client that does not close it.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A stream of messages decoded from a request body.
///
/// A message within one HTTP/2 frame is decoded in place. A message that spans frames is copied once. Nothing is read
/// ahead of [`Requests::next`], so HTTP/2 flow control applies backpressure to the client.
#[derive(Debug)]
pub struct Requests<M, B> {
    body: B,
    received: FrameBuffer,
    max_message_bytes: usize,
    ended: bool,
    message: PhantomData<fn() -> M>,
}

impl<M, B> Requests<M, B>
where
    M: prost::Message + Default,
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    /// Creates the stream. Messages larger than `max_message_bytes` are rejected before they are read.
    pub fn new(body: B, max_message_bytes: usize) -> Requests<M, B> {
        Requests { body, received: FrameBuffer::default(), max_message_bytes, ended: false, message: PhantomData }
    }

    /// Returns the next message, or `None` once the client has cleanly closed its half of the stream. Cancel-safe.
    ///
    /// Errors: CANCELLED if the client reset the stream or disconnected, so that partial data is not mistaken for
    /// complete; INVALID_ARGUMENT for a malformed message; RESOURCE_EXHAUSTED for an oversized one.
    pub async fn next(&mut self) -> Result<Option<M>, Status> {
        loop {
            if let Some(message) = self.decode()? {
                return Ok(Some(message));
            }
            if self.ended {
                return match self.received.bytes {
                    0 => Ok(None),
                    _ => Err(status(ErrorKind::Invalid, "the stream ends within a message; send the complete message")),
                };
            }
            match poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await {
                Some(Ok(frame)) => {
                    // Request trailers have no meaning in gRPC.
                    if let Ok(data) = frame.into_data() {
                        self.received.push(data);
                    }
                }
                Some(Err(error)) => return Err(Status::cancelled(format!("the client aborted the stream: {error}"))),
                // hyper also reports a reset with NO_ERROR as the end of the body. Only the end-of-stream flag
                // distinguishes the two.
                None if self.body.is_end_stream() => self.ended = true,
                None => return Err(Status::cancelled("the client aborted the stream")),
            }
        }
    }

    /// Discards messages until the client closes its half of the stream, or for at most a second.
    ///
    /// Use this after the response has ended if the client may still be sending. Dropping the stream instead resets it,
    /// and the HTTP/2 library counts the frames that then arrive against a limit for the connection's lifetime.
    pub async fn drain(self) {
        self.drain_for(DRAIN_TIMEOUT).await;
    }

    /// Like [`Requests::drain`], with another time limit.
    pub async fn drain_for(mut self, limit: Duration) {
        let discard_all = async { while let Ok(Some(_)) = self.next().await {} };
        tokio::time::timeout(limit, discard_all).await.ok();
    }

    fn decode(&mut self) -> Result<Option<M>, Status> {
        let Some(header) = self.received.peek_header() else { return Ok(None) };
        if header[0] != 0 {
            return Err(status(
                ErrorKind::Invalid,
                "the message is compressed, which this server does not support; disable compression",
            ));
        }
        let declared = u32::from_be_bytes([header[1], header[2], header[3], header[4]]);
        let length = usize::try_from(declared).expect("u32 fits usize");
        if length > self.max_message_bytes {
            let why = format!(
                "the message has {length} bytes, but the limit is {}; send smaller messages",
                self.max_message_bytes
            );
            return Err(status(ErrorKind::Full, why));
        }
        if self.received.bytes < MESSAGE_HEADER_BYTES + length {
            return Ok(None);
        }
        self.received.advance(MESSAGE_HEADER_BYTES);
        let message = M::decode(Buf::take(&mut self.received, length))
            .map_err(|error| status(ErrorKind::Invalid, format!("cannot decode the message: {error}")))?;
        Ok(Some(message))
    }
}

/// Received bytes, kept as their original frames. A slice within one frame needs no copy.
#[derive(Debug, Default)]
struct FrameBuffer {
    frames: VecDeque<Bytes>,
    bytes: usize,
}

impl FrameBuffer {
    fn push(&mut self, frame: Bytes) {
        if !frame.is_empty() {
            self.bytes += frame.len();
            self.frames.push_back(frame);
        }
    }

    fn peek_header(&self) -> Option<[u8; MESSAGE_HEADER_BYTES]> {
        let mut header = [0; MESSAGE_HEADER_BYTES];
        let mut bytes = self.frames.iter().flat_map(|frame| frame.iter().copied());
        for byte in &mut header {
            *byte = bytes.next()?;
        }
        Some(header)
    }
}

impl Buf for FrameBuffer {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.frames.front().map_or(&[], |frame| frame)
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.bytes, "advanced past the end");
        self.bytes -= count;
        while count > 0 {
            let front = self.frames.front_mut().expect("`bytes` is the total length of the frames");
            let step = count.min(front.len());
            front.advance(step);
            count -= step;
            if front.is_empty() {
                self.frames.pop_front();
            }
        }
    }

    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        match self.frames.front_mut() {
            Some(front) if front.len() > count => {
                self.bytes -= count;
                front.split_to(count)
            }
            Some(front) if front.len() == count => {
                self.bytes -= count;
                self.frames.pop_front().expect("the queue is not empty")
            }
            Some(_) | None => {
                let mut gathered = bytes::BytesMut::with_capacity(count);
                bytes::BufMut::put(&mut gathered, Buf::take(self, count));
                gathered.freeze()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body::Frame;
    use proptest::prelude::*;
    use prost::Message;
    use proto::grpc::block::{Chunk, WriteRequest, write_request::Value};
    use std::convert::Infallible;
    use std::task::{Context, Poll};

    /// A body that yields prepared frames, and then ends cleanly or as if it were reset.
    struct TestBody {
        frames: VecDeque<Bytes>,
        ends_cleanly: bool,
    }

    impl Body for TestBody {
        type Data = Bytes;
        type Error = Infallible;
        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.frames.pop_front().map(|frame| Ok(Frame::data(frame))))
        }
        fn is_end_stream(&self) -> bool {
            self.ends_cleanly && self.frames.is_empty()
        }
    }

    fn requests(frames: Vec<Bytes>, ends_cleanly: bool) -> Requests<WriteRequest, TestBody> {
        Requests::new(TestBody { frames: frames.into(), ends_cleanly }, 1 << 20)
    }

    fn chunk(data: &[u8]) -> WriteRequest {
        WriteRequest { value: Some(Value::Chunk(Chunk { data: Some(Bytes::copy_from_slice(data)) })) }
    }

    fn frame(message: &WriteRequest) -> Vec<u8> {
        let body = message.encode_to_vec();
        let mut bytes = vec![0];
        bytes.extend_from_slice(&u32::try_from(body.len()).expect("the value is small").to_be_bytes());
        bytes.extend_from_slice(&body);
        bytes
    }

    fn block_on<F: Future>(future: F) -> F::Output {
        futures::executor::block_on(future)
    }

    proptest! {
        #[test]
        fn messages_decode_across_any_frame_boundaries(
            sizes in proptest::collection::vec(0usize..300, 0..12),
            cuts in proptest::collection::vec(0usize..3000, 0..12),
        ) {
            let sent: Vec<WriteRequest> = sizes.iter().map(|size| chunk(&vec![7; *size])).collect();
            let bytes = Bytes::from(sent.iter().flat_map(frame).collect::<Vec<u8>>());
            let mut boundaries: Vec<usize> = cuts.iter().map(|cut| cut % (bytes.len() + 1)).chain([0, bytes.len()]).collect();
            boundaries.sort_unstable();
            let mut requests = requests(boundaries.windows(2).map(|pair| bytes.slice(pair[0]..pair[1])).collect(), true);
            for message in sent {
                prop_assert_eq!(block_on(requests.next()).expect("the message decodes"), Some(message));
            }
            prop_assert_eq!(block_on(requests.next()).expect("the stream ends cleanly"), None);
        }
    }

    #[test]
    fn chunk_within_one_frame_is_not_copied() {
        let frame = Bytes::from(frame(&chunk(&[9; 5000])));
        let frame_range = frame.as_ptr_range();
        let message =
            block_on(requests(vec![frame], true).next()).expect("the message decodes").expect("there is a message");
        let Some(Value::Chunk(Chunk { data: Some(data) })) = message.value else { panic!("expected a chunk") };
        assert!(frame_range.contains(&data.as_ptr()));
    }

    #[test]
    fn reset_is_not_treated_as_a_clean_end() {
        let mut broken = requests(vec![frame(&chunk(b"x")).into()], false);
        assert!(block_on(broken.next()).expect("the message decodes").is_some());
        assert_eq!(block_on(broken.next()).expect_err("the stream was reset").code(), tonic::Code::Cancelled);
    }

    #[test]
    fn malformed_messages_are_rejected() {
        for (bytes, code) in [
            (vec![1, 0, 0, 0, 0], tonic::Code::InvalidArgument),
            (vec![0, 0xff, 0xff, 0xff, 0xff], tonic::Code::ResourceExhausted),
            (vec![0, 0, 0, 0, 2, 0xff, 0xff], tonic::Code::InvalidArgument),
            (vec![0, 0, 0], tonic::Code::InvalidArgument),
            (vec![0, 0, 0, 0, 9, 1], tonic::Code::InvalidArgument),
        ] {
            let error = block_on(requests(vec![bytes.clone().into()], true).next()).expect_err("refused");
            assert_eq!(error.code(), code, "{bytes:?}: {}", error.message());
        }
    }

    /// Checks that the input decodes identically as one frame and as many.
    #[test]
    fn fuzz_framed_messages() {
        let sample = [frame(&chunk(b"hello")), frame(&chunk(&[]))].concat();
        testkit::fuzz::fuzz("framed_messages", &[sample], |bytes| {
            let read = |frames: Vec<Bytes>| {
                let mut requests = requests(frames, true);
                let mut messages = Vec::new();
                while let Ok(Some(message)) = block_on(requests.next()) {
                    messages.push(message);
                }
                messages
            };
            let unsplit = read(vec![Bytes::copy_from_slice(bytes)]);
            assert_eq!(unsplit, read(bytes.chunks(3).map(Bytes::copy_from_slice).collect()));
        });
    }
}
