//! The master's view of the workers: sessions, block locations, pins and damaged blocks.

pub mod addresses;
pub mod locations;
pub mod pins;
pub mod read_order;
pub mod registry;
