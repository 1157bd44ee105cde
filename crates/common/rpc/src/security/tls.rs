//! Builds the rustls configurations. This is the only place that selects a crypto provider or a protocol version.

mod verify;

use super::config::Sources;
use super::revocation::listed_serials;
use super::{CertificateFiles, ConfigError, Credential};
use crate::clock::SystemClock;
use pki::{Certificate, Role};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::cipher_suite;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, InconsistentKeys, ServerConfig};
use std::sync::{Arc, LazyLock};
use types::{Clock, Secret, UnixMs};
use verify::{DeferredClientVerifier, RoleVerifier, Trust};

pub(super) use verify::explain;

/// The ciphertext that a connection buffers. It bounds the size of one write to the socket.
pub(super) const SEND_BUFFER_BYTES: usize = 272 << 10;

/// AES-128 comes first, because it is the fastest on server processors.
pub(super) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let cipher_suites = vec![
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_AES_256_GCM_SHA384,
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ];
    Arc::new(CryptoProvider { cipher_suites, ..pki::crypto::provider() })
});

/// The trusted CAs and this process's own certificate.
pub(super) struct Tls {
    trust: Arc<Trust>,
    own: Option<Arc<SingleCertAndKey>>,
    own_chain: Vec<CertificateDer<'static>>,
    pub certificate_expires: Option<UnixMs>,
    pub authority_expires: Option<UnixMs>,
}

impl Tls {
    pub(super) fn new(sources: &Sources) -> Result<Tls, ConfigError> {
        let config = &sources.config;
        pki::check_cluster_name(&config.cluster).map_err(ConfigError::new)?;
        let bad_bundle = |why: String| ConfigError::in_file("CA bundle", &config.ca_file, why);
        let authorities = parse_certificates(&sources.authorities).map_err(bad_bundle)?;
        let revoked = listed_serials(sources.authorities.expose()).map_err(bad_bundle)?;
        let trust = Arc::new(Trust::new(&authorities, revoked, &config.cluster).map_err(bad_bundle)?);
        let Some(files) = &config.certificate else {
            if let Some(role) = config.role {
                return Err(ConfigError::new(format!("a {role} needs a certificate for TLS")));
            }
            let authority_expires = authorities.iter().filter_map(expiry).max();
            return Ok(Tls { trust, own: None, own_chain: Vec::new(), certificate_expires: None, authority_expires });
        };
        let own = certified_key(files, &sources.certificate, &sources.key)?;
        // A server refuses a certificate that its peers would refuse. A client leaves that to the server, which audits it.
        if let Some(role) = config.role {
            let verified = trust.verify_client(&own.cert).and_then(|_| trust.verify_server(&own.cert, role));
            verified.map_err(|why| ConfigError::in_file("certificate", &files.certificate, why))?;
        }
        Ok(Tls {
            certificate_expires: own.cert.iter().filter_map(expiry).min(),
            authority_expires: trust.verify_client_chain(&own.cert).ok(),
            own_chain: own.cert.clone(),
            own: Some(Arc::new(own.into())),
            trust,
        })
    }

    /// Fails if an expiry has made this process's own certificate invalid. An unused part of its chain may expire.
    pub(super) fn check_own_expiry(&self) -> Result<(), String> {
        let now = SystemClock.unix();
        if self.certificate_expires.into_iter().chain(self.authority_expires).any(|expires| expires < now) {
            self.trust.verify_client_chain(&self.own_chain)?;
        }
        Ok(())
    }

    /// Returns the configuration for a connection to a server with this role.
    pub(super) fn client(&self, server: Role, presents_certificate: bool) -> Arc<ClientConfig> {
        let builder = ClientConfig::builder_with_provider(PROVIDER.clone())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(RoleVerifier { trust: self.trust.clone(), role: server }));
        let mut config = match self.own.clone().filter(|_| presents_certificate) {
            Some(own) => builder.with_client_cert_resolver(own),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Arc::new(config)
    }

    /// Returns the configuration of a listener, or `None` without a certificate.
    ///
    /// The handshake proves only that a client holds the key of its certificate. The server must then call
    /// [`Tls::verify_client`], whose error it can explain to the client, unlike a TLS alert.
    pub(super) fn server(&self, protocols: &[&str]) -> Option<Arc<ServerConfig>> {
        let mut config = ServerConfig::builder_with_provider(PROVIDER.clone())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider supports TLS 1.3")
            .with_client_cert_verifier(Arc::new(DeferredClientVerifier(self.trust.clone())))
            .with_cert_resolver(self.own.clone()?);
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        config.send_tls13_tickets = 0;
        Some(Arc::new(config))
    }

    /// Verifies a client's certificate chain, except for revocation.
    pub(super) fn verify_client(&self, chain: &[CertificateDer<'_>]) -> Result<Credential, String> {
        self.trust.verify_client(chain)
    }
}

/// Pairs the contents of a certificate file and of its key file.
pub(super) fn certified_key(
    files: &CertificateFiles,
    certificate: &Secret,
    key: &Secret,
) -> Result<CertifiedKey, ConfigError> {
    let bad_certificate = |why| ConfigError::in_file("certificate", &files.certificate, why);
    let bad_key = |why: &str| ConfigError::in_file("private key", &files.key, why);
    let chain = parse_certificates(certificate).map_err(bad_certificate)?;
    let key = PrivateKeyDer::from_pem_slice(key.expose())
        .map_err(|_| bad_key("it holds no unencrypted private key in PEM format"))?;
    CertifiedKey::from_der(chain, key, &PROVIDER).map_err(|error| match error {
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            bad_key(&format!("it does not belong to the certificate {}", files.certificate.display()))
        }
        rustls::Error::InvalidCertificate(_) => bad_certificate(explain(&error)),
        _ => bad_key("use RSA with at least 2048 bits, ECDSA P-256 or P-384, or Ed25519"),
    })
}

fn parse_certificates(pem: &Secret) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_slice_iter(pem.expose()).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if certificates.is_empty() => Err("it holds no certificate in PEM format".to_owned()),
        Ok(certificates) => Ok(certificates),
        // The parser's own error may quote a line of the private key.
        Err(_) => Err("a PEM section is damaged or incomplete".to_owned()),
    }
}

fn expiry(certificate: &CertificateDer<'_>) -> Option<UnixMs> {
    Certificate::from_der(certificate).ok().map(|certificate| certificate.not_after)
}
