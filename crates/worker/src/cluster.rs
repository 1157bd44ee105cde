//! Communication with masters and other workers: registration, heartbeats, file lookups and block repair.

pub(crate) mod core;
pub(crate) mod dial;
pub(crate) mod discovery;
pub(crate) mod driver;
pub(crate) mod master_link;
pub(crate) mod peers;
pub(crate) mod repair;
pub(crate) mod resolve;
pub(crate) mod resolve_batch;
mod usage;
