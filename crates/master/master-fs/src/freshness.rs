//! Keeps the namespace as close to its under stores as each call requires.
//!
//! The leader remembers when it last listed each range of keys and when it last looked up single names. A call that
//! needs something newer compares one page of the store, or one name, with the namespace, and journals only the
//! differences. See `design/freshness.md`.

mod bound;
mod compare;
mod cover;
mod directory_times;
mod due;
mod first_page;
mod headers;
mod legacy;
mod list_ahead;
mod load;
mod markers;
mod missing;
mod omitted;
mod opening;
mod outline;
mod preview;
mod price;
mod ranges;
mod recheck;
mod reconcile;
mod renew;
mod request_locks;
mod spans;
mod stability;
mod survey;
mod sync_times;
mod tree;

pub use bound::{Bound, Demand, Freshness};
pub use compare::{Comparison, PAGE_KEYS, Scope};
pub use cover::{Covered, ListPlan};
pub(crate) use first_page::Prefix;
pub use missing::Absence;
pub(crate) use missing::Search;
pub use omitted::Omitted;
pub use opening::Opening;
pub use preview::{PreviewAnswer, PreviewRequest, Previewed, Previews};
pub use ranges::just_before;
pub use reconcile::Reconciler;
pub use renew::run;
pub use stability::Stability;
pub use sync_times::SyncTimes;
