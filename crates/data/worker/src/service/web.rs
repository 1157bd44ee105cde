//! A status page, health and metrics over HTTP.

mod page;

use crate::block_store::{BlockStore, DirectoryReport};
use crate::heartbeat::readiness::Readiness;
use crate::metrics::Metrics;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Json, Router};
use proto::admin::NamespaceUse;
use rpc::Groups;
use rpc::security::web::require_certificate;
use rpc::security::{Credential, Role, Superusers};
use std::sync::Arc;

/// The client certificate of a request. It is absent while authentication is optional.
type Viewer = Option<Extension<Credential>>;

/// The state behind the web pages.
#[derive(Clone)]
pub struct Web {
    pub store: BlockStore,
    pub metrics: Arc<Metrics>,
    pub readiness: Arc<Readiness>,
    pub superusers: Superusers,
    pub groups: Arc<Groups>,
}

impl Web {
    /// Returns the storage directories and namespaces. Only superusers see their paths and store URIs.
    async fn usage(&self, viewer: Viewer) -> (Vec<DirectoryReport>, Vec<NamespaceUse>) {
        let (mut directories, mut namespaces) = (self.store.directories(), self.store.namespaces());
        if let Some(Extension(Credential { role, name, .. })) = viewer
            && !(role == Role::User && self.superusers.is_listed(&name, &self.groups.lookup(&name).await))
        {
            for directory in &mut directories {
                directory.path = format!("directory-{}", directory.index.0).into();
                if !directory.failure.is_empty() {
                    directory.failure = "out of service".to_owned();
                }
            }
            namespaces.iter_mut().for_each(|namespace| namespace.ufs_uri.clear());
        }
        (directories, namespaces)
    }

    /// Updates the gauges that are derived from other state. Called for each request.
    fn refresh(&self) {
        let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let directories = self.store.directories();
        let working = || directories.iter().filter(|dir| dir.failure.is_empty());
        let metrics = &self.metrics;
        metrics.capacity_bytes.set(signed(working().map(|dir| dir.capacity_bytes).sum()));
        metrics.used_bytes.set(signed(working().map(|dir| dir.used_bytes).sum()));
        metrics.extra_bytes.set(signed(self.store.extra_bytes()));
        metrics.kept_bytes.set(signed(self.store.non_evictable_bytes()));
        metrics.unevictable_percent.set(signed(self.store.unevictable_percent()));
        metrics.blocks.set(i64::try_from(self.store.block_count()).unwrap_or(i64::MAX));
        metrics.budget_bytes.set(signed(self.store.budget().total_bytes()));
        metrics.budget_held_bytes.set(signed(self.store.budget().held_bytes()));
        metrics.registered.set(i64::from(self.readiness.is_accepted()));
    }
}

/// Returns the routes: `/` is the status page, `/healthz` reports liveness, `/readyz` reports whether a master accepts
/// this worker, and `/metrics/…` serves the metrics.
pub fn router(web: Web) -> Router {
    let routes = Router::new()
        .route("/", get(page::show))
        .route("/healthz", get(|| async { "alive\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(prometheus))
        .route("/metrics/json", get(json))
        .route("/metrics/json/", get(json))
        .route("/metrics/prometheus", get(prometheus))
        .route("/metrics/prometheus/", get(prometheus))
        .with_state(web);
    require_certificate(routes)
}

async fn ready(State(web): State<Web>) -> (StatusCode, String) {
    match web.readiness.problem() {
        None => (StatusCode::OK, "registered\n".to_owned()),
        Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, format!("{problem}\n")),
    }
}

async fn json(State(web): State<Web>) -> Json<serde_json::Value> {
    web.refresh();
    Json(web.metrics.json())
}

async fn prometheus(State(web): State<Web>, viewer: Viewer) -> impl IntoResponse {
    web.refresh();
    let (directories, namespaces) = web.usage(viewer).await;
    let security = web.superusers.security.status().samples();
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], web.metrics.prometheus(&directories, &namespaces, security))
}
