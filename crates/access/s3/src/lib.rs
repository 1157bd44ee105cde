//! The S3 gateway: serves the file tree over the S3 protocol.
//!
//! `server` accepts connections and bounds their time and memory. The `s3s` crate parses requests and verifies their
//! signatures, `access` admits them, and `op` runs each as its user through [`client::files`]. The gateway stores
//! nothing and has no credentials for under stores, so any gateway can serve any request.

mod access;
mod attributes;
mod buckets;
mod call;
mod checksum;
mod compat;
mod conditions;
mod content;
mod copy_rights;
mod copy_source;
mod credentials;
mod error;
mod exchange;
mod form;
mod full_checksum;
mod heartbeat;
mod keys;
mod layout;
mod metrics;
mod object;
mod op;
mod part;
mod server;
mod socket;
mod storage;
mod tags;
mod unsupported;
mod upload;

pub use error::Error;
pub use rpc::security::CertificateFiles as TlsFiles;
pub use server::Gateway;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

/// The extended attribute with the bucket's name, on a directory that was made under [`BucketCreation::Warn`].
pub const CREATED_BUCKET_XATTR: &str = "s3.created-bucket";

/// The handling of CreateBucket. It makes a directory in the root store, although the client may mean a bucket of an
/// object store that is not mounted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BucketCreation {
    Allow,
    /// Logs a warning, and marks the directory for `fsadmin doctor`.
    Warn,
    Refuse,
}

/// The configuration of a [`Gateway`]. Defaults are listed in `docs/reference/settings.md`.
#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// The address for S3 requests, health checks and metrics.
    pub listen: SocketAddr,
    /// The connection to the cluster. Without TLS, its user must be allowed to act as the owners of access keys.
    pub cluster: client::ClientOptions,
    /// The host that reports show if `listen` is a wildcard address.
    pub hostname: String,
    /// The settings that are not at their defaults, with secrets hidden.
    pub shown_settings: Vec<(String, String)>,
    /// The cluster's TLS mode, and the gateway's certificate.
    pub security: client::Security,
    /// The cluster key or a worker token. It is needed only for plaintext connections to masters.
    pub key_file: PathBuf,
    /// Serve only HTTPS, with this certificate instead of the one in `security`.
    pub tls: Option<TlsFiles>,
    /// Lower-case domains whose subdomains name buckets.
    pub domains: Vec<String>,
    /// The region reported for every bucket.
    pub region: String,
    /// The handling of CreateBucket.
    pub bucket_creation: BucketCreation,
    /// Recursive listings omit the contents of unreadable directories, instead of failing.
    pub skips_unreadable: bool,
    /// The user of unsigned requests. `None` refuses them.
    pub anonymous_user: Option<String>,
    /// The origins of web pages that may send signed requests. `*` stands for all.
    pub cors_origins: Vec<String>,
    /// The origins of web pages that may send unsigned requests. `*` stands for all.
    pub anonymous_origins: Vec<String>,
    /// Permission bits removed from new files and directories.
    pub umask: u16,
    /// The budget for request and response bodies.
    pub memory_bytes: u64,
    /// Connections served at once.
    pub connections_max: usize,
    /// How long a client may neither send nor receive.
    pub idle_timeout: Duration,
}

impl GatewayConfig {
    /// Returns the listening address, unless it serves only HTTPS in every mode.
    fn http_address(&self) -> Option<SocketAddr> {
        self.tls.is_none().then_some(self.listen)
    }
}
