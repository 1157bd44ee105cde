//! Serves the routes of a master, worker or mount on a [`WebPort`].

use super::{ConnectionOptions, Visitor, WebPort};
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::serve::Listener;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

const PROBES: [&str; 2] = ["/healthz", "/readyz"];
/// Differs from the usual scrape intervals, so that a connection does not close just as a scrape begins.
const IDLE_TIMEOUT: Duration = Duration::from_secs(100);

impl WebPort {
    /// Serves `routes` until the future is dropped, which closes all connections. The port enforces HTTPS, and `routes`
    /// must check credentials, for example with [`require_certificate`].
    pub fn serve(self, mut listener: TcpListener, routes: Router) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut connections = JoinSet::new();
            loop {
                // This `accept` logs errors and retries.
                let accepted = Listener::accept(&mut listener).await;
                while connections.try_join_next().is_some() {}
                let (routes, stopping) = (routes.clone(), CancellationToken::new());
                let options = ConnectionOptions { idle_timeout: IDLE_TIMEOUT, keep_alive: true, stopping };
                connections.spawn(self.connection(accepted, options, move |request| {
                    respond(routes.clone(), request.map(Body::new)).boxed()
                }));
            }
        })
    }
}

async fn respond(routes: Router, request: Request) -> Response {
    let (visitor, is_probe) = (Visitor::of(request.extensions()), is_probe(&request));
    if !is_probe && let Err(why) = visitor.check_https() {
        return visitor.refusal(&why);
    }
    if request.uri().path() == "/readyz"
        && let Some(why) = visitor.expiry_problem()
    {
        return (http::StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n")).into_response();
    }
    let Ok(response) = routes.oneshot(request).await;
    let status = response.status();
    if is_probe && status.is_server_error() && !visitor.may_see_causes().await {
        return (status, "not ready\n").into_response();
    }
    response
}

/// Makes every route except the health probes need a client certificate while authentication is required. Handlers then
/// find the [`crate::security::Credential`] among the request's extensions.
pub fn require_certificate(routes: Router) -> Router {
    routes.layer(from_fn(check_certificate))
}

async fn check_certificate(mut request: Request, next: Next) -> Response {
    let visitor = Visitor::of(request.extensions());
    if visitor.must_authenticate() && !is_probe(&request) {
        match visitor.authenticate().await {
            Ok(credential) => request.extensions_mut().insert(credential),
            Err(why) => return visitor.refusal(&why),
        };
    }
    next.run(request).await
}

fn is_probe(request: &Request) -> bool {
    PROBES.contains(&request.uri().path())
}
