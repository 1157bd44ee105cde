//! Tickets, with which clients connect to workers. They are sealed with the cluster key, so every master can verify one
//! without shared state, and no worker can create one.

use super::Authenticator;
use prost::Message;
use proto::admin::GetTicketResponse;
use proto::internal::{Ticket, VerifyClientResponse};
use rpc::security::{Authenticated, Credential, TICKET_CONTEXT, TICKET_LIFETIME, Verifier};
use tonic::Status;

const LIFETIME_MS: i64 = TICKET_LIFETIME.as_secs().cast_signed() * 1000;

impl Authenticator {
    /// Issues a ticket for the user that a connection acts as. It expires no later than the connection's credential.
    pub fn issue_ticket(&self, identity: &Authenticated) -> Result<GetTicketResponse, Status> {
        let now = self.handle.shared.clock.unix().0;
        let ticket = Ticket {
            credential: Some(identity.credential.to_wire()),
            user: identity.user().to_owned(),
            asserts_groups: identity.asserts_groups(),
            expires_unix_ms: identity.credential.expires.0.min(now + LIFETIME_MS),
        };
        let valid_ms = u64::try_from(ticket.expires_unix_ms - now).unwrap_or(0);
        let revoked = self.handle.shared.read_any(meta::revoked_certificates)?;
        Ok(GetTicketResponse {
            ticket: self.key.seal(&ticket.encode_to_vec(), TICKET_CONTEXT).into(),
            valid_ms,
            revoked_serials: revoked.into_iter().map(|certificate| certificate.serial).collect(),
        })
    }

    /// Verifies a ticket and the credential behind it.
    pub async fn verify_ticket(&self, sealed: &[u8]) -> Result<VerifyClientResponse, Status> {
        let opened = self.key.open(sealed, TICKET_CONTEXT).ok();
        let ticket = opened.and_then(|bytes| Ticket::decode(bytes.expose()).ok());
        let ticket =
            ticket.ok_or_else(|| Status::unauthenticated("the ticket is damaged or belongs to another cluster"))?;
        let valid_ms = u64::try_from(ticket.expires_unix_ms - self.handle.shared.clock.unix().0)
            .map_err(|_| Status::unauthenticated("the ticket has expired; obtain a new one from a master"))?;
        self.check(&Credential::from_wire(ticket.credential.clone().unwrap_or_default())?).await?;
        Ok(VerifyClientResponse { refusal: String::new(), ticket: Some(ticket), valid_ms })
    }
}
