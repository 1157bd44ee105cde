//! Asks a master about the tickets and credentials of this worker's clients, and caches the responses.
//!
//! The worker therefore holds no key with which it could forge a ticket. While no master responds, known tickets and
//! open connections stay valid, like cached permissions.

use super::MasterLink;
use super::handshake::Session;
use crate::error::WorkerError;
use crate::recent::Recent;
use bytes::Bytes;
use parking_lot::Mutex;
use proto::internal::verify_client_request::Subject;
use proto::internal::{ReportRefusalRequest, VerifyClientRequest, VerifyClientResponse};
use rpc::security::{ChannelBinding, Credential, LoginProof, Refusal, TICKET_CONTEXT, Verified, Verifier};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use types::ErrorKind;

const CACHED_MAX: usize = 8192;
/// Leaves space for the groups of an OIDC token.
const TICKET_BYTES_MAX: usize = 24 << 10;
/// How long a credential counts as unrevoked before the worker asks again.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a revocation check waits for a master.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
const QUEUED_REFUSALS_MAX: usize = 256;

type Decision = Result<(), Status>;

pub struct ClientVerifier {
    link: Arc<MasterLink>,
    /// Verified tickets, with their expiry.
    tickets: Mutex<Recent<Bytes, (Verified, Instant)>>,
    /// The last result for each credential, with the time of the last attempt.
    checks: Mutex<Recent<Credential, (Decision, Instant)>>,
    refusals: mpsc::Sender<Refusal>,
    _reporter: AbortOnDropHandle<()>,
}

impl ClientVerifier {
    /// Creates a verifier, which reports refusals from a task on the current runtime.
    pub fn new(link: Arc<MasterLink>) -> ClientVerifier {
        let (refusals, queued) = mpsc::channel(QUEUED_REFUSALS_MAX);
        let _reporter = AbortOnDropHandle::new(tokio::spawn(report(link.clone(), queued)));
        let (tickets, checks) = (Mutex::new(Recent::new(CACHED_MAX)), Mutex::new(Recent::new(CACHED_MAX)));
        ClientVerifier { link, tickets, checks, refusals, _reporter }
    }

    async fn ask(&self, subject: impl Fn(&Session) -> Subject) -> Result<VerifyClientResponse, WorkerError> {
        let attempt = |session: Arc<Session>| {
            let request = session.request(VerifyClientRequest { subject: Some(subject(&session)) });
            async move { session.client.clone().verify_client(request).await }
        };
        Ok(self.link.call_with_session("verify a client", self.link.timeout, attempt).await?.into_inner())
    }
}

#[tonic::async_trait]
impl Verifier for ClientVerifier {
    async fn verify(&self, proof: LoginProof, _: ChannelBinding) -> Result<Verified, Status> {
        let sealed = match proof {
            // The copy releases the connection's buffer.
            LoginProof::Ticket(sealed) if sealed.len() <= TICKET_BYTES_MAX => Bytes::copy_from_slice(&sealed),
            _ => return Err(Status::unauthenticated("a worker accepts only a ticket from a master")),
        };
        let now = Instant::now();
        if let Some((verified, _)) = self.tickets.lock().get(&sealed).filter(|(_, expires)| now < *expires) {
            return Ok(verified);
        }
        let response = self.ask(|session| Subject::Ticket(session.key.seal(&sealed, TICKET_CONTEXT).into())).await;
        let response = response.map_err(|error| rpc::status(ErrorKind::Unavailable, error.sentence()))?;
        decision(&response)?;
        let ticket = response.ticket.unwrap_or_default();
        let credential = Credential::from_wire(ticket.credential.unwrap_or_default())?;
        self.checks.lock().insert(credential.clone(), (Ok(()), now));
        let verified = Verified::Ticket { credential, user: ticket.user, asserts_groups: ticket.asserts_groups };
        self.tickets.lock().insert(sealed, (verified.clone(), now + Duration::from_millis(response.valid_ms)));
        Ok(verified)
    }

    async fn check(&self, credential: &Credential) -> Result<(), Status> {
        let last = self.checks.lock().get(credential);
        if let Some((result, _)) = last.as_ref().filter(|(_, checked)| checked.elapsed() < CHECK_INTERVAL) {
            return result.clone();
        }
        let result = match timeout(CHECK_TIMEOUT, self.ask(|_| Subject::Credential(credential.to_wire()))).await {
            Ok(Ok(response)) => decision(&response),
            Ok(Err(_)) | Err(_) => last.ok_or_else(|| Status::unavailable("no master can verify the credential"))?.0,
        };
        self.checks.lock().insert(credential.clone(), (result.clone(), Instant::now()));
        result
    }

    fn audit(&self, refusal: Refusal) {
        // If the queue is full, the refusal is only counted.
        let _ = self.refusals.try_send(refusal);
    }
}

fn decision(response: &VerifyClientResponse) -> Decision {
    if response.refusal.is_empty() { Ok(()) } else { Err(Status::unauthenticated(&response.refusal)) }
}

async fn report(link: Arc<MasterLink>, mut refusals: mpsc::Receiver<Refusal>) {
    while let Some(Refusal { address, name, reason }) = refusals.recv().await {
        let message = ReportRefusalRequest {
            address: address.map(|address| address.to_string()).unwrap_or_default(),
            name,
            reason,
        };
        let sent = link.call("report a refused client", &message, |mut client, request| async move {
            client.report_refusal(request).await
        });
        if let Err(error) = sent.await {
            tracing::debug!(why = error.sentence(), "a refusal was not audited");
        }
    }
}
