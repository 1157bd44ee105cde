//! Kerberos logins, and the principals that name the renewers of delegation tokens.

use kerberos::{Accepted, KerberosProof};
use master_shared::config::MasterConfig;
use rpc::SystemClock;
use rpc::security::{ChannelBinding, Credential, CredentialKind, Role, Verified};
use tonic::Status;
use types::{Clock, UnixMs};

const DISABLED: &str = "this master does not accept Kerberos; set goosefs.security.authentication.type=KERBEROS and a \
                        keytab on it, or use a token or certificate";

/// Verifies a login. Its credential expires with the client's ticket.
pub async fn verify(config: &MasterConfig, proof: KerberosProof, binding: ChannelBinding) -> Result<Verified, Status> {
    let acceptor = config.kerberos.clone().ok_or_else(|| Status::unauthenticated(DISABLED))?;
    let Accepted { principal: id, user: name, lifetime } = acceptor.accept(proof, binding).await?;
    let expires = UnixMs(SystemClock.unix().0.saturating_add(lifetime.as_millis().try_into().unwrap_or(i64::MAX)));
    Ok(Verified::Credential(Credential {
        kind: CredentialKind::Kerberos,
        id,
        role: Role::User,
        name,
        groups: Vec::new(),
        expires,
    }))
}

/// Returns the user name of a renewer that is given as a principal, so that either ResourceManager of a pair can renew.
pub fn renewer_name(config: &MasterConfig, renewer: &str) -> String {
    let mapped = config.kerberos.as_ref().and_then(|acceptor| acceptor.user_name(renewer).ok());
    mapped.unwrap_or_else(|| renewer.to_owned())
}
