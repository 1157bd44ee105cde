//! Kerberos logins (`design/security.md`).
//!
//! A login is one message inside TLS: a GSS-API context token, and a MIC that binds it to the connection. MIT's library
//! is loaded at the first use, so only hosts that use Kerberos need it. The process's environment is never changed.

mod acceptor;
mod error;
mod gss;
mod initiator;
mod prover;
mod rules;

pub use acceptor::{Accepted, Acceptor};
pub use error::Error;
pub use initiator::Initiator;
pub use proto::internal::KerberosProof;
pub use prover::BlockingProver;
pub use rules::Rules;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;
