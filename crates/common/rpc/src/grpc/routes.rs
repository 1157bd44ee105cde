//! Routes request paths to handlers.

use crate::grpc::unimplemented::{add_method_name, unimplemented};
use crate::server::calls::ActiveCall;
use crate::server::latencies::CallLatencies;
use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use std::collections::HashMap;
use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;
use tonic::server::NamedService;
use tower::Service;

/// The body of a handler's response. This is tonic's body, which can wrap any `http_body::Body` of `Bytes`.
pub type Body = tonic::body::Body;
/// An HTTP response to a gRPC call. Its body may still be streaming.
pub type GrpcResponse = Response<Body>;

type Handler = Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, GrpcResponse> + Send + Sync>;

/// A routing table of services, and of single methods that are served without tonic. An exact path takes precedence
/// over its service. An unknown path gets UNIMPLEMENTED with the method's name.
///
/// It is cheap to clone and always ready, as [`crate::Server`] requires.
#[derive(Clone, Default)]
pub struct Routes {
    table: Arc<Table>,
}

#[derive(Clone, Default)]
struct Table {
    services: HashMap<&'static str, Handler>,
    methods: HashMap<&'static str, Handler>,
    latencies: Option<Arc<CallLatencies>>,
}

impl Routes {
    /// Creates an empty table.
    pub fn new() -> Routes {
        Routes::default()
    }

    /// Records the latency of every method that exists.
    pub fn timed(mut self, latencies: Arc<CallLatencies>) -> Routes {
        Arc::make_mut(&mut self.table).latencies = Some(latencies);
        self
    }

    /// Adds a generated server. Set its message limit first, with
    /// `max_decoding_message_size(`[`crate::MAX_MESSAGE_BYTES`]`)`. Panics if the service is already routed.
    pub fn service<S>(mut self, service: S) -> Routes
    where
        S: Service<Request<Incoming>, Response = GrpcResponse, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        let handler: Handler = Arc::new(move |request| {
            let response = service.clone().call(request);
            Box::pin(async move { never_fails(response.await) })
        });
        let old = Arc::make_mut(&mut self.table).services.insert(S::NAME, handler);
        assert!(old.is_none(), "service {} is routed twice", S::NAME);
        self
    }

    /// Adds a raw handler for one method, `/package.Service/Method`. Block streams use this: see
    /// [`crate::grpc::block`]. Panics if the path is already routed.
    pub fn method<F>(
        mut self,
        path: &'static str,
        handler: impl Fn(Request<Incoming>) -> F + Send + Sync + 'static,
    ) -> Routes
    where
        F: Future<Output = GrpcResponse> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |request| Box::pin(handler(request)));
        let old = Arc::make_mut(&mut self.table).methods.insert(path, handler);
        assert!(old.is_none(), "method {path} is routed twice");
        self
    }

    fn find(&self, path: &str) -> Option<&Handler> {
        self.table.methods.get(path).or_else(|| {
            let (service, _method) = path.strip_prefix('/')?.split_once('/')?;
            self.table.services.get(service)
        })
    }
}

impl Service<Request<Incoming>> for Routes {
    type Response = GrpcResponse;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<GrpcResponse, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Incoming>) -> Self::Future {
        let uri = request.uri().clone();
        match self.find(uri.path()) {
            Some(handler) => {
                let timing = self.table.latencies.clone().map(|latencies| (latencies, Instant::now()));
                let (call, response) = (ActiveCall::begin(), handler(request));
                Box::pin(async move {
                    let _call = call;
                    let mut response = response.await;
                    add_method_name(uri.path(), &mut response);
                    if let Some((latencies, started)) = timing.filter(|_| is_implemented(&response)) {
                        latencies.for_method(uri.path()).record(started.elapsed());
                    }
                    Ok(response)
                })
            }
            None => Box::pin(async move { Ok(unimplemented(uri.path()).into_http()) }),
        }
    }
}

/// Returns false for UNIMPLEMENTED, so that a caller cannot add made-up method names to the metrics.
fn is_implemented(response: &GrpcResponse) -> bool {
    let code = response.headers().get("grpc-status").map(|code| tonic::Code::from_bytes(code.as_bytes()));
    code != Some(tonic::Code::Unimplemented)
}

fn never_fails<T>(result: Result<T, Infallible>) -> T {
    match result {
        Ok(value) => value,
        Err(never) => match never {},
    }
}
