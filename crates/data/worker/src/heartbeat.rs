//! The worker's control loop: registers with the masters, sends heartbeats and executes the masters' commands.
//!
//! `core` makes the decisions without IO, and `driver` carries them out. The loop starts persists, jobs and repairs, so
//! it sits above those modules. They reach the masters through [`crate::master_client`].

mod core;
pub(crate) mod driver;
pub(crate) mod readiness;
mod usage;
