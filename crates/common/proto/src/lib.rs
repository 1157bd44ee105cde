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

/// The messages and services of the official protocol.
pub use generated::com::qcloud::cos::goosefs::grpc;
/// The option messages that the official services share.
pub use generated::com::qcloud::cos::goosefs::proto as shared;
/// The internal services between workers and masters.
pub use generated::goosefs::internal::v1 as internal;
/// The native services: administration, and batched forms of requests that the official protocol sends one at a time.
pub use generated::goosefs::v1 as admin;

/// The [`admin::ServerProblem::kind`] of a running server that cannot do its job. It has no variant, because
/// [`admin::ProblemKind`] is an exhaustive part of the client's API.
pub const IMPAIRED_PROBLEM_KIND: i32 = 9;
/// The number that stands for a worker's cache disks in an [`internal::StoreProbe`]. No mount has it.
pub const CACHE_DISKS: u64 = 0;

/// The largest file whose reads start automatic warming, and the largest that warming loads.
pub const WARMED_FILE_BYTES_MAX: u64 = 4 << 20;
/// The most files that one [`admin::ReportOpensRequest`] may list.
pub const REPORTED_OPENS_MAX: usize = 8_192;

impl admin::TreeHits {
    /// Returns the containers of the tree at `root`, which is added to `all` if it is missing.
    pub fn list_of<'a>(all: &'a mut Vec<Self>, root: &str) -> &'a mut Vec<u64> {
        let index = all.iter().position(|hits| hits.root == root).unwrap_or(all.len());
        if index == all.len() {
            all.push(Self { root: root.to_owned(), containers: Vec::new() });
        }
        &mut all[index].containers
    }
}
