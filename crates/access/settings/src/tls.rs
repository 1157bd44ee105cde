//! Builds the TLS configuration of a server or client, and keeps it in step with the site file.

use super::client::AUTH;
use super::{Error, Settings, kerberos};
use ipnet::IpNet;
use rpc::security::{CertificateFiles, ConfigError, Role, Security, SecurityConfig, TlsMode, TokenSource};
use std::net::IpAddr;
use std::sync::Arc;
use types::Secret;

pub const MODE: &str = "goosefs.security.tls.mode";
pub const CA_FILE: &str = "goosefs.security.tls.ca.file";
pub const CLUSTER_NAME: &str = "goosefs.security.tls.cluster.name";
pub const TOKEN: &str = "goosefs.security.token";
pub const TOKEN_FILE: &str = "goosefs.security.token.file";
pub const SUPERUSERS: &str = "goosefs.security.superusers";
const NETWORKS: &str = "goosefs.security.plaintext.networks";

/// Returns the setting that names the certificate of `role`.
pub fn certificate_key(role: Role) -> String {
    file_key(role, "certificate")
}

/// Returns the setting that names the private key of `role`.
pub fn private_key_key(role: Role) -> String {
    file_key(role, "key")
}

fn file_key(role: Role, file: &str) -> String {
    format!("goosefs.security.tls.{}.{file}.file", if is_client(role) { "client" } else { role.name() })
}

fn is_client(role: Role) -> bool {
    matches!(role, Role::User | Role::Mount)
}

/// Returns whether a running process applies changes of this setting.
pub fn is_reloaded(key: &str) -> bool {
    key.starts_with("goosefs.security.tls.") || [TOKEN, TOKEN_FILE, SUPERUSERS, NETWORKS].contains(&key)
}

/// Loads the credentials of `role`, and reloads them whenever the site file or their own files change.
///
/// A client that uses Kerberos also obtains its tickets, and so blocks on the KDC.
pub fn start(settings: &Settings, role: Role) -> Result<Security, Error> {
    let security = start_without_kerberos(settings, role)?;
    if kerberos::is_used(settings, &security.config()) {
        return Ok(security.with_prover(Arc::new(kerberos::prover(settings)?)));
    }
    Ok(security)
}

/// Like [`start`], for a client with its own source of Kerberos credentials.
pub fn start_without_kerberos(settings: &Settings, role: Role) -> Result<Security, Error> {
    let security = Security::load(config(settings, role)?)?;
    let settings = settings.clone();
    security.watch(move |mode| {
        let reloaded = settings.reload().map_err(ConfigError::new)?;
        let config = config(&reloaded, role).map_err(ConfigError::new)?;
        // A deleted or truncated site file must not turn TLS off, and a new CA alone must not lock clients out.
        if config.mode != mode && reloaded.word_if_set(MODE).is_none() {
            return Err(ConfigError::new(format!("set {MODE} explicitly to change the mode of a running process")));
        }
        Ok(config)
    });
    Ok(security)
}

/// Builds the configuration of `role`, without reading its files.
pub fn config(settings: &Settings, role: Role) -> Result<SecurityConfig, Error> {
    let path = |key: &str| settings.absolute_path_if_set(key);
    let mut config = SecurityConfig::default();
    if is_client(role) {
        let value = settings.word_if_set(TOKEN).map(|token| TokenSource::Value(Secret::new(token)));
        config.token = value.or_else(|| path(TOKEN_FILE).map(TokenSource::File));
    } else {
        config.role = Some(role);
        config.superusers = settings.list(SUPERUSERS);
        config.plaintext_networks = networks(settings)?;
    }
    config.certificate = path(&certificate_key(role)).filter(|_| config.token.is_none()).map(|certificate| {
        CertificateFiles { key: path(&private_key_key(role)).unwrap_or_else(|| certificate.clone()), certificate }
    });
    let has_kerberos = kerberos::is_enabled(settings);
    config.mode = mode(settings, role, has_kerberos || config.token.is_some() || config.certificate.is_some());
    if has_kerberos && (config.mode == TlsMode::Off || path(CA_FILE).is_none()) {
        return Err(settings.unusable(AUTH, format!("Kerberos needs TLS; set {CA_FILE}, and do not set {MODE} to off")));
    }
    if config.mode == TlsMode::Off {
        return Ok(config);
    }
    config.cluster = settings.word(CLUSTER_NAME);
    pki::check_cluster_name(&config.cluster).map_err(|error| settings.unusable(CLUSTER_NAME, error.to_string()))?;
    let missing = |key| Error::Missing { key, hint: "TLS needs it; `goosefs cert init` creates the files" };
    config.ca_file = path(CA_FILE).ok_or_else(|| missing(CA_FILE.to_owned()))?;
    if !is_client(role) && config.certificate.is_none() {
        return Err(missing(certificate_key(role)));
    }
    Ok(config)
}

fn mode(settings: &Settings, role: Role, has_credential: bool) -> TlsMode {
    let is_implied =
        has_credential || settings.word_if_set(CA_FILE).is_some() || settings.switch("goosefs.network.tls.enabled");
    match settings.word_if_set(MODE).and_then(|name| TlsMode::from_name(&name)) {
        // A client that shares the servers' site file moves to TLS once it has a credential.
        Some(TlsMode::Accept) if is_client(role) && has_credential => TlsMode::Connect,
        Some(TlsMode::Accept) if is_client(role) => TlsMode::Off,
        Some(mode) => mode,
        None if is_implied => TlsMode::Require,
        None => TlsMode::Off,
    }
}

fn networks(settings: &Settings) -> Result<Vec<IpNet>, Error> {
    let parse = |text: &String| {
        let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map_err(|_| settings.unusable(NETWORKS, format!("{text:?} is not a network such as 10.1.0.0/16")))
    };
    settings.list(NETWORKS).iter().map(parse).collect()
}
