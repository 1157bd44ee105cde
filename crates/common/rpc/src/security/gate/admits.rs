//! The roles that each port admits, and the users that they may act as.

use super::Verified;
use crate::auth::assertion::Subject;
use crate::auth::groups::Groups;
use crate::auth::sasl::{Impersonation, Plain};
use crate::security::{CLUSTER_USER, Credential, CredentialKind, Superusers, unauthenticated};
use pki::Role;
use std::sync::Arc;
use tonic::Status;

/// The callers of a port.
pub enum Admits {
    /// Only certificates with this role.
    Servers(Role),
    /// A master's clients: every role except workers.
    Clients(ClientRules),
    /// A worker's clients: the holders of tickets, and other workers.
    Tickets,
}

/// The rules by which a master lets clients act as other users.
pub struct ClientRules {
    pub superusers: Superusers,
    pub impersonation: Impersonation,
    pub groups: Arc<Groups>,
}

impl Admits {
    pub(in crate::security) fn has_clients(&self) -> bool {
        !matches!(self, Admits::Servers(_))
    }

    /// Returns the subject that a connection runs as. Only a worker can choose it by the user name in `plain`.
    pub(super) async fn subject(&self, verified: Verified, plain: Option<Plain>) -> Result<Subject, Status> {
        let (acting_as, claimed, groups) =
            plain.map(|plain| (plain.authzid, Some(plain.user), plain.groups)).unwrap_or_default();
        let user = match (self, verified) {
            (Admits::Tickets, Verified::Ticket { user, asserts_groups, .. }) => {
                if acting_as.is_some_and(|other| other != user) || (groups.is_some() && !asserts_groups) {
                    return Err(unauthenticated(format!(
                        "the ticket is valid only for {user:?} and that user's groups"
                    )));
                }
                user
            }
            (Admits::Clients(_) | Admits::Servers(_), Verified::Ticket { .. }) => {
                return Err(unauthenticated("a ticket is valid only at workers"));
            }
            (_, Verified::Credential(credential)) if !self.admits(credential.role) => {
                let (role, callers) = (credential.role, self.callers());
                return Err(unauthenticated(format!(
                    "the {credential} has the wrong role, {role}: this port admits {callers}"
                )));
            }
            (Admits::Clients(rules), Verified::Credential(credential)) => {
                let subject = Subject { user: acting_as.unwrap_or_else(|| own_user(&credential).to_owned()), groups };
                return rules.check(&credential, &subject).await.map(|()| subject);
            }
            (Admits::Tickets | Admits::Servers(_), Verified::Credential(_)) => {
                claimed.unwrap_or_else(|| CLUSTER_USER.to_owned())
            }
        };
        Ok(Subject { user, groups })
    }

    fn admits(&self, role: Role) -> bool {
        match self {
            Admits::Servers(only) => role == *only,
            Admits::Clients(_) => role != Role::Worker,
            Admits::Tickets => role == Role::Worker,
        }
    }

    fn callers(&self) -> String {
        match self {
            Admits::Servers(role) => format!("only {role} certificates"),
            Admits::Clients(_) => "users, gateways and mounts".to_owned(),
            Admits::Tickets => "only tickets from a master, and other workers".to_owned(),
        }
    }

    pub(super) fn missing_credential(&self) -> String {
        match self {
            Admits::Clients(_) => "authentication is required, but the credential is missing; set \
                                   goosefs.security.token.file or goosefs.security.tls.client.certificate.file"
                .to_owned(),
            Admits::Servers(_) | Admits::Tickets => {
                format!("the credential is missing: this port admits {}", self.callers())
            }
        }
    }

    pub(super) fn plaintext_refusal(&self) -> String {
        match self {
            Admits::Servers(role) => format!(
                "this port requires TLS and a {role} certificate; set goosefs.security.tls.mode and \
                 goosefs.security.tls.{role}.certificate.file"
            ),
            Admits::Clients(_) | Admits::Tickets => "this cluster requires TLS and authentication; set \
                 goosefs.security.tls.ca.file and a token or certificate, or connect an official client through \
                 `goosefs relay`"
                .to_owned(),
        }
    }
}

impl ClientRules {
    /// Fails unless the holder of `credential` may act as `subject`.
    pub(in crate::security) async fn check(&self, credential: &Credential, subject: &Subject) -> Result<(), Status> {
        let (name, role, target) = (own_user(credential), credential.role, subject.user.as_str());
        let is_service = matches!(role, Role::Gateway | Role::Mount);
        let target_groups = self.groups.lookup(target).await;
        if !is_service && target == name && subject.groups.is_none() {
            return Ok(());
        }
        let why = if credential.kind == CredentialKind::DelegationToken {
            "a delegation token is valid only for its owner".to_owned()
        } else if !is_service && self.superusers.is_listed(name, &self.groups.lookup(name).await) {
            return Ok(());
        } else if self.superusers.is_listed(target, &target_groups) {
            "only a superuser may act as a superuser; use an ordinary user".to_owned()
        } else if self.impersonation.is_proxy_for(name, target, &target_groups)
            || (is_service && (!self.impersonation.has_rule(name) || (target == name && subject.groups.is_none())))
        {
            return Ok(());
        } else {
            format!("allow it with goosefs.master.security.impersonation.{name}.users, or connect as yourself")
        };
        let action = if target == name && !is_service { "assert the groups of" } else { "impersonate" };
        Err(unauthenticated(format!("{role} {name:?} may not {action} {target:?}: {why}")))
    }
}

fn own_user(credential: &Credential) -> &str {
    if credential.role == Role::Master { CLUSTER_USER } else { &credential.name }
}
