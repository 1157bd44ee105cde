//! Verifies the credentials of connections against the cluster's state, and audits refusals.

pub mod kerberos;
mod oidc_tokens;
pub mod tickets;
pub mod token_text;
pub mod tokens;

use crate::audit_log::{AuditLog, Call, Failure, Interface};
use crate::background::Services;
use master_driver::Handle;
use master_shared::error::Error;
use rpc::ClusterKey;
use rpc::security::{
    Admits, ChannelBinding, Credential, CredentialKind, Gate, LoginProof, Refusal, Role, Verified, Verifier,
    format_time,
};
use std::net::SocketAddr;
use std::sync::Arc;
use tonic::{Code, Status};
use types::UnixMs;

const SUSPENDED: &str = "is suspended after a restore; a superuser must run `goosefs fsadmin restored confirm`";

pub struct Authenticator {
    handle: Handle,
    key: Arc<ClusterKey>,
    audit_log: Arc<AuditLog>,
}

/// Returns the gate of one of this master's ports.
pub fn gate(services: &Services, admits: Admits) -> Gate {
    Gate::new(&services.shared().config.security, admits, Some(Arc::new(Authenticator::new(services))))
}

impl Authenticator {
    pub fn new(services: &Services) -> Authenticator {
        Authenticator {
            handle: services.handle.clone(),
            key: services.key.clone(),
            audit_log: services.audit_log.clone(),
        }
    }

    /// Records a refusal by this master, or by the worker at `worker`.
    pub fn audit_refusal(&self, refusal: &Refusal, worker: Option<SocketAddr>) {
        let mut call = Call::new(&refusal.name, refusal.address, Interface::Rpc, "Authenticate");
        call.paths([]).text("worker", &worker.map(|worker| worker.ip().to_string()).unwrap_or_default());
        self.audit_log.record(&call, |_| Some(Failure { code: Code::Unauthenticated, message: &refusal.reason }));
    }

    /// Fails if the holder of a credential is disabled, or the proxy user that obtained a delegation token.
    fn check_holder(&self, credential: &Credential) -> Result<(), Error> {
        let shared = &self.handle.shared;
        let table = shared.groups.table();
        if table.disabled.is_empty() || matches!(credential.role, Role::Master | Role::Worker) {
            return Ok(());
        }
        let mut result = table.check_enabled(&credential.name);
        if credential.kind == CredentialKind::DelegationToken
            && let Some(id) = meta::TokenId::parse(&credential.id)
            && let Some(token) = shared.read_any(|read| meta::token(read, id))?
        {
            result = result.and(table.check_enabled(&token.creator));
        }
        let Err(why) = result else { return Ok(()) };
        // A standby may not know yet that the user has been enabled again.
        shared.must_lead()?;
        Err(Error::Unauthenticated(why))
    }

    /// Fails for ordinary users and shared mounts until a restore is confirmed. Tokens are suspended one by one.
    async fn check_restored(&self, credential: &Credential) -> Result<(), Error> {
        let shared = &self.handle.shared;
        if matches!(credential.kind, CredentialKind::Token | CredentialKind::DelegationToken)
            || !matches!(credential.role, Role::User | Role::Mount)
            || !shared.read_any(meta::are_logins_suspended)?
        {
            return Ok(());
        }
        let groups = shared.groups.lookup(&credential.name).await;
        if credential.role == Role::User && shared.authority.superusers.contains(&credential.name, &groups) {
            return Ok(());
        }
        // A standby may not know yet of the confirmation.
        shared.must_lead()?;
        Err(Error::Unauthenticated(format!("the {credential} {SUSPENDED}")))
    }

    /// Reads only the local state, because masters must admit each other before they can elect a leader.
    fn check_certificate(&self, credential: &Credential) -> Result<(), Error> {
        let shared = &self.handle.shared;
        if let Some(record) = shared.read_any(|read| meta::revoked_certificate(read, &credential.id))? {
            return Err(revoked(credential, record.revoked));
        }
        if credential.role == Role::Master {
            shared.master_certificates.lock().record_use(&credential.id, shared.clock.monotonic());
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Verifier for Authenticator {
    async fn verify(&self, proof: LoginProof, binding: ChannelBinding) -> Result<Verified, Status> {
        match proof {
            LoginProof::Token(text) if oidc::is_jwt(&text) => oidc_tokens::verify(&self.handle.shared, &text).await,
            LoginProof::Token(text) => Ok(Verified::Credential(tokens::credential(&self.find_token(&text).await?))),
            LoginProof::Kerberos(proof) => kerberos::verify(&self.handle.shared.config, proof, binding).await,
            LoginProof::Ticket(_) => Err(Status::unauthenticated("a ticket is valid only at workers")),
        }
    }

    async fn check(&self, credential: &Credential) -> Result<(), Status> {
        self.check_holder(credential)?;
        match credential.kind {
            CredentialKind::Certificate => self.check_certificate(credential)?,
            CredentialKind::Token | CredentialKind::DelegationToken => self.check_token(credential).await?,
            CredentialKind::Kerberos => {}
            CredentialKind::Oidc => oidc_tokens::check(&self.handle.shared, credential).await?,
        }
        Ok(self.check_restored(credential).await?)
    }

    fn audit(&self, refusal: Refusal) {
        self.audit_refusal(&refusal, None);
    }
}

fn revoked(credential: &Credential, time: UnixMs) -> Error {
    Error::Unauthenticated(format!("the {credential} was revoked at {}; obtain a new one", format_time(time)))
}
