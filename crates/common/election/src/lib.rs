//! Leader election and master discovery through ZooKeeper.
//!
//! Each master keeps one ephemeral sequential node below the election path, and the oldest node is elected. The result
//! only decides which master should take over the shared journal. Safety never depends on it: see `sharedlog`.

mod directory;
mod participant;
mod session;

pub use directory::Directory;
pub use participant::Participant;

use serde::{Deserialize, Serialize};
use std::time::Duration;
use types::{ErrorKind, Secret};

/// The ZooKeeper settings of a cluster's election.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ZooKeeper {
    /// The connection string: `host:port`, separated by commas.
    pub address: String,
    /// The parent of the masters' nodes.
    pub path: String,
    /// The requested timeout. The servers may raise or lower it.
    pub session_timeout: Duration,
    /// `user:password` for digest authentication. Nodes are then writable only by this user, and readable by all.
    pub digest: Option<Secret>,
}

/// The data that a master publishes in its ZooKeeper node, as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The host that the master advertises. An IPv6 address is in brackets.
    pub host: String,
    pub rpc_port: u16,
    pub internal_port: u16,
    pub web_port: u16,
    /// The newest feature level that the master's release supports.
    pub feature_level: u32,
    /// The master's `goosefs.feature.level.hold`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level_hold: Option<u32>,
    /// The id of the master's shared journal.
    pub journal: u64,
    /// The id of the master's metastore. It lets a restarted master recognise its old node.
    pub instance: u64,
}

impl Member {
    /// Returns `host:port` for clients.
    pub fn rpc_address(&self) -> String {
        format!("{}:{}", self.host, self.rpc_port)
    }

    fn is_same_master(&self, other: &Member) -> bool {
        (self.instance, &self.host, self.rpc_port) == (other.instance, &other.host, other.rpc_port)
    }
}

#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum Error {
    #[error("ZooKeeper at {address} cannot be reached: {why}; check it and goosefs.zookeeper.address")]
    Unavailable { address: String, why: String },
    #[error("ZooKeeper at {address} denied access to {path}; check goosefs.zookeeper.auth.digest")]
    Denied { address: String, path: String },
    #[error(
        "ZooKeeper at {address} cannot be used with {path}: {why}; check goosefs.zookeeper.address and \
         goosefs.zookeeper.election.path"
    )]
    Invalid { address: String, path: String, why: String },
    #[error(
        "master {other} is registered at {path} with another shared journal; use the same \
         goosefs.master.journal.folder on all masters, or a separate goosefs.zookeeper.election.path for each cluster"
    )]
    OtherJournal { other: String, path: String },
}

impl Error {
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Unavailable { .. } => ErrorKind::Unavailable,
            Error::Denied { .. } => ErrorKind::Denied,
            Error::Invalid { .. } | Error::OtherJournal { .. } => ErrorKind::Invalid,
        }
    }
}
