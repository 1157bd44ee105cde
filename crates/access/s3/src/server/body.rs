//! Reads, decodes and verifies a request body within the idle timeout and the memory budget.

use super::chunked::Decoder;
use crate::call::Trailers;
use crate::error::sha256_mismatch;
use crate::exchange::Exchange;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use ring::digest;
use s3s::{S3Error, S3Result, s3_error};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Sleep, sleep, timeout};

/// Smaller frames are copied, because each would keep a whole socket buffer allocated.
const SMALL_FRAME_BYTES: usize = 16 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// A shared handle: `s3s` reads from one clone, and the handler inspects another afterwards.
#[derive(Clone)]
pub(super) struct RequestBody(Arc<Mutex<State>>);

struct State {
    incoming: Incoming,
    /// `None` once the rest of the body is being discarded.
    exchange: Option<Arc<Exchange>>,
    /// Set until the end of an `aws-chunked` body.
    decoder: Option<(Decoder, Trailers)>,
    /// Set until the end of a body whose hash is signed.
    payload: Option<SignedPayload>,
    /// The rest of the last frame, which the decoder has not seen yet.
    undecoded: Bytes,
    idle_timeout: Duration,
    idle: Option<Pin<Box<Sleep>>>,
    has_started: bool,
    failure: Option<S3Error>,
}

struct SignedPayload {
    received: digest::Context,
    sha256: [u8; 32],
}

impl RequestBody {
    pub fn new(incoming: Incoming, exchange: Arc<Exchange>, idle_timeout: Duration) -> RequestBody {
        let state = State {
            incoming,
            exchange: Some(exchange),
            decoder: None,
            payload: None,
            undecoded: Bytes::new(),
            idle_timeout,
            idle: None,
            has_started: false,
            failure: None,
        };
        RequestBody(Arc::new(Mutex::new(state)))
    }

    /// Treats the body, which must be unread, as `aws-chunked`.
    pub fn decode_with(&self, decoder: Decoder) -> Trailers {
        self.0.lock().decoder.insert((decoder, Trailers::default())).1.clone()
    }

    /// Makes the body, which must be unread, fail at its end unless it has this hash.
    pub fn expect_sha256(&self, sha256: [u8; 32]) {
        self.0.lock().payload = Some(SignedPayload { received: digest::Context::new(&digest::SHA256), sha256 });
    }

    /// Returns the reason that reading failed, which `s3s` does not preserve.
    pub fn take_failure(&self) -> Option<S3Error> {
        self.0.lock().failure.take()
    }

    pub fn has_started(&self) -> bool {
        self.0.lock().has_started
    }

    /// Discards the rest, and returns whether it reached the end. Closing a socket with unread data resets it, and the
    /// client would not see the response.
    pub async fn discard(mut self) -> bool {
        self.0.lock().exchange = None;
        self.0.lock().decoder = None;
        self.0.lock().payload = None;
        let to_end = async {
            while let Some(frame) = self.frame().await {
                if frame.is_err() {
                    return false;
                }
            }
            true
        };
        timeout(DISCARD_TIMEOUT, to_end).await.unwrap_or(false)
    }
}

impl State {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<S3Result<Option<Frame<Bytes>>>> {
        let data = ready!(self.poll_decoded(context))?;
        self.verify_payload(data.as_deref())?;
        let Some(mut data) = data else { return Poll::Ready(Ok(None)) };
        if let Some(exchange) = &self.exchange {
            if data.len() < SMALL_FRAME_BYTES {
                data = Bytes::copy_from_slice(&data);
            }
            exchange.buffer(data.clone())?;
        }
        Poll::Ready(Ok(Some(Frame::data(data))))
    }

    /// Hashes the next frame, which is `None` at the end. The last one is passed on only if the hash is right.
    fn verify_payload(&mut self, data: Option<&[u8]>) -> S3Result<()> {
        let Some(payload) = &mut self.payload else { return Ok(()) };
        payload.received.update(data.unwrap_or_default());
        if data.is_some() && !self.incoming.is_end_stream() {
            return Ok(());
        }
        // After a mismatch the payload stays, so that the body never ends normally.
        if payload.received.clone().finish().as_ref() != payload.sha256 {
            return Err(sha256_mismatch());
        }
        self.payload = None;
        Ok(())
    }

    fn poll_decoded(&mut self, context: &mut Context<'_>) -> Poll<S3Result<Option<Bytes>>> {
        while let Some((decoder, _)) = &mut self.decoder {
            if let Some(data) = decoder.decode(&mut self.undecoded)? {
                return Poll::Ready(Ok(Some(data)));
            }
            if let Some(data) = ready!(self.poll_socket(context))? {
                self.undecoded = data;
            } else if let Some((decoder, trailers)) = self.decoder.take() {
                trailers.set(decoder.finish()?);
                return Poll::Ready(Ok(None));
            }
        }
        self.poll_socket(context)
    }

    fn poll_socket(&mut self, context: &mut Context<'_>) -> Poll<S3Result<Option<Bytes>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.incoming).poll_frame(context) else {
            let limit = self.idle_timeout;
            ready!(self.idle.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(context));
            return Poll::Ready(Err(s3_error!(RequestTimeout, "no part of the body arrived for {limit:?}")));
        };
        self.idle = None;
        let frame = frame.transpose().map_err(|error| s3_error!(IncompleteBody, "the body ended early: {error}"))?;
        // The only other kind of frame holds HTTP trailers, which end the body.
        let data = frame.and_then(|frame| frame.into_data().ok());
        self.has_started |= data.is_some();
        Poll::Ready(Ok(data))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = S3Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S3Result<Frame<Bytes>>>> {
        let mut state = self.0.lock();
        let frame = ready!(state.poll_frame(context));
        Poll::Ready(frame.map_err(|error| S3Error::new(state.failure.insert(error).code().clone())).transpose())
    }

    fn is_end_stream(&self) -> bool {
        let state = self.0.lock();
        state.decoder.is_none() && state.payload.is_none() && state.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let state = self.0.lock();
        if state.decoder.is_some() { SizeHint::new() } else { state.incoming.size_hint() }
    }
}
