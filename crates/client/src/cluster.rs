//! Connections to masters and workers, leader discovery and worker health.

pub(crate) mod link;
pub(crate) mod local_hosts;
pub(crate) mod master;
pub(crate) mod master_transport;
mod members;
pub(crate) mod node;
pub(crate) mod silence;
pub(crate) mod tickets;
pub(crate) mod workers;
mod zones;
