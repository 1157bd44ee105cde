//! Authentication: client handshakes, caller identity, group lookup and the cluster key.

pub mod assertion;
pub mod channels;
pub mod groups;
pub mod identify;
pub mod keys;
pub mod login;
pub mod sasl;
