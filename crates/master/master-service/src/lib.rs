//! The master's network services: adapters between protocol messages and internal operations.
//!
//! [`background::Services`] assembles the layers below for the handlers. The crate also authenticates callers, writes
//! the audit log and exports the metrics.

pub mod access_keys;
mod activity;
pub mod admin;
pub mod audit_log;
pub mod authentication;
pub mod background;
pub mod batches;
#[cfg(feature = "test-support")]
mod compat;
pub mod credentials;
mod doctor;
pub mod file_info;
pub mod file_system;
pub mod files;
mod freshness;
mod generations;
mod grants;
pub mod health;
pub mod identity;
pub mod jobs;
pub mod limits;
pub mod members;
mod metadata;
pub mod metrics;
pub mod monitoring;
pub mod namespace;
mod objects;
mod pages;
mod persistence;
pub mod quarantine;
pub mod rates;
mod responses;
pub mod savings;
pub mod sessions;
pub mod tables;
pub mod trees;
pub mod ui_tokens;
pub mod upgrades;
pub mod users;
pub mod version;
pub mod web;
pub mod webhook;
pub mod worker_manager;
pub mod worker_master;
pub mod workers;

use master_shared::error::Error;
use std::sync::Arc;
use tonic::{Request, Status};
use types::{GfsPath, Principal};

/// Returns the principal of a request. Fails if the request is not authenticated.
fn require_principal<T>(request: &Request<T>) -> Result<Arc<Principal>, Status> {
    rpc::caller(request.extensions()).cloned()
}

fn path(text: Option<&str>) -> Result<GfsPath, Error> {
    GfsPath::parse(text.unwrap_or("")).map_err(|err| Error::Rejected(err.into()))
}

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;
