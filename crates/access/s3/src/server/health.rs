//! Health checks and metrics. Signed requests never match, so buckets with these names stay usable.

use crate::access::bucket_of_host;
use crate::call::{Shared, header};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use rpc::security::web::Visitor;
use s3s::HttpResponse;
use std::time::Duration;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const TEXT: &str = "text/plain; charset=utf-8";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Returns `None` for an S3 request.
pub(super) async fn respond(shared: &Shared, request: &Parts) -> Option<HttpResponse> {
    if request.method != Method::GET
        || request.headers.contains_key("authorization")
        || request.uri.query().is_some()
        || bucket_of_host(&shared.config.domains, header(&request.headers, "host").unwrap_or_default()).is_some()
    {
        return None;
    }
    let visitor = Visitor::of(&request.extensions);
    let (status, content_type, text) = match request.uri.path() {
        "/healthz" => (StatusCode::OK, TEXT, "ok\n".to_owned()),
        "/readyz" => match check_ready(shared, &visitor).await {
            Ok(()) => (StatusCode::OK, TEXT, "ready\n".to_owned()),
            Err(why) => (StatusCode::SERVICE_UNAVAILABLE, TEXT, why + "\n"),
        },
        "/metrics" | "/metrics/prometheus" | "/metrics/prometheus/" => {
            let checked = match visitor.check_https() {
                Ok(()) if visitor.must_authenticate() => visitor.authenticate().await.map(drop),
                checked => checked,
            };
            if let Err(why) = checked {
                return Some(visitor.refusal(&why));
            }
            shared.metrics.reserved_bytes.set(shared.budget.reserved_bytes().try_into().unwrap_or(i64::MAX));
            (StatusCode::OK, OPEN_METRICS, shared.metrics.encode(shared.credentials.status().samples()))
        }
        _ => return None,
    };
    Response::builder().status(status).header("content-type", content_type).body(text.into()).ok()
}

async fn check_ready(shared: &Shared, visitor: &Visitor) -> Result<(), String> {
    if let Some(why) = visitor.expiry_problem() {
        return Err(format!("not ready: {why}"));
    }
    match tokio::time::timeout(PROBE_TIMEOUT, Box::pin(shared.keys.probe())).await {
        Ok(Ok(())) => Ok(()),
        _ if !visitor.may_see_causes().await => Err("not ready".to_owned()),
        Ok(Err(error)) => Err(types::sentence(&error)),
        Err(_) => Err("no leading master answers".to_owned()),
    }
}
