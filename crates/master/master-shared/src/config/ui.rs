//! The parts of the web UI that the embedding program supplies.

use futures::future::BoxFuture;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The web UI's settings, which the program that embeds the master supplies.
#[derive(Clone, Debug)]
pub struct UiConfig {
    pub session_lifetime: Duration,
    pub settings: Vec<ShownSetting>,
    /// The health checks. If `None`, the overview shows no checks.
    pub doctor: Option<Doctor>,
}

/// A row of the settings page.
#[derive(Clone, Debug)]
pub struct ShownSetting {
    pub key: String,
    /// Must contain no secret.
    pub value: String,
    /// None for a default.
    pub source: Option<String>,
    pub description: String,
}

/// The result of one category of `fsadmin doctor`.
#[derive(Clone, Debug)]
pub struct DoctorFinding {
    pub category: &'static str,
    /// A description of the verified condition, which is shown if `text` is empty.
    pub verified: &'static str,
    /// False if `text` is only a warning.
    pub is_problem: bool,
    /// A description of the problem and its remedy. It may name files.
    pub text: String,
}

pub type Findings = Result<Vec<DoctorFinding>, String>;

/// The checks, which the embedding program supplies. They receive the address that the master's RPC port is bound to.
#[derive(Clone)]
pub struct Doctor(pub Arc<dyn Fn(SocketAddr) -> BoxFuture<'static, Findings> + Send + Sync>);

impl Doctor {
    pub fn new(check: impl Fn(SocketAddr) -> BoxFuture<'static, Findings> + Send + Sync + 'static) -> Doctor {
        Doctor(Arc::new(check))
    }
}

impl fmt::Debug for Doctor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Doctor")
    }
}
