//! An HTTPS certificate from outside the cluster, for example from a public CA.

use super::ALPN_PROTOCOLS;
use crate::security::config::read;
use crate::security::tls::certified_key;
use crate::security::{CertificateFiles, ConfigError, Security, SecurityStatus};
use crate::stream::{Buffered, Stream};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::sign::SingleCertAndKey;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use types::{Secret, UnixMs};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A certificate that follows its files.
pub struct HttpsCertificate {
    files: CertificateFiles,
    loaded: Mutex<Loaded>,
    reload_error: Mutex<Option<ConfigError>>,
}

struct Loaded {
    /// The contents of the certificate file and of the key file.
    contents: (Secret, Secret),
    /// Allows TLS 1.2, and requests no client certificate.
    config: Arc<ServerConfig>,
    expires: Option<UnixMs>,
}

impl HttpsCertificate {
    /// Reads the files. Blocks.
    pub fn load(files: CertificateFiles) -> Result<HttpsCertificate, ConfigError> {
        let loaded = Mutex::new(Loaded::new(&files, read_both(&files)?)?);
        Ok(HttpsCertificate { files, loaded, reload_error: Mutex::default() })
    }

    /// Applies changes of the files, and keeps the previous certificate while they are invalid. Never returns.
    pub async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let this = self.clone();
            let error = tokio::task::spawn_blocking(move || this.reload().err()).await.unwrap_or_default();
            let previous = std::mem::replace(&mut *self.reload_error.lock(), error.clone());
            if let Some(why) = error.filter(|why| Some(why) != previous.as_ref()) {
                tracing::warn!(%why, "keeping the previous HTTPS certificate");
            }
        }
    }

    /// Adds this certificate's expiry and reload error to a server's status.
    pub fn add_to(&self, status: &mut SecurityStatus) {
        status.certificate_expires = status.certificate_expires.into_iter().chain(self.loaded.lock().expires).min();
        if let Some(why) = &*self.reload_error.lock() {
            status.reload_error = Some(why.to_string());
        }
    }

    pub(super) fn expiry_problem(&self, now: UnixMs) -> Option<String> {
        let expired = self.loaded.lock().expires.filter(|expires| *expires < now)?;
        Some(format!("the HTTPS certificate expired at {}; issue a new one", crate::security::format_time(expired)))
    }

    pub(super) async fn handshake(&self, socket: TcpStream, security: &Security) -> Option<Stream> {
        let mut config = self.loaded.lock().config.clone();
        if security.is_required() {
            let resolver = config.cert_resolver.clone();
            config = security.tls()?.server(ALPN_PROTOCOLS)?;
            Arc::make_mut(&mut config).cert_resolver = resolver;
        }
        let accepted = TlsAcceptor::from(config).accept(Buffered::new(socket, &[])).await;
        let tls = accepted.inspect_err(|error| tracing::debug!(%error, "a TLS handshake failed")).ok()?;
        Some(Stream::Tls(Box::new(tls.into())))
    }

    fn reload(&self) -> Result<(), ConfigError> {
        let contents = read_both(&self.files)?;
        if contents != self.loaded.lock().contents {
            *self.loaded.lock() = Loaded::new(&self.files, contents)?;
            tracing::info!("HTTPS certificate reloaded");
        }
        Ok(())
    }
}

impl Loaded {
    fn new(files: &CertificateFiles, contents: (Secret, Secret)) -> Result<Loaded, ConfigError> {
        let key = certified_key(files, &contents.0, &contents.1)?;
        let expires =
            key.cert.first().and_then(|leaf| pki::Certificate::from_der(leaf).ok()).map(|leaf| leaf.not_after);
        let provider = Arc::new(pki::crypto::provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        Ok(Loaded { contents, config: Arc::new(config), expires })
    }
}

fn read_both(files: &CertificateFiles) -> Result<(Secret, Secret), ConfigError> {
    Ok((read("certificate", &files.certificate)?, read("private key", &files.key)?))
}
