//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

pub use crate::Attempt as Try;
pub use crate::Checksums as Sums;
pub use crate::ExpectedChecksums as Expected;
pub use crate::FdLease as Loan;
pub use crate::GrpcResponse as Answer;
pub use crate::Keepalive as Watch;
pub use crate::LeaseClient as Borrower;
pub use crate::LeaseSocket as LoanDesk;
pub use crate::LeasedFile as Lent;
pub use crate::LoadShedService as Paced;
pub use crate::LoadShedder as Patience;
pub use crate::LocalSocket as Near;
pub use crate::MAX_LEASES_PER_REQUEST as LOANS_AT_ONCE;
pub use crate::MAX_RESPONSE_BYTES as MAX_ANSWER_BYTES;
pub use crate::NativeConnection as Frames;
pub use crate::NativeService as FrameService;
pub use crate::ReadPriority as Turn;
pub use crate::WriteSink as Intake;
pub use crate::WriteSinkFuture as Opening;
pub use crate::active_calls_on_thread as calls_here;
pub use crate::connect_dedicated as connect_apart;
pub use crate::invalidates_sent_data as is_void;
pub use crate::invalidating_status as void;
pub use crate::is_server_response as is_answer;
pub use crate::reserve_for_read as make_room;
pub use crate::transport_error as unanswered;

pub(crate) mod wire_names {
    pub use crate::wire::FrameError as Broken;
}

#[doc(hidden)]
impl crate::Groups {
    pub async fn of(&self, user: &str) -> std::sync::Arc<[String]> {
        self.lookup(user).await
    }
}

#[doc(hidden)]
impl crate::Identify {
    pub fn around<S>(&self, inner: S) -> crate::IdentifyService<S> {
        self.wrap(inner)
    }
}

#[doc(hidden)]
impl crate::block::BlockBody {
    pub fn into_answer(self) -> crate::GrpcResponse {
        self.into_response()
    }
}

#[doc(hidden)]
impl crate::block::BlockFeed {
    pub async fn wanted(&mut self) {
        self.wait_for_demand().await
    }
}

#[doc(hidden)]
impl crate::Connection {
    pub async fn ask<M: proto::Unary>(&self, request: M, limit: usize) -> Result<M::Answer, tonic::Status> {
        self.call(request, limit).await
    }
}

#[doc(hidden)]
impl crate::Checksums {
    pub fn around(&self, range: &std::ops::Range<u64>) -> crate::ExpectedChecksums {
        self.covering(range)
    }
}

#[doc(hidden)]
impl crate::ExpectedChecksums {
    pub fn compare(&self, data: &[u8]) -> Result<(), usize> {
        self.verify(data)
    }
}

#[doc(hidden)]
impl crate::NativeConnection {
    pub async fn open_unnamed(
        address: &str,
        keepalive: crate::Keepalive,
        deadline: tokio::time::Instant,
    ) -> Result<Option<crate::NativeConnection>, crate::Error> {
        Self::open_anonymous(address, keepalive, deadline).await
    }

    pub fn is_over(&self) -> bool {
        self.is_closed()
    }

    pub fn note<M: proto::Unary>(&self, request: &M, max_unsent_bytes: usize) -> Result<bool, tonic::Status> {
        self.send_one_way(request, max_unsent_bytes)
    }

    pub async fn over(&self) -> tonic::Status {
        self.closed().await
    }
}

#[doc(hidden)]
impl crate::LeaseClient {
    pub fn is_free(&self) -> bool {
        self.is_idle()
    }

    pub async fn borrow(&mut self, blocks: Vec<u64>) -> Result<Vec<Option<crate::LeasedFile>>, tonic::Status> {
        self.acquire(blocks).await
    }

    pub fn give_back(&mut self, leases: &[u64]) -> bool {
        self.release(leases)
    }

    pub fn give_back_used(&mut self, leases: &[(u64, crate::LeaseUse)]) -> bool {
        self.release_with_usage(leases)
    }
}

#[doc(hidden)]
impl crate::BlockConnection {
    pub async fn open_near(
        socket: &crate::LocalSocket,
        address: &str,
        identity: &crate::Identity,
        deadline: tokio::time::Instant,
    ) -> Result<Option<crate::BlockConnection>, crate::Error> {
        Self::open_local(socket, address, identity, deadline).await
    }

    pub fn lends_at(&self) -> &str {
        self.lease_address()
    }

    pub fn near(&self) -> Option<crate::LocalSocket> {
        self.local_socket()
    }

    pub fn is_free(&self) -> bool {
        self.is_idle()
    }

    pub fn rest(&mut self) {
        self.shrink_buffer()
    }

    pub async fn ask(&mut self, request: &proto::internal::ReadBlock) -> Result<(), tonic::Status> {
        self.send_read(request).await
    }

    pub async fn ask_all(&mut self, requests: &[proto::internal::ReadBlock]) -> Result<(), tonic::Status> {
        self.send_reads(requests).await
    }

    pub fn writes(&self) -> bool {
        self.supports_writes()
    }

    pub fn keep(&mut self) {
        self.cache_next_block()
    }
}

#[doc(hidden)]
impl crate::NativeService {
    pub fn with_loans<F>(
        self,
        socket: crate::LeaseSocket,
        handler: impl Fn(Vec<u64>, std::sync::Arc<types::Principal>) -> F + Send + Sync + 'static,
    ) -> crate::NativeService
    where
        F: std::future::Future<Output = Vec<Option<crate::FdLease>>> + Send + 'static,
    {
        self.with_leases(socket, move |request, caller| handler(request.blocks, caller))
    }

    pub fn ask(
        &self,
        method: &str,
        request: bytes::Bytes,
        caller: Option<std::sync::Arc<types::Principal>>,
    ) -> futures::future::BoxFuture<'static, Result<Vec<u8>, tonic::Status>> {
        self.call_in_process(method, request, caller)
    }
}

#[doc(hidden)]
impl crate::Server {
    pub fn with_frames(self, native: crate::NativeService) -> crate::Server {
        self.with_native(native)
    }
}

#[doc(hidden)]
impl crate::Core {
    pub fn paced<S>(&self, inner: S) -> crate::LoadShedService<S> {
        self.with_load_shedding(inner)
    }
}

#[doc(hidden)]
impl crate::Stopping {
    pub fn is_begun(&self) -> bool {
        self.0.borrow().is_some()
    }
}
