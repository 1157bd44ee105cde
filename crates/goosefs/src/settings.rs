//! Builds the servers' configurations from loaded settings.

pub mod proxy;
pub mod roles;

pub use ::settings::*;

#[cfg(test)]
mod tests;
