//! Builds the configuration of the S3 gateway.

use super::memory::budget;
use super::{Error, Settings, network, roles};
use rpc::security::Role;
use s3::{BucketCreation, GatewayConfig, TlsFiles};

pub const BUCKET_CREATION: &str = "goosefs.proxy.s3.bucket.creation";
const CERTIFICATE: &str = "goosefs.proxy.tls.certificate.file";
const KEY: &str = "goosefs.proxy.tls.key.file";
const DOMAINS: &str = "goosefs.proxy.s3.domains";
const MEMORY: &str = "goosefs.proxy.s3.memory.size";
/// The minimum memory budget, which must hold the largest single reservation.
const MEMORY_BYTES_MIN: u64 = 32 << 20;

pub fn config(settings: &Settings) -> Result<GatewayConfig, Error> {
    settings.check_for_server()?;
    if settings.bytes(MEMORY) < MEMORY_BYTES_MIN {
        return Err(settings.unusable(MEMORY, "it must be at least 32MB"));
    }
    let master = network::master_hostname(settings);
    let mut cluster = super::client::options(settings)?;
    // A shared site file must neither override the namespaces' write policies nor supply store credentials.
    cluster.client.write_type = None;
    cluster.client.stores.clear();
    Ok(GatewayConfig {
        listen: network::listen(settings, &master, "goosefs.proxy.web.bind.host", "goosefs.proxy.web.port")?,
        cluster,
        hostname: network::worker_hostname(settings).unwrap_or(master),
        shown_settings: super::ui::explicit_settings(settings),
        security: super::tls::start(settings, Role::Gateway)?,
        key_file: settings.path("goosefs.security.secret.key.file"),
        tls: tls(settings)?,
        domains: domains(settings)?,
        region: settings.word("goosefs.proxy.s3.region"),
        bucket_creation: match settings.word(BUCKET_CREATION).as_str() {
            "allow" => BucketCreation::Allow,
            "refuse" => BucketCreation::Refuse,
            _ => BucketCreation::Warn,
        },
        skips_unreadable: settings.switch("goosefs.proxy.s3.list.skip.unreadable"),
        anonymous_user: settings.word_if_set("goosefs.proxy.s3.anonymous.user"),
        cors_origins: origins(settings, "goosefs.proxy.s3.cors.origins")?,
        anonymous_origins: origins(settings, "goosefs.proxy.s3.anonymous.origins")?,
        umask: roles::umask(settings)?,
        memory_bytes: budget(settings, MEMORY),
        connections_max: settings
            .count("goosefs.proxy.s3.connections.max")
            .try_into()
            .expect("the settings table bounds this value"),
        idle_timeout: settings.duration("goosefs.proxy.s3.idle.timeout")?,
    })
}

fn tls(settings: &Settings) -> Result<Option<TlsFiles>, Error> {
    match (settings.word_if_set(CERTIFICATE), settings.word_if_set(KEY)) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Ok(Some(TlsFiles { certificate: settings.path(CERTIFICATE), key: settings.path(KEY) })),
        (Some(_), None) => Err(settings.unusable(CERTIFICATE, format!("HTTPS also needs {KEY}"))),
        (None, Some(_)) => Err(settings.unusable(KEY, format!("HTTPS also needs {CERTIFICATE}"))),
    }
}

fn origins(settings: &Settings, key: &str) -> Result<Vec<String>, Error> {
    let origins = settings.list(key);
    if origins == ["none"] {
        return Ok(Vec::new());
    }
    // Browsers leave out the default port, so an origin that has it would never match.
    let is_origin = |origin: &str| {
        origin.split_once("://").is_some_and(|(scheme, host)| {
            let has_default_port =
                matches!((scheme, host.rsplit(':').next()), ("http", Some("80")) | ("https", Some("443")));
            !scheme.is_empty() && !host.is_empty() && !host.contains(['/', '*', ' ']) && !has_default_port
        })
    };
    if !origins.iter().all(|origin| origin == "*" || is_origin(origin)) {
        let remedy =
            "use *, none, or origins such as https://app.example.com, without a path, wildcard or default port";
        return Err(settings.unusable(key, remedy));
    }
    Ok(origins)
}

fn domains(settings: &Settings) -> Result<Vec<String>, Error> {
    let domains = settings.list(DOMAINS);
    if domains.iter().any(|domain| domain.starts_with('.') || domain.contains([':', '/', '*', ' '])) {
        return Err(settings.unusable(DOMAINS, "list host names such as s3.example.com, without a scheme or port"));
    }
    Ok(domains.iter().map(|domain| domain.to_ascii_lowercase()).collect())
}
