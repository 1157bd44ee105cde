//! Network transport and authentication for all servers and clients.
//!
//! `server` accepts connections and serves two protocols on one port: `grpc` for official clients and `native` for
//! ours. `security` adds TLS and credentials below both.
//! `auth` identifies callers and manages the cluster key. Masters and workers supply the services, and receive a
//! principal with each request. See `design/protocols.md` and `design/security.md`.

mod auth;
mod clock;
mod compat;
mod error;
mod grpc;
pub mod liveness;
mod native;
mod reason;
mod retry;
mod roster;
pub mod security;
mod server;
mod status;
mod stream;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use auth::assertion::{GroupCheck, MAX_ASSERTED_GROUPS, effective_groups, forwarded_groups};
pub use auth::channels::{Channels, MAX_KNOWN, MAX_OPEN, Registration};
pub use auth::groups::{GROUPS_TTL, Groups, MAX_CACHED_USERS};
pub use auth::identify::{AuthType, Identify, IdentifyService, IdentityRules, TOLERANT_METHODS, caller};
pub use auth::keys::{Challenge, ClusterKey, GrantKey, Proof, SessionKey, Side, Transcript, WorkerToken};
pub use auth::login::Login;
pub use auth::sasl::{Impersonation, MAX_PENDING_HANDSHAKES, Sasl};
pub use clock::{SystemClock, SystemEntropy};
pub use error::{Cause, Error};
pub use grpc::block;
pub use grpc::connect::{CHANNEL_ID, Connection, Identity, Service, connect_dedicated};
pub use grpc::encoded::Encoded;
pub use grpc::pool::{MAX_ADDRESSES, Pool};
pub use grpc::routes::{Body, GrpcResponse, Routes};
pub use native::{
    BlockConnection, Checksums, Content, ExpectedChecksums, FdLease, Keepalive, LeaseClient, LeaseHolder, LeaseRequest,
    LeaseSocket, LeaseUse, LeasedFile, LocalSocket, MAX_CALLS, MAX_LEASES_PER_REQUEST, NativeConnection, NativeService,
    Part, Parts, ReadPriority, ReceivedBytes, SEND_BYTES, WriteSink, WriteSinkFuture, crc32c, crc32c_append,
    is_in_memory, reserve_for_read, wire,
};
pub use reason::{reason_of, received_status, with_reason};
pub use retry::{Attempt, RetryPolicy, retry};
pub use roster::{MasterPort, Roster};
pub use server::calls::active_calls_on_thread;
pub use server::latencies::CallLatencies;
pub use server::limit::{OPERATOR_CONNECTIONS, RefusedConnections};
pub use server::load_shedder::LoadShedder;
pub use server::socket::Socket as Http2Socket;
pub use server::{
    Core, LoadShedService, MAX_MESSAGE_BYTES, MAX_RESPONSE_BYTES, Overload, Running, Server, ServerConfig, Stopping,
};
pub use status::{
    MAX_STATUS_BYTES, decode_response, invalidates_sent_data, invalidating_status, is_server_response, kind_of, status,
    transport_error,
};

#[doc(hidden)]
pub use hyper::body::Incoming;

#[doc(hidden)]
pub use compat::*;
