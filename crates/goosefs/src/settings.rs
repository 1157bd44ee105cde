//! Builds the servers' configurations from loaded settings.

pub mod issuers;
pub mod memory;
pub mod proxy;
pub mod roles;
mod ui;

pub use ::settings::*;

#[cfg(test)]
mod tests;
