//! Publishes a server's security status in its metrics, its health reports and its log.

use crate::security::{SecurityStatus, TlsMode};
use proto::admin::ServerSecurity;
use std::net::SocketAddr;
use types::{Sample, UnixMs};

impl SecurityStatus {
    /// Returns the metrics, without a prefix or a counter's suffix.
    pub fn samples(&self) -> Vec<Sample> {
        let seconds = |time: Option<UnixMs>| time.and_then(|time| u64::try_from(time.0 / 1000).ok()).unwrap_or(0);
        vec![
            Sample::gauge("tls_mode", "TLS mode: 0 off, 1 accept, 2 connect, 3 require", self.mode as u64),
            Sample::gauge(
                "tls_plaintext_connections",
                "Open RPC or S3 connections without TLS",
                self.plaintext_connections,
            ),
            Sample::gauge(
                "tls_certificate_expiry_timestamp_seconds",
                "Earliest expiry of this server's certificates, or 0 if it has none",
                seconds(self.certificate_expires),
            ),
            Sample::gauge(
                "tls_ca_expiry_timestamp_seconds",
                "Expiry of the CA that issued this server's certificate, or 0 without TLS",
                seconds(self.authority_expires),
            ),
            Sample::gauge(
                "tls_reload_failed",
                "1 while changed security settings or key files cannot be applied",
                self.reload_error.is_some().into(),
            ),
            Sample::counter(
                "authentication_failures",
                "Connections and web requests that failed to authenticate",
                self.refusals,
            ),
        ]
    }

    /// Describes a server that listens on `addresses`, for `fsadmin doctor`.
    pub fn to_wire(&self, addresses: &[SocketAddr]) -> ServerSecurity {
        ServerSecurity {
            mode: self.mode.to_string(),
            certificate_expires_unix_ms: self.certificate_expires.map(|time| time.0),
            ca_expires_unix_ms: self.authority_expires.map(|time| time.0),
            reload_error: self.reload_error.clone(),
            plaintext_connections: self.plaintext_connections,
            is_exposed: self.exposed(addresses).is_some(),
        }
    }

    /// Logs a warning if other hosts can use one of `addresses` without TLS and authentication.
    pub fn warn_if_exposed(&self, addresses: &[SocketAddr]) {
        if let Some(address) = self.exposed(addresses) {
            tracing::warn!(%address, "listening beyond loopback without required TLS and authentication; see docs/operate/security.md");
        }
    }

    fn exposed(&self, addresses: &[SocketAddr]) -> Option<SocketAddr> {
        let public = addresses.iter().find(|address| !address.ip().to_canonical().is_loopback());
        public.copied().filter(|_| self.mode != TlsMode::Require)
    }
}
