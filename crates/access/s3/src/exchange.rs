//! The state of one request that the server and the operation share, including its part of the memory budget.
//!
//! `s3s` sits between the two and buffers a whole XML body before it passes anything on. The server therefore
//! reports each frame that it receives, and the operation reports when data has come through.

use crate::error::{self, Fields};
use bytes::Bytes;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use s3s::{S3Error, S3Result, s3_error};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// A request that waits for memory gets `SlowDown` if no transfer moves for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request waits for memory while other transfers move. Some SDKs give up after 30 s of silence.
const MEMORY_WAIT: Duration = Duration::from_secs(25);
/// Maximum cost of the buffered frames. Only an XML body in very small frames reaches it.
const BUFFERED_BYTES_MAX: u64 = 17 << 20;
/// The cost of keeping a frame, apart from its data.
const FRAME_BYTES: u64 = 64;

/// The memory for bodies, in permits of one byte.
#[derive(Clone)]
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    total_bytes: usize,
    /// The number of chunks that all transfers have received or sent.
    moved_chunks: Arc<AtomicU64>,
}

impl Budget {
    pub fn new(bytes: u64) -> Budget {
        let total_bytes = usize::try_from(bytes).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        Budget { free: Arc::new(Semaphore::new(total_bytes)), total_bytes, moved_chunks: Arc::default() }
    }

    pub fn reserved_bytes(&self) -> usize {
        self.total_bytes - self.free.available_permits()
    }

    /// Waits for memory in order of arrival. Returns `None` if the transfers that hold it have stalled.
    async fn acquire(&self, bytes: u32) -> Option<OwnedSemaphorePermit> {
        let mut permit = pin!(self.free.clone().acquire_many_owned(bytes));
        loop {
            let moved = self.moved_chunks.load(Ordering::Relaxed);
            match timeout(STALL_TIMEOUT, &mut permit).await {
                Ok(permit) => return permit.ok(),
                Err(_) if self.moved_chunks.load(Ordering::Relaxed) == moved => return None,
                Err(_) => {}
            }
        }
    }

    fn record_progress(&self) {
        self.moved_chunks.fetch_add(1, Ordering::Relaxed);
    }
}

/// The shared state of one request. Dropping it returns its memory to the budget.
pub(crate) struct Exchange {
    budget: Budget,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    operation: Option<&'static str>,
    /// The bucket and key that the path names.
    target: Option<(String, Option<String>)>,
    error_fields: Fields,
    is_running: bool,
    reservation: Option<OwnedSemaphorePermit>,
    buffered: Vec<Bytes>,
    buffered_bytes: u64,
    response_headers: HeaderMap,
}

impl State {
    fn shortfall(&self, bytes: u64) -> u32 {
        let reserved = self.reservation.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        u32::try_from(bytes.saturating_sub(reserved as u64)).unwrap_or(u32::MAX)
    }

    fn grow(&mut self, permit: OwnedSemaphorePermit) {
        match &mut self.reservation {
            Some(reservation) => reservation.merge(permit),
            None => self.reservation = Some(permit),
        }
    }
}

impl Exchange {
    pub fn new(budget: Budget) -> Arc<Exchange> {
        Arc::new(Exchange { budget, state: Mutex::default() })
    }

    pub fn of(extensions: &Extensions) -> Arc<Exchange> {
        extensions.get().cloned().expect("the server attaches an exchange to every request")
    }

    /// Returns the operation's name, or `Other` for an unauthenticated or unsupported request.
    pub fn operation(&self) -> &'static str {
        self.state.lock().operation.unwrap_or("Other")
    }

    pub fn set_operation(&self, name: &'static str) {
        self.state.lock().operation = Some(name);
    }

    /// Returns the bucket and key, once the request is authenticated.
    pub fn target(&self) -> Option<(String, Option<String>)> {
        self.state.lock().target.clone()
    }

    pub fn set_target(&self, bucket: &str, key: Option<&str>) {
        self.state.lock().target = Some((bucket.to_owned(), key.map(str::to_owned)));
    }

    /// Keeps the fields of the operation's error, which `s3s` would drop.
    pub fn set_error_fields(&self, error: &S3Error) {
        self.state.lock().error_fields = error::fields(error);
    }

    pub fn take_error_fields(&self) -> Fields {
        std::mem::take(&mut self.state.lock().error_fields)
    }

    /// Returns whether `s3s` has accepted the request and started the operation.
    pub fn is_running(&self) -> bool {
        self.state.lock().is_running
    }

    pub fn set_running(&self) {
        self.state.lock().is_running = true;
    }

    /// Returns whether more than a quarter of the budget is reserved.
    pub fn is_memory_scarce(&self) -> bool {
        self.budget.reserved_bytes() > self.budget.total_bytes / 4
    }

    /// Raises the reservation to at least `bytes`. Errors: `SlowDown`.
    pub async fn reserve(&self, bytes: u64) -> S3Result<()> {
        let shortfall = self.state.lock().shortfall(bytes);
        if shortfall > 0 {
            let permit = timeout(MEMORY_WAIT, self.budget.acquire(shortfall));
            let Ok(Some(permit)) = permit.await else { return Err(out_of_memory()) };
            self.state.lock().grow(permit);
        }
        Ok(())
    }

    /// Accounts for a frame of the request body until [`Exchange::take_buffered`].
    pub fn buffer(&self, frame: Bytes) -> S3Result<()> {
        self.budget.record_progress();
        let mut state = self.state.lock();
        state.buffered_bytes += frame.len() as u64 + FRAME_BYTES;
        state.buffered.push(frame);
        if state.buffered_bytes > BUFFERED_BYTES_MAX {
            return Err(s3_error!(InvalidRequest, "the body arrives in too many small pieces; send larger chunks"));
        }
        let shortfall = state.shortfall(state.buffered_bytes);
        if shortfall > 0 {
            state.grow(self.budget.free.clone().try_acquire_many_owned(shortfall).map_err(|_| out_of_memory())?);
        }
        Ok(())
    }

    /// Returns the frames received since the last call.
    pub fn take_buffered(&self) -> Vec<Bytes> {
        let mut state = self.state.lock();
        state.buffered_bytes = 0;
        std::mem::take(&mut state.buffered)
    }

    /// Keeps the reservation until `data` has been written to the socket.
    pub fn attach(self: &Arc<Self>, data: Bytes) -> Bytes {
        struct Reserved {
            data: Bytes,
            _exchange: Arc<Exchange>,
        }
        impl AsRef<[u8]> for Reserved {
            fn as_ref(&self) -> &[u8] {
                &self.data
            }
        }
        self.budget.record_progress();
        Bytes::from_owner(Reserved { data, _exchange: self.clone() })
    }

    /// Sets a header of the response. Skips stored text that HTTP cannot carry, such as a line break.
    pub fn set_header(&self, name: &str, value: &str) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes())) {
            self.state.lock().response_headers.insert(name, value);
        }
    }

    pub fn take_headers(&self) -> HeaderMap {
        std::mem::take(&mut self.state.lock().response_headers)
    }
}

fn out_of_memory() -> S3Error {
    s3_error!(SlowDown, "the gateway's memory budget is in use; retry, or raise goosefs.proxy.s3.memory.size")
}
