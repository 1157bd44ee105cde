//! The master's network services: adapters between protocol messages and internal operations.

pub mod access_keys;
pub mod admin;
pub mod batches;
pub mod credentials;
mod doctor;
pub mod file_info;
pub mod file_system;
pub mod files;
mod freshness;
mod generations;
pub mod health;
pub mod identity;
pub mod jobs;
pub mod members;
mod metadata;
pub mod metrics;
pub mod namespace;
mod objects;
mod persistence;
pub mod quarantine;
mod responses;
pub mod savings;
pub mod sessions;
pub mod trees;
pub mod ui_tokens;
pub mod version;
pub mod web;
mod webhook;
pub mod worker_manager;
pub mod worker_master;
pub mod workers;

use crate::error::Error;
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
