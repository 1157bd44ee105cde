//! Gives `MountTable.java` the session's map from store URIs to GooseFS paths.

use crate::acceleration::fail_if_masters_down;
use crate::error::Result;
use crate::message::{Request, Response};
use crate::session::Session;
use client::store_map::Route;
use std::time::Duration;
use types::LoadMetadata;

/// The age up to which `TaskStatuses.java` reuses a status.
const REUSED_AGE: Duration = Duration::from_secs(1);

/// The values of `Route.Freshness` in Java, in their order.
enum Freshness {
    Default,
    Explicit,
    Strict,
}

/// Reloads the map. Writes its warnings, and the names of the namespaces.
pub async fn load(session: &Session, request: &mut Request, response: &mut Response) -> Result<()> {
    let aliases = request.rest(Request::text);
    let fs = session.fs();
    let warnings = fail_if_masters_down(fs, session.stores.load(fs, &aliases)).await??;
    response.texts(&warnings).texts(&session.stores.namespaces());
    Ok(())
}

/// Runs an operation that only uses the map, and therefore needs no task. Returns `None` for any other operation.
pub fn query(session: &Session, operation: &str, request: &mut Request) -> Option<Response> {
    let mut response = Response::default();
    match operation {
        "route" => {
            let endpoint = request.optional_text();
            if let Some(route) = session.stores.resolve(&request.text(), endpoint.as_deref()) {
                write_route(session, &mut response, &route);
            }
        }
        "rootsIn" => {
            let endpoint = request.optional_text();
            for (root, route) in session.stores.roots_in(&request.text(), endpoint.as_deref()) {
                write_route(session, response.bytes(root), &route);
            }
        }
        "confirmStore" => {
            let endpoint = request.optional_text();
            session.stores.confirm(request.signed().cast_unsigned(), endpoint.as_deref());
        }
        _ => return None,
    }
    Some(response)
}

/// Writes the fields of `Route.java`.
fn write_route(session: &Session, response: &mut Response, route: &Route) {
    response
        .bytes(&route.path)
        .bytes(&route.namespace)
        .number(route.mount_id.cast_signed())
        .number(freshness(session, route) as u8)
        .number(route.is_trusted())
        .bytes(route.store.name());
}

fn freshness(session: &Session, route: &Route) -> Freshness {
    let config = session.fs().config();
    let is_client_strict =
        matches!(config.load, LoadMetadata::Always) || config.sync_interval.is_some_and(|age| age < REUSED_AGE);
    if route.has_explicit_freshness {
        Freshness::Explicit
    } else if route.has_default_freshness && !is_client_strict {
        Freshness::Default
    } else {
        Freshness::Strict
    }
}
