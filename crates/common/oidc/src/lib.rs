//! Verifies OpenID Connect tokens, and maps their claims to a user and groups. See `design/security.md`.

mod error;
mod issuers;
mod keys;
mod mapping;
mod signatures;
mod source;

pub use error::Error;
pub use issuers::{Accepted, Issuer, Issuers, is_jwt, unverified_issuer};
pub use mapping::{Mapping, Template};
pub use source::{KeyLocation, KeySource};

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;
