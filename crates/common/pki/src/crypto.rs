//! The cryptography of every TLS connection.

use rustls::crypto::CryptoProvider;

/// Returns the provider, with its default algorithms.
#[expect(deprecated, reason = "ring has no post-quantum key exchange")]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Makes [`provider`] the default of this process, unless it already has one. HTTP clients use the default.
pub fn install_provider() {
    let _ = provider().install_default();
}
