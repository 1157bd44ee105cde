//! The official RPCs for delegation tokens.
//!
//! The password is the token's text. The identifier only informs the client, and is ignored in requests. The protocol
//! has no operation id, so a retried creation may leave an unused token, which expires after one renew interval.

use super::requester::{Requester, after, check_name};
use super::stored_token;
use crate::authentication::token_text::{SECRET_BYTES, TokenText};
use crate::authentication::{Authenticator, kerberos, tokens};
use crate::background::Services;
use bytes::Bytes;
use master_shared::error::Error;
use meta::{CredentialOp, Delegation, Token, TokenId};
use proto::grpc::file::{CancelDelegationTokenPRequest, GetDelegationTokenPRequest, RenewDelegationTokenPRequest};
use proto::shared::security::{DelegationToken, DelegationTokenIdentifier};
use tonic::{Request, Status};

pub async fn get(services: &Services, request: Request<GetDelegationTokenPRequest>) -> Result<DelegationToken, Status> {
    let requester = Requester::any(services, &request).await?.undelegated()?;
    let (config, entropy) = (&services.shared().config, &services.shared().entropy);
    let mut renewer = request.into_inner().renewer;
    if !renewer.is_empty() {
        check_name(&renewer)?;
        renewer = kerberos::renewer_name(config, &renewer);
    }
    let mut secret = [0; SECRET_BYTES];
    secret.as_chunks_mut().0.fill_with(|| entropy.next_u128().to_be_bytes());
    let text = TokenText::new(services.key.group_id(), TokenId(entropy.next_u64()), &secret);
    let mut token = requester.new_token(&text, requester.user(), config.delegation_lifetime)?;
    token.delegation = Some(Delegation { renewer, max_expires: token.expires });
    token.expires = token.expires.min(after(token.created, config.delegation_renew_interval));
    requester.submit(CredentialOp::CreateToken(Box::new(token.clone()))).await?;
    Ok(to_wire(&token, text.expose().into()))
}

pub async fn renew(
    services: &Services,
    request: Request<RenewDelegationTokenPRequest>,
) -> Result<DelegationToken, Status> {
    let requester = Requester::any(services, &request).await?.undelegated()?;
    let password = request.into_inner().token.password;
    let (token, renewer) = find(services, &password).await?;
    let (user, credential) = (requester.user(), tokens::credential(&token));
    if user != renewer {
        let why = if renewer.is_empty() { "it has no renewer".to_owned() } else { format!("its renewer is {renewer}") };
        return Err(Status::permission_denied(format!("{user} may not renew the {credential}: {why}")));
    }
    let now = services.shared().clock.unix();
    if credential.expires <= now {
        return Err(Error::Refused(format!("the {credential} has expired at its maximum age; obtain a new one")).into());
    }
    Authenticator::new(services).check_token(&credential).await.map_err(as_precondition)?;
    let expires = after(now, services.shared().config.delegation_renew_interval);
    requester.submit(CredentialOp::RenewToken { id: token.id, expires }).await?;
    Ok(to_wire(&stored_token(services, token.id).await?, password))
}

pub async fn cancel(services: &Services, request: Request<CancelDelegationTokenPRequest>) -> Result<(), Status> {
    let requester = Requester::any(services, &request).await?;
    let (token, renewer) = find(services, &request.get_ref().token.password).await?;
    let (user, id) = (requester.user(), token.id);
    if user != token.user && user != renewer {
        let why = format!("{user} may not cancel the delegation token {id}: only its owner or renewer can");
        return Err(Status::permission_denied(why));
    }
    Ok(requester.submit(CredentialOp::RevokeToken(id)).await?)
}

/// Returns the record of a delegation token, and its renewer.
async fn find(services: &Services, password: &[u8]) -> Result<(Token, String), Error> {
    let token = Authenticator::new(services).find_token(password).await.map_err(as_precondition)?;
    match token.delegation.clone() {
        Some(delegation) => Ok((token, delegation.renewer)),
        None => Err(Error::Refused(format!("the token {} is not a delegation token", token.id))),
    }
}

/// Converts the refusal of a token in a request, because UNAUTHENTICATED would refer to the caller's own login.
fn as_precondition(error: Error) -> Error {
    if let Error::Unauthenticated(why) = error { Error::Refused(why) } else { error }
}

fn to_wire(token: &Token, password: Bytes) -> DelegationToken {
    let identifier = DelegationTokenIdentifier {
        owner: Some(token.user.clone()),
        renewer: token.delegation.as_ref().map(|delegation| delegation.renewer.clone()),
        real_user: (token.creator != token.user).then(|| token.creator.clone()),
        issue_date: Some(token.created.0),
        max_date: Some(token.max_expires().0),
        sequence_number: Some(token.id.0.cast_signed()),
        master_key_id: None,
    };
    DelegationToken { identifier, password, renew_date: Some(token.expires.0) }
}
