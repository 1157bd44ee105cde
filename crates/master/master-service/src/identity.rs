//! goosefs.v1.Identity: tells a client its identity, and issues its tickets for workers.

use crate::authentication::Authenticator;
use crate::background::Services;
use proto::admin::identity_server::Identity;
use proto::admin::{GetTicketRequest, GetTicketResponse, WhoAmIRequest, WhoAmIResponse};
use rpc::security::authenticated;
use tonic::{Request, Response, Status};

pub struct IdentityService(pub Services);

#[tonic::async_trait]
impl Identity for IdentityService {
    async fn who_am_i(&self, request: Request<WhoAmIRequest>) -> Result<Response<WhoAmIResponse>, Status> {
        let principal = super::require_principal(&request)?;
        let credential = authenticated(request.extensions()).map(|identity| &identity.credential);
        Ok(Response::new(WhoAmIResponse {
            user: principal.user.clone(),
            groups: principal.groups.clone(),
            superuser: self.0.caller(&principal).superuser,
            role: credential.map(|credential| credential.role.to_string()).unwrap_or_default(),
            credential: credential.map(ToString::to_string).unwrap_or_default(),
            expires_unix_ms: credential.map_or(0, |credential| credential.expires.0),
        }))
    }

    async fn get_ticket(&self, request: Request<GetTicketRequest>) -> Result<Response<GetTicketResponse>, Status> {
        let identity = authenticated(request.extensions())
            .ok_or_else(|| Status::permission_denied("a ticket is issued only over an authenticated TLS connection"))?;
        Ok(Response::new(Authenticator::new(&self.0).issue_ticket(identity)?))
    }
}
