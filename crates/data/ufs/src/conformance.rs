//! The conformance suite for [`UnderStore`] implementations, which `goosefs runUfsTests` also runs.
//!
//! Each check runs on an empty store, and consults [`crate::Capabilities`] where stores may differ.

mod expect;
mod listing;
mod mutation;
mod reading;
mod subject;
#[cfg(feature = "test-support")]
mod testing;
mod versions;
mod writing;

use crate::error::UfsError;
use crate::key::Key;
use crate::store::UnderStore;
use bytes::Bytes;
use futures::future::BoxFuture;
use subject::Subject;
#[cfg(feature = "test-support")]
pub use testing::{get, pages, put, run_all};

/// Why a check failed.
#[derive(thiserror::Error, Debug)]
pub enum Violation {
    /// A request failed that should have succeeded.
    #[error(transparent)]
    Failed(#[from] UfsError),
    /// The store's behaviour differs from the contract.
    #[error("{0}")]
    Deviates(String),
}

pub type Outcome<T = ()> = Result<T, Violation>;

/// One check, which needs an empty store.
pub type Check = for<'a> fn(&'a dyn UnderStore) -> BoxFuture<'a, Outcome>;

macro_rules! checks {
    ($($module:ident::$name:ident,)*) => {
        &[$((stringify!($name), |store| Box::pin($module::$name(Subject(store)))),)*]
    };
}

/// Every check, with its name.
pub const CHECKS: &[(&str, Check)] = checks! {
    listing::empty_store,
    listing::directory_listing_order,
    listing::recursive_listing_order,
    listing::listing_a_missing_directory,
    listing::repeating_a_page,
    listing::special_characters_in_names,
    writing::content_round_trip,
    writing::atomic_visibility,
    writing::abandoned_writes,
    writing::concurrent_writes,
    writing::conditional_writes,
    writing::copied_prefixes,
    writing::copied_prefix_of_a_changed_file,
    writing::exclusive_create,
    writing::writing_a_directory,
    reading::ranged_reads,
    reading::reading_past_the_end,
    reading::conditional_reads,
    reading::fingerprints,
    reading::missing_entries,
    mutation::conditional_deletes,
    mutation::directories,
    mutation::copies,
    mutation::renames,
    mutation::owners_and_modes,
    versions::version_listing_order,
    versions::moving_a_tree_by_copy,
    versions::copying_a_version,
    versions::replacing_a_version,
    versions::renaming_over_a_file,
    versions::object_headers,
    versions::bulk_deletes,
};

/// Parses a key that is known to be valid.
pub fn key(text: &str) -> Key {
    Key::parse(text).expect("the caller passes a valid key")
}

/// Returns content that differs by offset and by seed.
pub fn pattern(length: usize, seed: u8) -> Bytes {
    // A prime, so that data misplaced by any block or part size differs.
    const PERIOD_BYTES: usize = 100_003;
    let mut state = u32::from(seed) + 1;
    let next = |_| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    };
    let period: Vec<u8> = (0..length.min(PERIOD_BYTES)).map(next).collect();
    let mut content = period.repeat(length.div_ceil(PERIOD_BYTES));
    content.truncate(length);
    content.into()
}
