//! TLS and authentication of connections (`design/security.md`).
//!
//! A [`Security`] holds one role's settings and keys, and reloads them. Clients open connections through a [`Dialer`],
//! and servers admit them through a [`Gate`]. The gate fixes a connection's identity before gRPC or the native protocol
//! starts, so no method can be reached without it.

mod config;
mod credential;
mod dialer;
mod gate;
mod handshakes;
mod login;
mod reload;
mod revocation;
mod superusers;
mod supervision;
mod tls;
pub mod web;

pub use config::{CertificateFiles, ConfigError, SecurityConfig, TlsMode, TokenSource};
pub use credential::{Authenticated, Credential, CredentialKind, authenticated};
pub use dialer::{Dialer, Prover};
pub use gate::{Admits, ClientRules, Gate, Refusal, Verified, Verifier};
pub use handshakes::{Handshake, Handshakes};
pub(crate) use login::LOGIN_PREFACE;
pub use login::{ChannelBinding, LoginProof};
pub use pki::Role;
pub use superusers::{CLUSTER_USER, Superusers};

use arc_swap::ArcSwap;
use config::Sources;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tls::Tls;
use tokio::sync::watch;
use tonic::Status;
use types::{ErrorKind, UnixMs};

/// The longest time for which a ticket is valid.
pub const TICKET_LIFETIME: Duration = Duration::from_secs(600);
/// The context with which a ticket is sealed.
pub const TICKET_CONTEXT: &[u8] = b"worker ticket 1";

/// The TLS settings and credentials of a client or server. Cheap to clone. The default has TLS off.
#[derive(Clone, Default)]
pub struct Security {
    shared: Arc<Shared>,
    prover: Option<Arc<dyn Prover>>,
}

#[derive(Default)]
struct Shared {
    state: ArcSwap<State>,
    changed: watch::Sender<()>,
    reload_error: Mutex<Option<String>>,
    plaintext_connections: AtomicU64,
    refusals: AtomicU64,
    revocations: Mutex<revocation::Revocations>,
}

/// One version of the settings, with the keys that they name.
#[derive(Default)]
struct State {
    /// Increases with every change.
    version: u64,
    sources: Sources,
    /// `None` if the mode is `off`.
    tls: Option<Arc<Tls>>,
}

/// A snapshot of a [`Security`], for metrics and health checks.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SecurityStatus {
    pub mode: TlsMode,
    /// The earliest expiry in this process's own certificate chain.
    pub certificate_expires: Option<UnixMs>,
    /// The expiry of the CA that issued this process's certificate, or else the latest one in the bundle.
    pub authority_expires: Option<UnixMs>,
    /// The reason why changed settings or files are not in effect.
    pub reload_error: Option<String>,
    /// The open plaintext TCP connections to this server's RPC ports.
    pub plaintext_connections: u64,
    /// The connections refused since the start.
    pub refusals: u64,
}

impl Security {
    /// Reads the files that `config` names, and reads them again whenever they change. Blocks.
    pub fn new(config: SecurityConfig) -> Result<Security, ConfigError> {
        let is_off = config.mode == TlsMode::Off;
        let security = Security::load(config.clone())?;
        if !is_off {
            security.watch(move |_| Ok(config.clone()));
        }
        Ok(security)
    }

    /// Reads the files that `config` names once. Blocks.
    pub fn load(config: SecurityConfig) -> Result<Security, ConfigError> {
        let security = Security::default();
        security.update(config)?;
        Ok(security)
    }

    /// Replaces the settings and reads their files. After an error, the previous ones stay in effect. Blocks.
    pub fn update(&self, config: SecurityConfig) -> Result<(), ConfigError> {
        self.shared.apply(Sources::read(config)?)
    }

    /// Calls `load` with the current mode every second on a background thread, and applies
    /// changes of its result or of the files.
    pub fn watch(&self, load: impl FnMut(TlsMode) -> Result<SecurityConfig, ConfigError> + Send + 'static) {
        reload::register(Arc::downgrade(&self.shared), Box::new(load));
    }

    /// Returns a handle that logs in to masters with `prover`, instead of the configured certificate or token.
    pub fn with_prover(&self, prover: Arc<dyn Prover>) -> Security {
        Security { shared: self.shared.clone(), prover: Some(prover) }
    }

    /// Returns the settings that are in effect.
    pub fn config(&self) -> SecurityConfig {
        self.shared.state.load().sources.config.clone()
    }

    pub fn mode(&self) -> TlsMode {
        self.shared.state.load().sources.config.mode
    }

    /// Returns whether this process opens its connections with TLS.
    pub fn dials_tls(&self) -> bool {
        self.mode() >= TlsMode::Connect
    }

    /// Returns whether this server requires TLS and authentication.
    pub fn is_required(&self) -> bool {
        self.mode() == TlsMode::Require
    }

    /// Returns a number that changes when pooled connections should be replaced, because the mode or a credential has
    /// changed.
    pub fn generation(&self) -> u64 {
        let state = self.shared.state.load();
        if state.sources.config.mode >= TlsMode::Connect { state.version } else { 0 }
    }

    pub fn status(&self) -> SecurityStatus {
        let tls = self.tls();
        SecurityStatus {
            mode: self.mode(),
            certificate_expires: tls.as_ref().and_then(|tls| tls.certificate_expires),
            authority_expires: tls.as_ref().and_then(|tls| tls.authority_expires),
            reload_error: self.shared.reload_error.lock().clone(),
            plaintext_connections: self.shared.plaintext_connections.load(Ordering::Relaxed),
            refusals: self.shared.refusals.load(Ordering::Relaxed),
        }
    }

    fn tls(&self) -> Option<Arc<Tls>> {
        self.shared.state.load().tls.clone()
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Security").field("mode", &self.mode()).finish_non_exhaustive()
    }
}

impl Shared {
    /// Describes the expiry of this server's certificate or CA, once that makes clients refuse it.
    fn expiry_problem(&self) -> Option<String> {
        let state = self.state.load();
        let role = state.sources.config.role?;
        let why = state.tls.as_ref()?.check_own_expiry().err()?;
        Some(format!("clients cannot trust this {role}: {why}"))
    }

    fn apply(&self, sources: Sources) -> Result<(), ConfigError> {
        let tls = (sources.config.mode != TlsMode::Off).then(|| Tls::new(&sources).map(Arc::new)).transpose()?;
        // The channel's lock orders concurrent updates.
        self.changed.send_modify(|()| {
            self.state.store(Arc::new(State { version: self.state.load().version + 1, sources, tls }));
        });
        Ok(())
    }
}

fn unauthenticated(why: impl Into<String>) -> Status {
    crate::status(ErrorKind::Unauthenticated, why)
}

/// Formats a time for an error message.
pub fn format_time(time: UnixMs) -> String {
    format!("{:.0}", jiff::Timestamp::from_millisecond(time.0).unwrap_or(jiff::Timestamp::MAX))
}
