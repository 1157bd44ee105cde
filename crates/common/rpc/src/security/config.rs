//! The security settings, and the contents of the files that they name.

use ipnet::IpNet;
use pki::Role;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use types::Secret;

const FILE_BYTES_MAX: u64 = 1 << 20;
/// Leaves space for an OIDC token with hundreds of groups.
const TOKEN_BYTES_MAX: usize = 32 << 10;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The steps by which a cluster turns TLS on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum TlsMode {
    #[default]
    Off,
    /// A server accepts TLS as well as plaintext.
    Accept,
    /// The process also opens its own connections with TLS.
    Connect,
    /// A server also refuses plaintext.
    Require,
}

impl TlsMode {
    pub const ALL: [TlsMode; 4] = [TlsMode::Off, TlsMode::Accept, TlsMode::Connect, TlsMode::Require];

    pub fn name(self) -> &'static str {
        match self {
            TlsMode::Off => "off",
            TlsMode::Accept => "accept",
            TlsMode::Connect => "connect",
            TlsMode::Require => "require",
        }
    }

    pub fn from_name(name: &str) -> Option<TlsMode> {
        TlsMode::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for TlsMode {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

/// A certificate chain and its private key, in PEM format. Both may be in one file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// The source of a client's token.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum TokenSource {
    File(PathBuf),
    Value(Secret),
}

/// The settings of a [`super::Security`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SecurityConfig {
    pub mode: TlsMode,
    /// The cluster's name in certificates.
    pub cluster: String,
    /// A PEM bundle of the trusted CAs.
    pub ca_file: PathBuf,
    pub certificate: Option<CertificateFiles>,
    /// A client's token, which takes precedence over its certificate.
    pub token: Option<TokenSource>,
    /// For a server: the role that its certificate must have.
    pub role: Option<Role>,
    /// For a server: the users who have all permissions.
    pub superusers: Vec<String>,
    /// For a server: the networks whose clients may use plaintext although TLS is required.
    pub plaintext_networks: Vec<IpNet>,
}

impl SecurityConfig {
    /// Returns settings that require TLS and trust the CAs in `ca_file`. Add a certificate or a token.
    pub fn trusting(ca_file: impl Into<PathBuf>) -> SecurityConfig {
        SecurityConfig { mode: TlsMode::Require, ca_file: ca_file.into(), ..SecurityConfig::default() }
    }
}

impl Default for SecurityConfig {
    fn default() -> SecurityConfig {
        SecurityConfig {
            mode: TlsMode::Off,
            cluster: pki::DEFAULT_CLUSTER.to_owned(),
            ca_file: PathBuf::new(),
            certificate: None,
            token: None,
            role: None,
            superusers: Vec::new(),
            plaintext_networks: Vec::new(),
        }
    }
}

/// The reason why security settings or their files cannot be used.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
#[error("{0}")]
pub struct ConfigError(String);

impl ConfigError {
    pub fn new(reason: impl fmt::Display) -> ConfigError {
        ConfigError(reason.to_string())
    }

    pub(super) fn in_file(what: &str, path: &Path, why: impl fmt::Display) -> ConfigError {
        ConfigError(format!("cannot use the {what} {}: {why}", path.display()))
    }
}

/// The settings with the contents of their files. Comparing contents detects every way of replacing a file.
#[derive(PartialEq, Eq, Default)]
pub(super) struct Sources {
    pub config: SecurityConfig,
    pub authorities: Secret,
    pub certificate: Secret,
    pub key: Secret,
    pub token: Option<Secret>,
}

impl Sources {
    pub(super) fn read(config: SecurityConfig) -> Result<Sources, ConfigError> {
        if config.mode == TlsMode::Off {
            return Ok(Sources { config, ..Sources::default() });
        }
        let authorities = read("CA bundle", &config.ca_file)?;
        let (certificate, key) = match &config.certificate {
            Some(files) => (read("certificate", &files.certificate)?, read("private key", &files.key)?),
            None => Default::default(),
        };
        let not_a_token = "it must hold only the word that `goosefs token create` printed, or an OIDC token";
        let token = config.token.as_ref().map(|source| match source {
            TokenSource::File(path) => trim_token(&read("token file", path)?)
                .ok_or_else(|| ConfigError::in_file("token file", path, not_a_token)),
            TokenSource::Value(token) => {
                trim_token(token).ok_or_else(|| ConfigError(format!("cannot use the token: {not_a_token}")))
            }
        });
        Ok(Sources { authorities, certificate, key, token: token.transpose()?, config })
    }
}

/// Returns `None` unless `text` is one word, so that a wrong file, such as a private key, is never sent.
fn trim_token(text: &Secret) -> Option<Secret> {
    let token = text.expose().trim_ascii();
    ((1..=TOKEN_BYTES_MAX).contains(&token.len()) && token.iter().all(u8::is_ascii_graphic)).then(|| Secret::new(token))
}

pub(super) fn read(what: &str, path: &Path) -> Result<Secret, ConfigError> {
    let read = || {
        // Opening a FIFO would block.
        let metadata = path.metadata()?;
        if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
            return Err(io::Error::other("it must be a regular file of at most 1 MiB"));
        }
        let mut bytes = durable::read_small(path, FILE_BYTES_MAX)?;
        if bytes.starts_with(BYTE_ORDER_MARK) {
            bytes.drain(..BYTE_ORDER_MARK.len());
        }
        Ok(Secret::new(bytes))
    };
    read().map_err(|error| ConfigError::in_file(what, path, error))
}
