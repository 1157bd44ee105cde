//! Verifies certificates: rustls checks the chain, and this module checks the role in place of a host name.

use super::PROVIDER;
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
use std::sync::Arc;
use types::UnixMs;

/// The CAs and the name of one cluster.
#[derive(Debug)]
pub(super) struct Trust {
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    cluster: String,
}

impl Trust {
    pub(super) fn new(authorities: &[CertificateDer<'static>], cluster: &str) -> Result<Trust, String> {
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            // rustls would let the holder of any certificate in the bundle issue others.
            if Certificate::from_der(authority).is_ok_and(|parsed| !parsed.is_authority && parsed.roles().count() > 0) {
                return Err("it holds the certificate of a server or user; list only CAs".to_owned());
            }
            roots.add(authority.clone()).map_err(|error| explain(&error))?;
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), PROVIDER.clone()).build();
        Ok(Trust { roots, clients: clients.map_err(|error| error.to_string())?, cluster: cluster.to_owned() })
    }

    pub(super) fn verify_client(&self, chain: &[CertificateDer<'_>]) -> Result<Credential, String> {
        let (leaf, intermediates) = chain.split_first().ok_or("there is no certificate")?;
        self.clients.verify_client_cert(leaf, intermediates, UnixTime::now()).map_err(|error| explain(&error))?;
        let (Certificate { serial, name, not_after, .. }, role) = self.parse(leaf)?;
        if !matches!(role, Role::Master | Role::Worker) {
            pki::check_holder_name(&name).map_err(|error| format!("the certificate's common name {error}"))?;
        }
        Ok(Credential { kind: CredentialKind::Certificate, id: serial, role, name, expires: not_after })
    }

    pub(super) fn verify_server(&self, chain: &[CertificateDer<'_>], expected: Role) -> Result<(), String> {
        let (leaf, intermediates) = chain.split_first().ok_or("there is no certificate")?;
        let (_, role) = self.parse(leaf)?;
        if role != expected {
            return Err(format!("the certificate has the wrong role: {role} instead of {expected}"));
        }
        let (now, algorithms) = (UnixTime::now(), PROVIDER.signature_verification_algorithms.all);
        ParsedCertificate::try_from(leaf)
            .and_then(|leaf| {
                verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, now, algorithms)
            })
            .map_err(|error| explain(&error))
    }

    fn parse(&self, leaf: &CertificateDer<'_>) -> Result<(Certificate, Role), String> {
        let certificate = Certificate::from_der(leaf).map_err(|error| error.to_string())?;
        let role = certificate.role_in(&self.cluster).map_err(|error| error.to_string())?;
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
        other => format!("the certificate is invalid: {other}"),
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
