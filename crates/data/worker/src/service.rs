//! The protocols that a worker serves: gRPC, the native protocol, short-circuit reads and HTTP.

pub(crate) mod cross_zone;
pub(crate) mod grpc;
pub(crate) mod native;
mod relay;
pub(crate) mod short_circuit;
pub(crate) mod web;
