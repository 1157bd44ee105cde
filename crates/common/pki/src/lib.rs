//! X.509 certificates of a cluster: the roles that they grant, and a certificate authority that issues them.
//!
//! A certificate's role is a DNS name, `<role>.<cluster>.goosefs.internal`, and its holder is its common name. Every CA
//! can issue both, and one certificate can serve any number of hosts. This crate does no I/O and verifies no chain;
//! `rpc::security` does that.

mod authority;
mod certificate;
pub mod crypto;
mod role;

pub use authority::{Authority, Issued, Request};
pub use certificate::Certificate;
pub use role::{DEFAULT_CLUSTER, RESERVED_PREFIX, Role, check_cluster_name, check_holder_name};

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

/// The reason why a certificate cannot be read, used or issued.
#[derive(thiserror::Error, Debug)]
pub enum Error {
    #[error("the certificate is malformed: {0}")]
    Malformed(String),
    #[error("the certificate has no role; it needs a DNS name such as {}", Role::User.dns_name(.cluster))]
    NoRole { cluster: String },
    #[error("the certificate has several roles; issue one certificate for each")]
    SeveralRoles,
    #[error(
        "the certificate belongs to another cluster, {found:?} instead of {expected:?}; see \
         goosefs.security.tls.cluster.name"
    )]
    OtherCluster { found: String, expected: String },
    #[error("{name:?} is not a valid {what}: {why}")]
    BadName { what: &'static str, name: String, why: &'static str },
    #[error("the CA's private key does not belong to any certificate in its bundle")]
    KeyMismatch,
    #[error("the CA's certificate has expired; create a new CA")]
    AuthorityExpired,
    #[error("cannot create the certificate")]
    Signing(#[from] rcgen::Error),
}

#[cfg(test)]
mod tests;
