//! The web port's routes for programs: health probes, metrics and the event webhook.

use crate::Ui;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use master_service::authentication::Authenticator;
use master_service::background::Services;
use master_service::monitoring;
use master_service::web::authorization;
use master_service::webhook;
use rpc::security::web::Visitor;
use rpc::security::{ChannelBinding, LoginProof, Verified, Verifier};
use std::sync::Arc;
use tonic::Status;

/// Returns the routes of the web port.
pub fn routes(services: Services, ui: Arc<Ui>) -> axum::Router {
    let guard = from_fn_with_state(ui.clone(), require_credential);
    axum::Router::new()
        .route("/metrics", get(prometheus))
        .route("/metrics/doctor", get(move |State(services): State<Services>| doctor(services, ui.clone())))
        .route("/metrics/json", get(json))
        .route("/metrics/json/", get(json))
        .route("/metrics/prometheus", get(prometheus))
        .route("/metrics/prometheus/", get(prometheus))
        .route_layer(guard)
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route(webhook::PATH, webhook::route(services.clone()))
        .with_state(services)
}

async fn require_credential(State(ui): State<Arc<Ui>>, request: Request, next: Next) -> Response {
    let (head, body) = request.into_parts();
    let visitor = Visitor::of(&head.extensions);
    if visitor.must_authenticate()
        && let Err(why) = authenticate(&ui, &visitor, &head.headers).await
    {
        return visitor.refusal(&why);
    }
    next.run(Request::from_parts(head, body)).await
}

/// Accepts a UI session, a bearer token or a client certificate.
async fn authenticate(ui: &Ui, visitor: &Visitor, headers: &HeaderMap) -> Result<(), Status> {
    if ui.session(visitor, headers).await.is_some() {
        return Ok(());
    }
    let Some(token) = authorization(headers, "Bearer") else { return visitor.authenticate().await.map(drop) };
    let proof = LoginProof::Token(token.as_bytes().to_vec().into());
    // Only Kerberos proofs are bound to a channel.
    let verified = Authenticator::new(&ui.services).verify(proof, ChannelBinding::default()).await;
    let (Verified::Credential(credential) | Verified::Ticket { credential, .. }) =
        verified.map_err(|why| visitor.refuse("", why))?;
    visitor.admit_holder(&credential).await
}

async fn ready(State(services): State<Services>) -> impl IntoResponse {
    let shared = services.shared();
    let cause = if shared.leads() && shared.config.ready_with_worker && shared.registry.lock().live_count() == 0 {
        "the worker has not registered yet"
    } else if !shared.is_ready() {
        "this master is not the leader and follows no leader yet"
    } else if services.is_catching_up() {
        monitoring::problems::CATCHING_UP
    } else {
        return (StatusCode::OK, "ready\n".to_owned());
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {cause}\n"))
}

/// Serves the results that the UI's overview shows. They are not in `/metrics`, because the checks contact every under
/// store. A standby serves an empty page.
async fn doctor(services: Services, ui: Arc<Ui>) -> impl IntoResponse {
    let checkup = if services.shared().leads() { ui.health().checkup().await } else { None };
    let page = monitoring::doctor_statuses(checkup.as_ref().map(|checkup| &checkup.findings));
    ([(header::CONTENT_TYPE, monitoring::CONTENT_TYPE)], page)
}

async fn json(State(services): State<Services>) -> impl IntoResponse {
    Json(monitoring::values(&services))
}

async fn prometheus(State(services): State<Services>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, monitoring::CONTENT_TYPE)], monitoring::prometheus(&services))
}
