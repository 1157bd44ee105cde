//! Verifies certificates: rustls checks the chain, and this module checks the role in place of a host name.

use super::{PROVIDER, expiry};
use crate::clock::SystemClock;
use crate::security::revocation::revoked;
use crate::security::{Credential, CredentialKind, format_time};
use pki::{Certificate, Role};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore, SignatureScheme,
};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use types::{Clock, UnixMs};

/// The CAs and the name of one cluster.
#[derive(Debug)]
pub(super) struct Trust {
    /// Sorted by expiry, latest first, so that a renewed CA takes precedence over its old certificate.
    anchors: Vec<Anchor>,
    /// Verifies the signatures of handshakes, and names all CAs to clients.
    clients: Arc<dyn ClientCertVerifier>,
    /// The serial numbers that the bundle lists as revoked.
    revoked: BTreeSet<String>,
    cluster: String,
}

/// One CA. Each is tried by itself, because rustls ignores a CA's expiry and does not say which CA it has used.
#[derive(Debug)]
struct Anchor {
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    expires: UnixMs,
}

impl Anchor {
    fn new(authority: &CertificateDer<'static>) -> Result<Anchor, String> {
        // rustls would let the holder of any certificate in the bundle issue others.
        if Certificate::from_der(authority).is_ok_and(|parsed| !parsed.is_authority && parsed.roles().count() > 0) {
            return Err("it holds the certificate of a server or user; list only CAs".to_owned());
        }
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone()).map_err(|error| explain(&error))?;
        let roots = Arc::new(roots);
        let expires = expiry(authority).ok_or("the expiry of a CA cannot be read")?;
        Ok(Anchor { clients: client_verifier(roots.clone())?, roots, expires })
    }
}

fn client_verifier(roots: Arc<RootCertStore>) -> Result<Arc<dyn ClientCertVerifier>, String> {
    WebPkiClientVerifier::builder_with_provider(roots, PROVIDER.clone()).build().map_err(|error| error.to_string())
}

impl Trust {
    pub(super) fn new(
        authorities: &[CertificateDer<'static>],
        revoked: BTreeSet<String>,
        cluster: &str,
    ) -> Result<Trust, String> {
        let mut anchors = authorities.iter().map(Anchor::new).collect::<Result<Vec<_>, _>>()?;
        anchors.sort_by_key(|anchor| Reverse(anchor.expires));
        let roots = anchors.iter().flat_map(|anchor| anchor.roots.roots.clone()).collect();
        let clients = client_verifier(Arc::new(RootCertStore { roots }))?;
        Ok(Trust { anchors, clients, revoked, cluster: cluster.to_owned() })
    }

    /// Verifies that a CA has issued `chain` for a client. Returns the expiry of that CA.
    pub(super) fn verify_client_chain(&self, chain: &[CertificateDer<'_>]) -> Result<UnixMs, String> {
        let (leaf, intermediates) = chain.split_first().ok_or("there is no certificate")?;
        self.find_issuer(|anchor| anchor.clients.verify_client_cert(leaf, intermediates, UnixTime::now()).map(drop))
    }

    /// Returns the expiry of the CA with which `verify` succeeds, unless that time has passed.
    fn find_issuer(&self, verify: impl Fn(&Anchor) -> Result<(), Error>) -> Result<UnixMs, String> {
        let mut failure = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        for anchor in &self.anchors {
            match verify(anchor) {
                Ok(()) if anchor.expires < SystemClock.unix() => {
                    let expired = format_time(anchor.expires);
                    return Err(format!("the certificate's CA expired at {expired}; renew or replace the CA"));
                }
                Ok(()) => return Ok(anchor.expires),
                Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {}
                Err(error) => failure = error,
            }
        }
        Err(explain(&failure))
    }

    pub(super) fn verify_client(&self, chain: &[CertificateDer<'_>]) -> Result<Credential, String> {
        let leaf = chain.first().ok_or("there is no certificate")?;
        let authority_expires = self.verify_client_chain(chain)?;
        let (Certificate { serial, name, not_after, .. }, role) = self.parse(leaf)?;
        if !matches!(role, Role::Master | Role::Worker) {
            if name.is_empty() {
                let why =
                    "the certificate's subject must have exactly one common name (CN) in UTF-8, which names its holder";
                return Err(why.to_owned());
            }
            pki::check_holder_name(&name).map_err(|error| format!("the certificate's common name {error}"))?;
        }
        Ok(Credential {
            kind: CredentialKind::Certificate,
            groups: Vec::new(),
            id: serial,
            role,
            name,
            expires: not_after.min(authority_expires),
        })
    }

    pub(super) fn verify_server(&self, chain: &[CertificateDer<'_>], expected: Role) -> Result<(), String> {
        let (leaf, intermediates) = chain.split_first().ok_or("there is no certificate")?;
        let (_, role) = self.parse(leaf)?;
        if role != expected {
            return Err(format!("the certificate has the wrong role: {role} instead of {expected}"));
        }
        let (now, algorithms) = (UnixTime::now(), PROVIDER.signature_verification_algorithms.all);
        let leaf = ParsedCertificate::try_from(leaf).map_err(|error| explain(&error))?;
        self.find_issuer(|anchor| {
            verify_server_cert_signed_by_trust_anchor(&leaf, &anchor.roots, intermediates, now, algorithms)
        })
        .map(drop)
    }

    fn parse(&self, leaf: &CertificateDer<'_>) -> Result<(Certificate, Role), String> {
        let certificate = Certificate::from_der(leaf).map_err(|error| error.to_string())?;
        let role = certificate.role_in(&self.cluster).map_err(|error| error.to_string())?;
        if self.revoked.contains(&certificate.serial) {
            return Err(revoked(&certificate.serial));
        }
        Ok((certificate, role))
    }
}

/// Describes a TLS error, with its remedy where one is known.
pub(in crate::security) fn explain(error: &Error) -> String {
    let time = |time: &UnixTime| format_time(UnixMs(time.as_secs().cast_signed().saturating_mul(1000)));
    let Error::InvalidCertificate(cause) = error else { return error.to_string() };
    match cause {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("the certificate expired at {}; issue a new one", time(not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("the certificate is not valid before {}; check the clocks", time(not_before))
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the certificate was not issued by a trusted CA: it belongs to another cluster, lacks an intermediate \
             certificate, or goosefs.security.tls.ca.file is outdated"
                .to_owned()
        }
        CertificateError::Other(other) if other.0.is::<Explained>() => other.to_string(),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the certificate's signature algorithm is not supported; the CA must sign with ECDSA P-256 or P-384 and \
             SHA-256 or SHA-384 (not SHA-512), with RSA and SHA-256, SHA-384 or SHA-512, or with Ed25519"
                .to_owned()
        }
        CertificateError::Other(other) => format!("the certificate is invalid: {}", explain_rule(&other.to_string())),
        other => format!("the certificate is invalid: {other}"),
    }
}

/// Describes a violated rule of `webpki`, whose error type rustls does not export.
fn explain_rule(name: &str) -> &str {
    match name {
        "NameConstraintViolation" => {
            "it violates its CA's name constraints, which must permit all its DNS names and addresses; dirName and URI \
             constraints are not supported"
        }
        "CaUsedAsEndEntity" => "it is a CA's certificate; issue one with basicConstraints=CA:FALSE",
        "EndEntityUsedAsCa" => "its issuer is not a CA; an intermediate needs basicConstraints=CA:TRUE",
        "PathLenConstraintViolated" => "its chain has more intermediates than a CA's pathlen allows",
        "UnsupportedCriticalExtension" => "it or an intermediate has a critical extension that is not supported",
        "UnsupportedCertVersion" => "it is not an X.509 version 3 certificate; issue it with extensions",
        other => other,
    }
}

#[derive(thiserror::Error, Debug)]
#[error("{0}")]
struct Explained(String);

/// Implements the methods that verify the handshake's signature, which both kinds of verifier leave to rustls.
macro_rules! verify_signatures {
    ($trust:tt) => {
        verify_signatures!($trust, verify_tls12_signature);
        verify_signatures!($trust, verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$trust.clients.supported_verify_schemes()
        }
    };
    ($trust:tt, $method:ident) => {
        fn $method(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.$trust.clients.$method(message, certificate, signature)
        }
    };
}

/// Accepts any server of the cluster that has this role.
#[derive(Debug)]
pub(super) struct RoleVerifier {
    pub trust: Arc<Trust>,
    pub role: Role,
}

impl ServerCertVerifier for RoleVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.trust.verify_server(&[std::slice::from_ref(leaf), intermediates].concat(), self.role) {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            Err(why) => Err(CertificateError::Other(OtherError(Arc::new(Explained(why)))).into()),
        }
    }

    verify_signatures!(trust);
}

/// Requests a client certificate, and leaves its chain to [`Trust::verify_client`] after the handshake.
#[derive(Debug)]
pub(super) struct DeferredClientVerifier(pub Arc<Trust>);

impl ClientCertVerifier for DeferredClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!(0);
}
