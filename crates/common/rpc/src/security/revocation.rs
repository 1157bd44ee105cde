//! Checks whether the server of a new connection presents a revoked certificate.
//!
//! A client receives the revoked serial numbers with each ticket. A master or worker checks its peers as it checks its
//! clients. The CA bundle can list serial numbers too, which [`super::tls`] refuses during the handshake.

use super::{Role, Security, Verifier};
use pki::Certificate;
use rustls::pki_types::CertificateDer;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use tonic::Code;

/// The sources from which a process knows of revocations.
#[derive(Default)]
pub(super) struct Revocations {
    serials: BTreeSet<String>,
    /// The verifiers of this server's ports. They are weak, because each owns a [`Security`].
    verifiers: Vec<Weak<dyn Verifier>>,
}

impl Security {
    /// Replaces the serial numbers that a master has reported as revoked.
    #[doc(hidden)]
    pub fn set_revoked_serials(&self, serials: Vec<String>) {
        self.shared.revocations.lock().serials = serials.into_iter().collect();
    }

    pub(super) fn check_peers_with(&self, verifier: &Arc<dyn Verifier>) {
        let mut revocations = self.shared.revocations.lock();
        revocations.verifiers.retain(|verifier| verifier.strong_count() > 0);
        revocations.verifiers.push(Arc::downgrade(verifier));
    }

    /// Fails if the verified `chain` of a server with this role is known to be revoked.
    pub(super) async fn check_server(&self, chain: &[CertificateDer<'static>], role: Role) -> Result<(), String> {
        let leaf = chain.first().ok_or("there is no certificate")?;
        let serial = Certificate::from_der(leaf).map_err(|error| error.to_string())?.serial;
        let is_listed = self.shared.revocations.lock().serials.contains(&serial);
        if is_listed || self.is_revoked_peer(chain, role).await { Err(revoked(&serial)) } else { Ok(()) }
    }

    async fn is_revoked_peer(&self, chain: &[CertificateDer<'static>], role: Role) -> bool {
        // A worker's verifier asks a master, so it cannot check the connection to one.
        let is_peer = self.shared.state.load().sources.config.role == Some(role);
        let verifier = self.shared.revocations.lock().verifiers.iter().find_map(Weak::upgrade);
        let Some(verifier) = verifier.filter(|_| is_peer) else { return false };
        let Some(credential) = self.tls().and_then(|tls| tls.verify_client(chain).ok()) else { return false };
        verifier.check(&credential).await.is_err_and(|why| why.code() == Code::Unauthenticated)
    }
}

pub(super) fn revoked(serial: &str) -> String {
    format!("the certificate {serial} was revoked; issue a new one")
}

/// Returns the serial numbers in the lines `Revoked: SERIAL` of a CA bundle, which PEM parsers skip.
pub(super) fn listed_serials(bundle: &[u8]) -> Result<BTreeSet<String>, String> {
    let parse = |text: &str| {
        let digits = text.trim().replace(':', "").to_ascii_lowercase();
        if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err("`Revoked:` must be followed by one serial number in hexadecimal".to_owned());
        }
        Ok(digits.trim_start_matches('0').to_owned())
    };
    let text = String::from_utf8_lossy(bundle);
    text.lines().filter_map(|line| line.trim_start().strip_prefix("Revoked:")).map(parse).collect()
}
