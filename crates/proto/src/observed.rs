//! A decorator that shows every call of a service to an observer, whichever transport carried it.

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
    /// Must pass `request` to `call`, and return its result unchanged.
    fn observe<'a>(
        &'a self,
        method: &'static str,
        request: Request<Q>,
        call: impl FnOnce(Request<Q>) -> Reply<'a, R>,
    ) -> Reply<'a, R>;
}
