//! Addresses and headers of the web port.

pub mod forward;

use axum::http::{HeaderMap, header};
use master_shared::Shared;

/// Returns the credential in the Authorization header, if it has this scheme.
pub fn authorization<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let (sent_scheme, credential) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    sent_scheme.eq_ignore_ascii_case(scheme).then_some(credential)
}

/// Returns the URL of a master's web port. From `connect` mode on, every master accepts HTTPS.
pub fn origin(shared: &Shared, host: &str, port: u16) -> String {
    origin_with_scheme(if shared.config.security.dials_tls() { "https" } else { "http" }, host, port)
}

pub fn origin_with_scheme(scheme: &str, host: &str, port: u16) -> String {
    let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
    if is_bare_ipv6 { format!("{scheme}://[{host}]:{port}") } else { format!("{scheme}://{host}:{port}") }
}
