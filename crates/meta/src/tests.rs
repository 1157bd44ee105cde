//! Namespace tests over an in-memory map. [`world`] stamps and applies the entries.

mod audit;
mod batches;
pub(crate) mod credentials;
mod expiry;
mod fake_store;
mod files;
mod freshness;
mod fuzz;
mod generations;
mod golden;
mod intents;
mod jobs;
mod loads;
mod model;
mod mounts;
mod names;
mod native;
mod operations;
mod permissions;
mod persists;
mod reads;
mod savings;
mod sessions;
mod workers;
mod world;
