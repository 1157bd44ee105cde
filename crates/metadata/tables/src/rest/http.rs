//! Sends requests to a REST catalog or its token endpoint, and explains their failures.

use crate::storage::blocking;
use crate::{Error, METADATA_BYTES_MAX, Result};
use reqwest::header::RETRY_AFTER;
use reqwest::{Client, RequestBuilder, StatusCode};
use serde::de::DeserializeOwned;
use std::time::Duration;
use types::Backoff;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const RETRIED_STATUSES: [u16; 4] = [429, 502, 503, 504];
const RETRIES_MAX: u32 = 4;
const DELAY_MAX: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), DELAY_MAX);

pub(super) struct Response {
    pub status: StatusCode,
    body: Vec<u8>,
}

pub(super) fn client(is_plain: bool) -> Result<Client> {
    pki::crypto::install_provider();
    // A redirect would take the credentials elsewhere.
    let builder = || {
        let builder = Client::builder().redirect(reqwest::redirect::Policy::none());
        builder.connect_timeout(CONNECT_TIMEOUT).timeout(REQUEST_TIMEOUT)
    };
    match builder().build() {
        // The host has no root certificates.
        Err(_) if is_plain => builder().tls_certs_only([]).build().map_err(unreachable_catalog),
        built => built.map_err(unreachable_catalog),
    }
}

/// Repeats the request while the server is overloaded.
pub(super) async fn send(request: impl Fn() -> RequestBuilder) -> Result<Response> {
    let mut response = request().send().await.map_err(unreachable_catalog)?;
    for retry in 0..RETRIES_MAX {
        if !RETRIED_STATUSES.contains(&response.status().as_u16()) {
            break;
        }
        let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        tokio::time::sleep(seconds.map_or(BACKOFF.delay(retry), Duration::from_secs).min(DELAY_MAX)).await;
        response = request().send().await.map_err(unreachable_catalog)?;
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(unreachable_catalog)? {
        body.extend_from_slice(&chunk);
        if body.len() as u64 > METADATA_BYTES_MAX {
            return Err(Error::failed(format!("the catalog's response exceeds {METADATA_BYTES_MAX} bytes")));
        }
    }
    Ok(Response { status: response.status(), body })
}

impl Response {
    /// An error has the server's reason, unless that may quote one of `secrets`. Ordinary users see it.
    pub async fn decode<T: DeserializeOwned + Send + 'static>(self, secrets: &[String]) -> Result<T> {
        let Response { status, body } = self;
        if status.is_success() {
            let decoded = blocking(move || serde_json::from_slice::<T>(&body).map_err(Error::failed)).await;
            return decoded.map_err(|error| error.context("cannot decode the catalog's response"));
        }
        let document: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        // For OAuth, this is a code such as `invalid_scope`.
        let error = &document["error"];
        // The message of a failed login or of a crash may quote a credential in any encoding.
        let message = error["message"].as_str().filter(|_| matches!(status.as_u16(), 400 | 404 | 429));
        let mut reasons = [message, error["type"].as_str(), error.as_str()].into_iter().flatten();
        let reason = reasons.find(|reason| !secrets.iter().any(|secret| quotes(reason, secret)));
        let reason = reason.unwrap_or("check the catalog's log, and the attachment's address and credentials");
        Err(Error::failed(format!("the catalog responds with {status}: {reason}")))
    }
}

/// Also finds the secret part of `ID:SECRET` or `Bearer TOKEN`, and the start of a long secret.
fn quotes(message: &str, secret: &str) -> bool {
    const START_BYTES: usize = 12;
    let last_part = secret.rsplit([':', ' ']).find(|part| !part.is_empty());
    let start = last_part.map(|part| part.get(..START_BYTES).unwrap_or(part));
    start.is_some_and(|start| message.contains(start) || crate::partition::unescape(message).contains(start))
}

fn unreachable_catalog(error: reqwest::Error) -> Error {
    Error::failed(format!("cannot reach the catalog: {}", types::sentence(&error.without_url())))
}
