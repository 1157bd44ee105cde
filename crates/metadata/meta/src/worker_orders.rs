//! The standing orders for workers: drains, shutdowns and placement attributes.

use crate::key::StateKey;
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use types::{ContainerId, SessionEpoch, WorkerId};

/// The orders of every worker that has any.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct WorkerOrders(pub BTreeMap<WorkerId, Orders>);

/// The orders for one worker. The default is normal service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Orders {
    /// Lasts until the worker is activated or forgotten.
    pub drain: Option<Drain>,
    /// Lasts until the worker registers again.
    pub shutdown: Option<Shutdown>,
    /// Tells clients to send the worker no ASYNC_THROUGH blocks.
    pub forbid_write: bool,
    /// Replaces the weight on the ring that follows from the worker's capacity.
    pub virtual_nodes: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Drain {
    /// Whether the cached blocks of persisted files are copied to other workers too.
    pub hand_over: bool,
    /// The worker's blocks have been copied, so clients no longer find it in the worker list.
    pub is_unlisted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Shutdown {
    Stopping,
    Stopped,
}

/// Proposed only from [`crate::LEVEL_WORKERS`] on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WorkerOp {
    Change(WorkerId, OrderChange),
    /// Makes these uploads due, unless they have been attempted already.
    ExpediteUploads(Vec<ContainerId>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OrderChange {
    /// Starts a drain, or adds the hand-over to a running one.
    Drain {
        hand_over: bool,
    },
    /// Does nothing unless the worker is draining with this option.
    Unlist {
        hand_over: bool,
    },
    Activate,
    /// Rejected if the worker has registered again since this epoch.
    Shutdown(SessionEpoch, Shutdown),
    /// Changes the attributes that are given. An inner `None` restores the weight by capacity.
    Attributes {
        forbid_write: Option<bool>,
        virtual_nodes: Option<Option<u32>>,
    },
}

impl WorkerOrders {
    pub fn of(&self, worker: WorkerId) -> Orders {
        self.0.get(&worker).copied().unwrap_or_default()
    }
}

pub fn worker_orders(read: &dyn Read) -> Result<WorkerOrders, StoreError> {
    Ok(fetch(read, Family::State, StateKey::WorkerOrders)?.unwrap_or_default())
}
