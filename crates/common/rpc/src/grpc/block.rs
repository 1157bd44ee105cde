//! gRPC block streams, implemented directly on HTTP/2 bodies.
//!
//! tonic copies every message and treats a client reset as a normal end of stream, which is unsafe for writes.
//! [`Requests`] decodes client messages. [`BlockBody`] sends chunks without copying, and prepares at most one in
//! advance.

mod body;
mod requests;

pub use body::{BlockBody, BlockFeed};
pub use requests::Requests;
