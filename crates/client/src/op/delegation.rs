//! Delegation tokens, which Hadoop gives to a job's tasks instead of the user's own credential.

use crate::{FileSystem, Result};
use proto::grpc::file::{CancelDelegationTokenPRequest, GetDelegationTokenPRequest, RenewDelegationTokenPRequest};
use proto::shared::security as wire;
use types::{Secret, UnixMs};

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DelegationToken {
    /// The text with which a client logs in, as with any other token.
    pub token: Secret,
    pub id: u64,
    pub owner: String,
    /// Empty if the token cannot be renewed.
    pub renewer: String,
    /// The proxy user that obtained the token for its owner, or empty.
    pub real_user: String,
    pub issued: UnixMs,
    pub expires: UnixMs,
    /// The limit for renewals.
    pub max_expires: UnixMs,
}

impl FileSystem {
    /// Obtains a token for the user that this client acts as. An empty `renewer` rules out renewals.
    ///
    /// Errors: Denied without authentication, and for a client that has only a delegation token.
    pub async fn delegation_token(&self, renewer: &str) -> Result<DelegationToken> {
        let request = GetDelegationTokenPRequest { renewer: renewer.to_owned() };
        let token = self.shared.master.call("obtain", "a delegation token", request).await?.token;
        let identifier = &token.identifier;
        Ok(DelegationToken {
            token: Secret::new(token.password.to_vec()),
            id: identifier.sequence_number().cast_unsigned(),
            owner: identifier.owner().to_owned(),
            renewer: identifier.renewer().to_owned(),
            real_user: identifier.real_user().to_owned(),
            issued: UnixMs(identifier.issue_date()),
            expires: UnixMs(token.renew_date()),
            max_expires: UnixMs(identifier.max_date()),
        })
    }

    /// Extends a token, and returns its new expiry. Errors: Denied except for its renewer, Precondition if it has ended.
    pub async fn renew_delegation_token(&self, token: &Secret) -> Result<UnixMs> {
        let request = RenewDelegationTokenPRequest { token: to_wire(token) };
        Ok(UnixMs(self.shared.master.call("renew", "the delegation token", request).await?.token.renew_date()))
    }

    /// Revokes a token. Errors: Denied except for its owner and its renewer, Precondition if it is unknown.
    pub async fn cancel_delegation_token(&self, token: &Secret) -> Result<()> {
        let request = CancelDelegationTokenPRequest { token: to_wire(token) };
        self.shared.master.call("cancel", "the delegation token", request).await.map(drop)
    }
}

fn to_wire(token: &Secret) -> wire::DelegationToken {
    wire::DelegationToken { password: token.expose().to_vec().into(), ..Default::default() }
}
