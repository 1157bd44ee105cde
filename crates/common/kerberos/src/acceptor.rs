//! The master's side of a login. It needs only the keytab, and never contacts the KDC.

use crate::error::Origin;
use crate::gss::{Context, Credential, Name, Usage, keytab_name};
use crate::{Error, Rules};
use proto::internal::KerberosProof;
use rpc::security::ChannelBinding;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Keeps a burst of logins from taking all of the master's blocking threads.
const CONCURRENT_LOGINS_MAX: usize = 4;

/// Verifies logins. It reads the keytab each time, so a new key needs no restart.
#[derive(Debug)]
pub struct Acceptor {
    principal: String,
    keytab: PathBuf,
    rules: Rules,
    default_realm: String,
    permits: Arc<Semaphore>,
}

/// A verified client.
#[derive(Debug)]
pub struct Accepted {
    pub principal: String,
    pub user: String,
    /// The remaining lifetime of the ticket, including the tolerated clock skew.
    pub lifetime: Duration,
}

impl Acceptor {
    /// Fails unless `keytab` has a key of `principal`, in which the instance `_HOST` matches any host. Blocks.
    pub fn new(principal: String, keytab: PathBuf, rules: Rules) -> Result<Acceptor, Error> {
        // The library completes a name with the default realm of krb5.conf, which a master need not have.
        let local = Name::principal("user")?.text().or_else(|_| Name::principal(&principal)?.text())?;
        let default_realm = local.rsplit('@').next().unwrap_or_default().to_owned();
        let permits = Arc::new(Semaphore::new(CONCURRENT_LOGINS_MAX));
        let acceptor = Acceptor { principal, keytab, rules, default_realm, permits };
        acceptor.credential().map_err(|error| error.explain(Origin::ServerKeytab))?;
        Ok(acceptor)
    }

    /// Verifies a proof that arrived on the connection with this `binding`. Cancel-safe.
    pub async fn accept(self: Arc<Self>, proof: KerberosProof, binding: ChannelBinding) -> Result<Accepted, Error> {
        let permit = self.permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        let verified = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            self.verify(&proof, binding).map_err(|error| error.explain(Origin::ServerKeytab))
        });
        verified.await.map_err(|error| Error::Other(error.to_string()))?
    }

    /// Maps a principal to its user name.
    pub fn user_name(&self, principal: &str) -> Result<String, Error> {
        self.rules.user_name(principal, &self.default_realm)
    }

    fn verify(&self, proof: &KerberosProof, binding: ChannelBinding) -> Result<Accepted, Error> {
        let (context, client, lifetime) = Context::accept(&self.credential()?, &proof.context)?;
        context.verify_mic(&binding, &proof.mic).map_err(|_| Error::WrongConnection)?;
        let principal = client.text()?;
        Ok(Accepted { user: self.user_name(&principal)?, principal, lifetime })
    }

    fn credential(&self) -> Result<Credential, Error> {
        let name = match self.principal.split('@').next().and_then(|name| name.strip_suffix("/_HOST")) {
            Some(service) => Name::service(service)?,
            None => Name::principal(&self.principal)?,
        };
        // The MIC ties a proof to one connection, so a replay cache would add only disk writes.
        let store = [(c"keytab", keytab_name(&self.keytab)?), (c"rcache", c"none:".to_owned())];
        Credential::acquire(Some(&name), Usage::Accept, &store)
    }
}
