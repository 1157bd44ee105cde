//! Unary RPC methods, for transports other than HTTP/2.

use prost::Message;
use std::future::Future;
use tonic::{Request, Response, Status};

/// The request of a unary method, which identifies that method. The build script implements this trait for every unary
/// method that native clients call.
pub trait Unary: Message + Clone + Default + 'static {
    /// The gRPC path of the method, `/package.Service/Method`.
    const PATH: &'static str;
    /// The response message.
    type Answer: Message + Default + 'static;
}

/// A registry of unary method handlers. The generated `…_calls` function of each service fills one.
pub trait Calls: Sized {
    /// Registers the handler of one method.
    fn with<M, F>(self, method: impl Fn(Request<M>) -> F + Send + Sync + 'static) -> Self
    where
        M: Unary,
        F: Future<Output = Result<Response<M::Answer>, Status>> + Send + 'static;
}
