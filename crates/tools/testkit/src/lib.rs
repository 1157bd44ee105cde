//! Infrastructure for tests, benchmarks and the demo: an S3 server, fault and latency proxies, child processes, the
//! cluster launcher, ports, network namespaces, reproducible data and polling.
//!
//! Dropping a handle releases its processes, ports and threads. This crate is not shipped and depends on
//! no GooseFS crate except `types`.

mod background;
mod chance;
mod checkout;
pub mod cluster;
mod compat;
pub mod damage;
pub mod data;
mod eventually;
pub mod fuzz;
pub mod line;
pub mod mounts;
pub mod netns;
pub mod ports;
pub mod process;
pub mod proxy;
mod release;
mod rounds;
pub mod s3;
mod skip;

pub use chance::TestRng;
pub use checkout::checkout;
pub use eventually::{TimedOut, Verdict, eventually, eventually_async, try_eventually, try_eventually_async};
pub use release::Release;
pub use rounds::rounds;
pub use skip::{SKIP_MARKER, skip, skip_reason};

#[doc(hidden)]
pub use compat::*;
