//! Tests of the servers and clients of both protocols over real sockets.

mod block_stream;
mod broken_calls;
mod common;
mod handshake;
mod leases;
mod native_calls;
mod official_client;
mod pool;
mod reads;
mod server;
mod tls;
mod writes;
