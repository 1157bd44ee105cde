//! Logins with OIDC tokens.

use master_shared::Shared;
use oidc::Accepted;
use rpc::security::{Credential, CredentialKind, Role, Verified};
use tonic::Status;

/// Verifies a login. Its credential expires with the token.
pub async fn verify(shared: &Shared, token: &[u8]) -> Result<Verified, Status> {
    let accepted = shared.config.oidc.accept(token).await;
    let Accepted { subject: id, user: name, groups, expires } =
        accepted.map_err(|error| rpc::status(error.kind(), error.to_string()))?;
    Ok(Verified::Credential(Credential { kind: CredentialKind::Oidc, id, role: Role::User, name, groups, expires }))
}

/// Refuses a mapped user who would be a superuser without being listed by name, such as the master's own account.
pub async fn check(shared: &Shared, credential: &Credential) -> Result<(), Status> {
    let user = &credential.name;
    let groups = shared.groups.lookup(user).await;
    let superusers = &shared.authority.superusers;
    if superusers.contains(user, &groups) && !superusers.is_listed(user, &[]) {
        return Err(Status::unauthenticated(format!(
            "the {credential} maps to the superuser {user:?}, who is not in goosefs.security.superusers"
        )));
    }
    Ok(())
}
