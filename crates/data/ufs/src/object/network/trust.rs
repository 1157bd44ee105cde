//! Trusts the certificates of a CA bundle besides the host's.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_platform_verifier::Verifier;
use std::sync::Arc;

/// A distribution's bundle of all public CAs has up to 1 MiB.
const BUNDLE_BYTES_MAX: u64 = 16 << 20;

pub type Bundle = Vec<CertificateDer<'static>>;

/// Reads the certificates in a PEM file.
pub fn read_bundle(path: &str) -> Result<Bundle, String> {
    let pem = durable::read_small(path.as_ref(), BUNDLE_BYTES_MAX);
    let pem = pem.map_err(|error| format!("cannot read the CA bundle {path}: {error}"))?;
    let bundle = CertificateDer::pem_slice_iter(&pem).collect::<Result<Bundle, _>>().ok();
    bundle.filter(|it| !it.is_empty()).ok_or_else(|| format!("the CA bundle {path} has no valid PEM certificates"))
}

pub fn client_config(bundle: &Bundle) -> Result<ClientConfig, Error> {
    let provider = Arc::new(pki::crypto::provider());
    let chains = Verifier::new_with_extra_roots(bundle.iter().cloned(), provider.clone())?;
    let verifier = Arc::new(BundleVerifier { chains, bundle: bundle.clone() });
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

/// Also accepts a server whose own certificate is a CA of the bundle, as OpenSSL does. `openssl req -x509` marks every
/// self-signed certificate as a CA.
#[derive(Debug)]
struct BundleVerifier {
    chains: Verifier,
    bundle: Bundle,
}

impl ServerCertVerifier for BundleVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.chains.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            // This error is reported only for a certificate that is within its period of validity.
            Err(error) if is_ca_as_server(&error) && self.bundle.iter().any(|trusted| trusted == certificate) => {
                rustls::client::verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            outcome => outcome,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

pub fn is_ca_as_server(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(cause)) = error else { return false };
    matches!(cause.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}
