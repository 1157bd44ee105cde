//! Protobuf messages and services of the official and native protocols.
//!
//! Contains the `.proto` files, the generated code under short names, and conversions to `types` that hide the quirks
//! of the official protocol. Does no IO.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

#[allow(clippy::all, missing_docs, nonstandard_style)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/all.rs"));
}

mod calls;
mod codec;
pub mod convert;
mod observed;

pub use calls::{Calls, Unary};
pub use observed::{Observed, Observer, Reply};

/// Shared types of the official contract.
pub use generated::com::qcloud::cos::goosefs::grpc;
/// Option messages the official contract shares.
pub use generated::com::qcloud::cos::goosefs::proto as shared;
/// Between our workers and masters.
pub use generated::goosefs::internal::v1 as internal;
/// Our own services: for operators, and for what the official contract sends one by one.
pub use generated::goosefs::v1 as admin;
