//! Access to under stores, and the soft state that the leader keeps about them.

mod interrupted_copies;
pub mod lag;
pub mod ledger;
pub mod opener;
mod probe;
pub mod rename_lookups;
mod shared_directory;
pub mod stores;
pub mod tasks;
