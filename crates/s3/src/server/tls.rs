//! Loads the certificate and key for HTTPS.

use crate::{Error, TlsFiles};
use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use s3s::StdError;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

pub(super) fn acceptor(files: &TlsFiles) -> Result<TlsAcceptor, Error> {
    let chain = read_chain(&files.certificate).map_err(|source| Error::Tls {
        what: "certificate",
        path: files.certificate.clone(),
        source,
    })?;
    let config = configure(chain, &files.key).map_err(|source| Error::Tls {
        what: "private key",
        path: files.key.clone(),
        source,
    })?;
    Ok(Arc::new(config).into())
}

fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, StdError> {
    let chain: Vec<_> = CertificateDer::pem_file_iter(path)?.collect::<Result<_, _>>()?;
    if chain.is_empty() { Err(pem::Error::NoItemsFound.into()) } else { Ok(chain) }
}

fn configure(chain: Vec<CertificateDer<'static>>, key: &Path) -> Result<ServerConfig, StdError> {
    Ok(ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::from_pem_file(key)?)?)
}
