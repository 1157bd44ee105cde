//! Tests of a complete worker over real sockets, with a scripted master and in-memory under stores.

/// Generates two tests from each function that takes a [`client::Protocol`]: one per write protocol.
macro_rules! with_both_protocols {
    ($($test:ident)*) => {
        mod grpc {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $test() {
                super::$test(crate::client::Protocol::Grpc).await;
            })*
        }
        mod native {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $test() {
                super::$test(crate::client::Protocol::Native).await;
            })*
        }
    };
}
pub(crate) use with_both_protocols;

mod client;
mod cluster;
mod master;

mod link;
mod native;
mod persist;
mod prefetch;
mod read;
mod short_circuit;
mod store_write;
mod write;
