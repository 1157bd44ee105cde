//! Verifies the tickets and credentials of a worker's clients.

use super::WorkerService;
use proto::internal::VerifyClientResponse;
use proto::internal::verify_client_request::Subject;
use rpc::security::{Credential, TICKET_CONTEXT, Verifier};
use tonic::{Code, Status};

impl WorkerService {
    /// Returns a refusal in the response, because UNAUTHENTICATED would refer to the worker's own session.
    pub(super) async fn verify_subject(
        &self,
        session: &[u8],
        subject: Subject,
    ) -> Result<VerifyClientResponse, Status> {
        // A standby that is cut off from its group may not know of a revocation.
        self.handle.shared.must_lead()?;
        let result = match subject {
            Subject::Ticket(sealed) => {
                let ticket =
                    self.sessions.lock().authenticated(session).and_then(|key| key.open(&sealed, TICKET_CONTEXT).ok());
                let ticket =
                    ticket.ok_or_else(|| Status::unauthenticated("this session has ended; repeat the handshake"))?;
                self.authenticator.verify_ticket(ticket.expose()).await
            }
            Subject::Credential(credential) => {
                self.authenticator.check(&Credential::from_wire(credential)?).await.map(|()| Default::default())
            }
        };
        match result {
            Err(why) if why.code() == Code::Unauthenticated => {
                Ok(VerifyClientResponse { refusal: why.message().to_owned(), ..Default::default() })
            }
            other => other,
        }
    }
}
