//! Forwards event notifications and logouts from a standby to the leader's web port.

use super::origin;
use crate::background::Services;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::Response;
use rpc::security::Security;
use rpc::security::web::MasterClient;
use std::error::Error;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Marks a forwarded request, which is never forwarded again.
const FORWARDED: &str = "goosefs-forwarded";
/// Limits the connections to the leader, and the bodies that a standby holds in memory.
const CONCURRENT_MAX: usize = 64;
/// Amazon EventBridge waits five seconds for a response.
const TIMEOUT: Duration = Duration::from_secs(4);
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const BODY_BYTES_MAX: usize = 2 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

pub type Refusal = (StatusCode, String);

pub struct Forwarder {
    client: MasterClient,
    slots: Semaphore,
}

/// Returns the URL of the leader's web port, if the leader is known and has announced that port.
pub fn leader_origin(services: &Services) -> Option<String> {
    if let Some(elected) = services.shared_journal.members().first() {
        return Some(origin(services.shared(), &elected.host, elected.web_port));
    }
    let group = services.shared().group();
    let leader = group.leader?;
    let (_, member) = group.members.as_ref()?.iter().find(|(id, _)| *id == leader)?;
    let port = Some(group.peers.get(&leader)?.web_port).filter(|port| *port != 0)?;
    Some(origin(services.shared(), member.address.rsplit_once(':')?.0, port))
}

/// Reads the body of a request, with limits on its size and on the wait.
pub async fn read_body(body: Body) -> Result<Bytes, Refusal> {
    tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, BODY_BYTES_MAX))
        .await
        .map_err(|_| (StatusCode::REQUEST_TIMEOUT, format!("the body did not arrive within {BODY_TIMEOUT:?}\n")))?
        .map_err(|_| {
            (StatusCode::PAYLOAD_TOO_LARGE, format!("the body exceeds {BODY_BYTES_MAX} bytes; send fewer events\n"))
        })
}

impl Forwarder {
    pub fn new(security: &Security) -> Forwarder {
        Forwarder { client: MasterClient::new(security), slots: Semaphore::new(CONCURRENT_MAX) }
    }

    /// Sends an authenticated POST request to the master at `leader`, and returns its response.
    pub async fn send(&self, leader: Option<String>, request: Request) -> Result<Response, Refusal> {
        let (parts, body) = request.into_parts();
        let Some(leader) = leader.filter(|_| !parts.headers.contains_key(FORWARDED)) else {
            return Err((StatusCode::SERVICE_UNAVAILABLE, "no master is known to lead; retry\n".into()));
        };
        let Ok(_slot) = self.slots.try_acquire() else {
            let message = format!("this standby is already forwarding {CONCURRENT_MAX} requests; retry\n");
            return Err((StatusCode::TOO_MANY_REQUESTS, message));
        };
        let body = read_body(body).await?;
        let mut request = Request::post(format!("{leader}{}", parts.uri.path())).header(FORWARDED, "1");
        for name in [header::AUTHORIZATION, header::CONTENT_TYPE, header::COOKIE] {
            for value in parts.headers.get_all(&name) {
                request = request.header(&name, value);
            }
        }
        let exchange = async {
            let (parts, body) = self.client.request(request.body(body.into())?).await?.into_parts();
            let body = axum::body::to_bytes(Body::new(body), RESPONSE_BYTES_MAX).await?;
            let mut response = Response::builder().status(parts.status);
            if let Some(content_type) = parts.headers.get(header::CONTENT_TYPE) {
                response = response.header(header::CONTENT_TYPE, content_type);
            }
            Ok::<_, Box<dyn Error + Send + Sync>>(response.body(body.into())?)
        };
        let message = match tokio::time::timeout(TIMEOUT, exchange).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => types::sentence(&*error),
            Err(_) => format!("no response within {TIMEOUT:?}"),
        };
        Err((
            StatusCode::BAD_GATEWAY,
            format!("cannot forward the request to the leader at {leader}: {message}; retry\n"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::post;
    use std::sync::Arc;
    use tokio::net::TcpListener;

    async fn listen() -> (TcpListener, Option<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let origin = format!("http://{}", listener.local_addr().expect("an address"));
        (listener, Some(origin))
    }

    async fn status(forwarder: &Forwarder, leader: Option<String>) -> StatusCode {
        let outcome = forwarder.send(leader, Request::new("{}".into())).await;
        outcome.map_or_else(|(status, _)| status, |response| response.status())
    }

    #[tokio::test]
    async fn an_event_is_forwarded_only_once() {
        let ((listener, standby), forwarder) = (listen().await, Arc::new(Forwarder::new(&Security::default())));
        let (its_leader, its_forwarder) = (standby.clone(), forwarder.clone());
        let to_itself = move |request: Request| async move { its_forwarder.send(its_leader, request).await };
        tokio::spawn(axum::serve(listener, axum::Router::new().route("/", post(to_itself))).into_future());
        assert_eq!(status(&forwarder, standby).await, StatusCode::SERVICE_UNAVAILABLE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_leader_holds_a_bounded_number_of_events_until_they_time_out() {
        let ((_silent, leader), forwarder) = (listen().await, Forwarder::new(&Security::default()));
        let statuses = (0..CONCURRENT_MAX + 3).map(|_| status(&forwarder, leader.clone()));
        let statuses = futures::future::join_all(statuses).await;
        let count = |expected| statuses.iter().filter(|status| **status == expected).count();
        assert_eq!([StatusCode::BAD_GATEWAY, StatusCode::TOO_MANY_REQUESTS].map(count), [CONCURRENT_MAX, 3]);
        assert_eq!(forwarder.slots.available_permits(), CONCURRENT_MAX);
    }
}
