//! The loopback relay, through which official clients reach a cluster that requires TLS.
//!
//! It accepts plaintext gRPC from this host, and repeats each call over TLS as its own user. 127.0.0.1 stands for the
//! leader, and each worker has another loopback address with the same port. `admission` decides who may call, `leader`
//! and `workers` forward the calls, and `rewrite` puts the loopback addresses into responses.

mod admission;
mod error;
mod leader;
mod methods;
mod rewrite;
mod server;
mod workers;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

pub use error::Error;
pub use server::{Relay, RelayConfig};
