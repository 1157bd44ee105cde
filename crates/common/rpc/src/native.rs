//! The native protocol: multiplexed calls and one-way messages in binary frames (`design/protocols.md`).
//!
//! Separate connections carry block reads, writes and file descriptor leases. This module handles framing, caller
//! identity and concurrency limits. Services implement and authorise the methods.

mod bulk;
mod checksums;
mod client;
mod lease_client;
mod lease_server;
mod read_client;
mod read_server;
mod received;
mod server;
pub mod wire;
mod write_client;
mod write_server;

pub use bulk::reserve_for_read;
pub(crate) use bulk::{as_tcp, write};
pub use checksums::{Checksums, ExpectedChecksums};
pub(crate) use client::decode_fault;
pub use client::{Keepalive, NativeConnection};
pub use lease_client::{LeaseClient, LeasedFile};
pub(crate) use lease_server::serve as serve_leases;
pub use lease_server::{
    FdLease, LeaseHolder, LeaseRequest, LeaseSocket, LeaseUse, MAX_LEASES_PER_REQUEST, is_in_memory,
};
pub use read_client::{BlockConnection, LocalSocket};
pub use read_server::{Content, Part, Parts, ReadPriority};
pub use received::ReceivedBytes;
pub use server::NativeService;
pub(crate) use server::{refusal_frame, serve};
pub use types::crc::{crc32c, crc32c_append};
pub(crate) use wire::PREFACE;
pub use write_client::SEND_BYTES;
pub use write_server::{WriteSink, WriteSinkFuture};

/// The range of protocol versions that this release supports.
const OLDEST_VERSION: u32 = 1;
const NEWEST_VERSION: u32 = 2;
/// From this version, a fault carries its reason. An older client would take it for part of the status code.
const VERSION_REASONS: u32 = 2;
/// Maximum calls in progress on one connection. A client delays further calls, and a server stops reading until one
/// completes.
pub const MAX_CALLS: usize = 1024;
