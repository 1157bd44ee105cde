//! The metadata and administration calls of [`crate::FileSystem`], with one operation or topic per file.

pub(crate) mod access_keys;
mod activity;
pub(crate) mod batch;
pub(crate) mod cluster;
mod counters;
pub(crate) mod credentials;
pub(crate) mod delegation;
mod discard;
pub(crate) mod free;
pub(crate) mod freshness;
mod health;
pub(crate) mod identity;
mod limits;
mod list;
pub(crate) mod load;
pub(crate) mod make_directory;
pub(crate) mod namespace;
mod persist;
mod quarantine;
pub(crate) mod quirks;
pub(crate) mod rates;
pub(crate) mod remove;
mod rename;
pub(crate) mod rights;
mod savings;
pub(crate) mod set_attributes;
pub(crate) mod status;
mod tables;
mod tree;
mod upgrades;
pub(crate) mod users;
mod workers;

use crate::FileSystem;
use proto::convert;
use proto::grpc::file::FileSystemMasterCommonPOptions;
use types::OperationId;

impl FileSystem {
    pub(crate) fn operation_id(&self) -> OperationId {
        self.shared.master.operation_id()
    }

    /// Returns a new operation id in the form that native requests carry.
    pub(crate) fn new_operation(&self) -> Option<proto::admin::OperationId> {
        Some(convert::operation_id::to_admin(self.operation_id()))
    }

    /// Returns the common options of a mutation, with a new operation id. Every retry must send the same options.
    pub(crate) fn new_mutation_options(&self) -> Option<FileSystemMasterCommonPOptions> {
        mutation_options(self.operation_id())
    }
}

/// Returns the common options of a mutation that may have been sent before under `operation`.
pub(crate) fn mutation_options(operation: OperationId) -> Option<FileSystemMasterCommonPOptions> {
    let operation_id = Some(convert::operation_id::to_wire(operation));
    Some(FileSystemMasterCommonPOptions { operation_id, sync_interval_ms: None })
}
