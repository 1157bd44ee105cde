//! A decorator that passes every call of a service through an observer, regardless of the transport.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// The future that a service method returns.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send + 'a>>;

/// Implements the same service trait as `T`, provided that `O` observes every method of it.
pub struct Observed<T, O> {
    pub service: Arc<T>,
    pub observer: O,
}

/// Wraps the calls of the method with request `Q` and response `R`.
pub trait Observer<Q, R> {
    /// Observes one call. An implementation may delay or refuse it, but changes neither request nor result.
    fn observe<'a>(
        &'a self,
        method: &'static str,
        request: Request<Q>,
        call: impl FnOnce(Request<Q>) -> Reply<'a, R>,
    ) -> Reply<'a, R>;
}
