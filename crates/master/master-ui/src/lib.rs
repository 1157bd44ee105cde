//! The web UI: pages rendered on the server, without scripts or external assets.
//!
//! Pages that name files, and all actions, call the same services as RPC clients do, so they pass the same checks and
//! appear in the audit log. `maud` escapes all text. See `design/observability.md`.

mod actions;
mod cached_share;
mod chart;
pub mod endpoints;
mod filter;
mod health;
mod layout;
mod login;
mod pages;
mod problem;
mod text;
mod visit;
mod widgets;

pub use text::without_userinfo;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use health::Health;
use layout::Section;
use master_service::admin::AdminService;
use master_service::audit_log::{Auditor, Interface};
use master_service::background::Services;
use master_service::files::Files;
use master_service::jobs::JobService;
use master_service::tables::TableService;
use master_service::web::forward::Forwarder;
use maud::Markup;
use problem::Problem;
use proto::Observed;
use rpc::Groups;
use std::sync::Arc;
use visit::Visit;

/// Maximum size of a form, which holds only its token.
const FORM_BYTES_MAX: usize = 4 << 10;
/// With this policy, even markup that escaped the templates could run no script, load nothing and post to no other
/// site.
const CONTENT_POLICY: &str =
    "default-src 'none'; style-src 'self'; img-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

type Audited<T> = Arc<Observed<T, Auditor>>;

/// The state that all requests share.
pub struct Ui {
    pub services: Services,
    groups: Arc<Groups>,
    admin: Audited<AdminService>,
    files: Audited<Files>,
    freshness: Audited<Services>,
    jobs: Audited<JobService>,
    tables: Audited<TableService>,
    health: Arc<Health>,
    forwarder: Forwarder,
}

impl Ui {
    pub fn new(admin: Arc<AdminService>, groups: Arc<Groups>) -> Ui {
        let services = admin.services.clone();
        let auditor = Auditor { log: services.audit_log.clone(), interface: Interface::Web };
        Ui {
            files: auditor.wrap(Arc::new(Files::new(&services))),
            freshness: auditor.wrap(Arc::new(services.clone())),
            jobs: auditor.wrap(Arc::new(JobService(services.clone()))),
            tables: auditor.wrap(Arc::new(TableService(services.clone()))),
            admin: auditor.wrap(admin),
            health: Arc::new(Health::new(services.shared())),
            forwarder: Forwarder::new(&services.shared().config.security),
            services,
            groups,
        }
    }

    /// Returns the runner of the overview's checks, which the server must drive.
    pub fn health(&self) -> Arc<Health> {
        self.health.clone()
    }
}

/// Returns the UI's routes. They must be served by a `WebPort`.
pub fn routes(ui: Arc<Ui>) -> Router {
    Router::new()
        .merge(page(&layout::OVERVIEW, pages::overview::render))
        .merge(page(&layout::ACTIVITY, pages::activity::render))
        .merge(page(&layout::FILES, pages::files::render))
        .merge(page(&layout::NAMESPACES, pages::namespaces::render))
        .merge(page(&layout::JOBS, pages::jobs::render))
        .merge(page(&layout::SYNC_POINTS, pages::sync_points::render))
        .merge(page(&layout::WORKERS, pages::workers::render))
        .merge(page(&layout::MASTERS, pages::masters::render))
        .merge(page(&layout::SETTINGS, pages::settings::render))
        .route("/actions/{action}", post(actions::perform))
        .route(filter::PATH, get(filter::apply))
        .route("/login", get(login::log_in))
        .route("/logout", post(login::log_out))
        .route("/assets/style.css", asset("text/css; charset=utf-8", include_str!("style.css")))
        .route("/assets/icon.svg", asset("image/svg+xml", include_str!("icon.svg")))
        .fallback(|visit: Visit| async move { Problem::no_such_page().page(&visit, None) })
        .method_not_allowed_fallback(|visit: Visit| async move { Problem::WrongMethod.page(&visit, None) })
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
        .layer(axum::middleware::map_response(add_security_headers))
        .with_state(ui)
}

fn page<F>(section: &'static Section, render: fn(Arc<Visit>) -> F) -> Router<Arc<Ui>>
where
    F: Future<Output = Result<Markup, Problem>> + Send + 'static,
{
    let serve = move |visit: Visit| async move {
        let visit = Arc::new(visit);
        let content = match visit.admit(section) {
            Ok(()) => problem::with_page_timeout(Box::pin(render(visit.clone()))).await,
            Err(problem) => Err(problem),
        };
        match content {
            Ok(content) => layout::page(&visit, Some(section), &content),
            Err(problem) => problem.page(&visit, Some(section)),
        }
    };
    Router::new().route(section.path, get(serve))
}

fn asset(content_type: &'static str, body: &'static str) -> MethodRouter<Arc<Ui>> {
    get(move || async move { ([(header::CONTENT_TYPE, content_type), (header::CACHE_CONTROL, "max-age=300")], body) })
}

async fn add_security_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_POLICY));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // Addresses contain file names and login tokens.
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;
