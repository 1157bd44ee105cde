//! `POST /sync/events` on the web port: receives a bucket's event notifications for active sync.

use super::web::authorization;
use super::web::forward::{self, Forwarder, Refusal, read_body};
use crate::background::Services;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, post};
use base64::prelude::{BASE64_STANDARD, Engine};
use master_background::active_sync::parse_events;
use ring::hmac;
use rpc::security::web::Visitor;
use serde_json::json;
use std::sync::Arc;
use tonic::Status;
use types::Secret;

pub const PATH: &str = "/sync/events";
const TOKEN_SETTING: &str = "goosefs.master.ufs.active.sync.webhook.token";

struct Webhook {
    services: Services,
    forwarder: Forwarder,
}

pub fn route<S>(services: Services) -> MethodRouter<S> {
    let forwarder = Forwarder::new(&services.shared().config.security);
    post(receive).with_state(Arc::new(Webhook { services, forwarder }))
}

/// Handles a notification. Authenticates the sender before reading the body.
async fn receive(State(webhook): State<Arc<Webhook>>, request: Request) -> Result<Response, Refusal> {
    let (services, shared) = (&webhook.services, webhook.services.shared());
    let Some(token) = &shared.config.active_sync_token else {
        let message = format!("the webhook is turned off; set {TOKEN_SETTING} on the masters\n");
        return Err((StatusCode::FORBIDDEN, message));
    };
    let visitor = Visitor::of(request.extensions());
    if !has_token(request.headers(), token) {
        if visitor.must_authenticate() {
            visitor.refuse("", Status::unauthenticated("the webhook's token is missing or wrong"));
        }
        // Amazon SNS sends its password only after this challenge.
        let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"GooseFS events\"")];
        let message = format!("send the value of {TOKEN_SETTING} as a Bearer token or as a Basic password\n");
        return Ok((StatusCode::UNAUTHORIZED, challenge, message).into_response());
    }
    visitor.admit();
    if !shared.leads() {
        return webhook.forwarder.send(forward::leader_origin(services), request).await;
    }
    let events = parse_events(&read_body(request.into_body()).await?);
    let events = events.map_err(|message| (StatusCode::BAD_REQUEST, format!("{message}\n")))?;
    if let Some(subscription) = &events.subscription {
        // The sender chooses the URL, so the master must never fetch it.
        tracing::warn!(
            topic = ?subscription.topic,
            url = ?subscription.url,
            "an Amazon SNS subscription awaits confirmation; if the topic is yours and the URL is Amazon's, open the URL"
        );
    }
    Ok(Json(json!({ "queued": services.active_sync.notify(&events.objects) })).into_response())
}

fn has_token(headers: &HeaderMap, token: &Secret) -> bool {
    // Verifying a MAC compares the tokens in constant time.
    let key = hmac::Key::new(hmac::HMAC_SHA256, token.expose());
    sent_token(headers).is_some_and(|sent| hmac::verify(&key, &sent, hmac::sign(&key, token.expose()).as_ref()).is_ok())
}

/// Returns the Bearer token, or the Basic password of any user.
fn sent_token(headers: &HeaderMap) -> Option<Vec<u8>> {
    if let Some(credential) = authorization(headers, "Basic") {
        let user_and_password = BASE64_STANDARD.decode(credential).ok()?;
        return user_and_password.splitn(2, |byte| *byte == b':').nth(1).map(Vec::from);
    }
    authorization(headers, "Bearer").map(Vec::from)
}
