//! Builds the Kerberos logins of clients and masters.

use super::client::AUTH;
use super::network::masters;
use super::{Error, Settings};
use kerberos::{Acceptor, BlockingProver, Initiator, Rules};
use rpc::security::{LoginProof, SecurityConfig};
use std::sync::Arc;
use ufs::principal::{canonical_host_name, expand};

const SERVER_KEYTAB: &str = "goosefs.security.kerberos.server.keytab.file";
const CLIENT_KEYTAB: &str = "goosefs.security.kerberos.client.keytab.file";
const RULES: &str = "goosefs.security.auth_to_local";

pub(super) fn is_enabled(settings: &Settings) -> bool {
    settings.word(AUTH) == "KERBEROS"
}

/// Returns whether a process logs in with Kerberos. A configured token or certificate takes precedence.
pub fn is_used(settings: &Settings, config: &SecurityConfig) -> bool {
    is_enabled(settings) && config.token.is_none() && config.certificate.is_none()
}

/// Returns a master's acceptor if Kerberos is enabled, after checking its keytab.
pub fn acceptor(settings: &Settings) -> Result<Option<Arc<Acceptor>>, Error> {
    if !is_enabled(settings) {
        return Ok(None);
    }
    let rules = Rules::parse(&settings.word(RULES)).map_err(|error| settings.unusable(RULES, error.to_string()))?;
    let missing = || Error::Missing { key: SERVER_KEYTAB.to_owned(), hint: "a master needs a keytab for KERBEROS" };
    let keytab = settings.absolute_path_if_set(SERVER_KEYTAB).ok_or_else(missing)?;
    let acceptor = Acceptor::new(MasterPrincipal::new(settings).0, keytab, rules);
    Ok(Some(Arc::new(acceptor.map_err(|error| settings.unusable(SERVER_KEYTAB, error.to_string()))?)))
}

/// Returns the login from the client's keytab or ticket cache. Blocks on the resolver if its principal has `_HOST`.
pub fn initiator(settings: &Settings) -> Initiator {
    let principal = settings.word_if_set("goosefs.security.kerberos.client.principal");
    let keytab = settings.absolute_path_if_set(CLIENT_KEYTAB);
    Initiator::new(principal.map(|principal| expand(&principal, canonical_host_name)), keytab)
}

/// Returns a client's prover, after obtaining its tickets. Blocks on the KDC.
pub(super) fn prover(settings: &Settings) -> Result<BlockingProver, Error> {
    let (mut initiator, master) = (initiator(settings), MasterPrincipal::new(settings));
    let prover =
        BlockingProver::new(move |host, binding| initiator.prove(&master.on(host), binding).map(LoginProof::Kerberos));
    prover.prepare(masters(settings, "goosefs.master.rpc.port"))?;
    Ok(prover)
}

/// The principal of the masters, which may depend on the host.
pub struct MasterPrincipal(String);

impl MasterPrincipal {
    pub fn new(settings: &Settings) -> MasterPrincipal {
        let principal = settings.word("goosefs.security.kerberos.server.principal");
        MasterPrincipal(match settings.word_if_set("goosefs.security.kerberos.unified.instance.name") {
            // Unlike a host name, it keeps its case.
            Some(instance) => principal.replacen("/_HOST", &format!("/{instance}"), 1),
            None => principal,
        })
    }

    pub fn on(&self, host: &str) -> String {
        expand(&self.0, || host.trim_end_matches('.').to_owned())
    }
}
