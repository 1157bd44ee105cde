//! gRPC over HTTP/2: routing, block streams and client connections.

pub mod block;
pub mod connect;
pub mod encoded;
pub mod pool;
pub mod routes;
pub mod unimplemented;
