//! The web port's routes for programs: health probes, metrics and the event webhook. The pages are in `ui`.

use crate::background::Services;
use crate::monitoring;
use crate::ui::Ui;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Json};
use axum::routing::get;
use std::sync::Arc;

/// Returns the routes of the web port.
pub fn routes(services: Services, ui: Arc<Ui>) -> axum::Router {
    axum::Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(prometheus))
        .route("/metrics/doctor", get(move |State(services): State<Services>| doctor(services, ui.clone())))
        .route("/metrics/json", get(json))
        .route("/metrics/json/", get(json))
        .route("/metrics/prometheus", get(prometheus))
        .route("/metrics/prometheus/", get(prometheus))
        .route(super::webhook::PATH, super::webhook::route(services.clone()))
        .with_state(services)
}

async fn ready(State(services): State<Services>) -> impl IntoResponse {
    let shared = services.shared();
    let cause = if shared.leads() && shared.config.ready_with_worker && shared.registry.lock().live_count() == 0 {
        "the worker has not registered yet"
    } else if !shared.is_ready() {
        "this master is not the leader and follows no leader yet"
    } else if shared.group().is_catching_up {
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

/// Returns the URL of a web port.
pub fn origin(host: &str, port: u16) -> String {
    let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
    if is_bare_ipv6 { format!("http://[{host}]:{port}") } else { format!("http://{host}:{port}") }
}
