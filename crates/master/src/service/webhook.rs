//! `POST /sync/events` on the web port: receives a bucket's event notifications for active sync.

use crate::active_sync::parse_events;
use crate::shared::Shared;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use ring::hmac;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use types::Secret;

const TOKEN_SETTING: &str = "goosefs.master.ufs.active.sync.webhook.token";
const BODY_BYTES_MAX: usize = 2 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Authenticates the sender before it reads the body.
pub async fn receive(State(shared): State<Arc<Shared>>, request: Request) -> Result<Json<Value>, (StatusCode, String)> {
    let Some(token) = &shared.config.active_sync_token else {
        return Err((
            StatusCode::FORBIDDEN,
            format!("the webhook is turned off; set {TOKEN_SETTING} on the masters\n"),
        ));
    };
    if !has_token(request.headers(), token) {
        return Err((
            StatusCode::UNAUTHORIZED,
            format!("send \"Authorization: Bearer\" with the value of {TOKEN_SETTING}\n"),
        ));
    }
    shared.must_lead().map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")))?;
    let body = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(request.into_body(), BODY_BYTES_MAX))
        .await
        .map_err(|_| (StatusCode::REQUEST_TIMEOUT, format!("the body did not arrive within {BODY_TIMEOUT:?}\n")))?
        .map_err(|_| {
            (StatusCode::PAYLOAD_TOO_LARGE, format!("the body exceeds {BODY_BYTES_MAX} bytes; send fewer events\n"))
        })?;
    let objects = parse_events(&body).map_err(|why| (StatusCode::BAD_REQUEST, format!("{why}\n")))?;
    Ok(Json(json!({ "queued": shared.active_sync.notify(&objects) })))
}

fn has_token(headers: &HeaderMap, token: &Secret) -> bool {
    let credential = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
    // Verifying a MAC compares the tokens in constant time.
    let key = hmac::Key::new(hmac::HMAC_SHA256, token.expose());
    credential.is_some_and(|(scheme, sent)| {
        scheme.eq_ignore_ascii_case("Bearer")
            && hmac::verify(&key, sent.as_bytes(), hmac::sign(&key, token.expose()).as_ref()).is_ok()
    })
}
