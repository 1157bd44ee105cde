//! Makes one page of a listing atomic with respect to renames.
//!
//! A walk reads the namespace in many steps, so a rename can move an entry past it in either direction. Such a page is
//! read again. If that keeps happening, new renames within the page's range wait briefly for the listing.

use super::{FileSystem, MAX_LIST_ATTEMPTS, POLL_INTERVAL};
use crate::freshness::Demand;
use master_shared::error::Error;
use meta::{Reject, Rename};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use types::{GfsPath, LogIndex, Monotonic};

/// Attempts that delay no rename.
const OPTIMISTIC_ATTEMPTS: usize = 2;
/// The longest time for which listings delay one rename.
const RENAME_DELAY_MAX: Duration = Duration::from_millis(500);
/// A page fails after this time, once it has also made [`MAX_LIST_ATTEMPTS`].
const RETRY_TIME: Duration = Duration::from_secs(5);

/// The keys that one page can have.
pub(super) struct PageRange {
    pub root: GfsPath,
    pub prefix: String,
    pub after: String,
    pub is_recursive: bool,
}

impl PageRange {
    /// Returns whether a rename can make the page that ends at `last` lose or repeat an entry.
    fn is_disturbed(&self, from: &GfsPath, to: &GfsPath, last: Option<&str>) -> bool {
        self.lies_in(from) || (self.includes(from, last) && self.includes(to, last))
    }

    fn lies_in(&self, directory: &GfsPath) -> bool {
        let rest_of_prefix = || self.prefix.strip_prefix(directory.below(&self.root)?);
        self.root.is_within(directory) || rest_of_prefix().is_some_and(|rest| rest.starts_with('/'))
    }

    fn includes(&self, path: &GfsPath, last: Option<&str>) -> bool {
        path.below(&self.root).is_some_and(|key| {
            key.strip_prefix(&self.prefix).is_some_and(|rest| self.is_recursive || !rest.contains('/'))
                && (key > self.after.as_str() || self.after.starts_with(key))
                && last.is_none_or(|last| key <= last)
        })
    }
}

/// The ranges in which renames have to wait.
#[derive(Default)]
pub(super) struct HeldRanges(Mutex<Vec<HeldRange>>);

struct HeldRange {
    range: Arc<PageRange>,
    last: Option<String>,
}

/// The attempts to read one page.
pub(super) struct PageAttempts<'a> {
    fs: &'a FileSystem,
    range: Arc<PageRange>,
    /// The applied index before the current attempt.
    seen: LogIndex,
    failures: usize,
    began: Monotonic,
}

impl<'a> PageAttempts<'a> {
    pub fn begin(fs: &'a FileSystem, range: PageRange, demand: Demand) -> PageAttempts<'a> {
        PageAttempts { fs, range: Arc::new(range), seen: fs.shared().applied(), failures: 0, began: demand.began }
    }

    /// Ends an attempt whose page reaches up to `last`, or else to the end. Returns whether the page is valid.
    pub async fn finish(&mut self, last: Option<&str>) -> Result<bool, Error> {
        let shared = self.fs.shared();
        if !shared.renames.lock().any_after(self.seen, |from, to| self.range.is_disturbed(from, to, last)) {
            return Ok(true);
        }
        self.failures += 1;
        if self.failures == OPTIMISTIC_ATTEMPTS {
            let held = HeldRange { range: self.range.clone(), last: last.map(str::to_owned) };
            self.fs.checks.held_ranges.0.lock().push(held);
        }
        if self.failures >= MAX_LIST_ATTEMPTS && shared.clock.monotonic() >= self.began + RETRY_TIME {
            let root = &self.range.root;
            let message = format!("Busy: entries of {root} are renamed faster than they can be listed; try again");
            return Err(Reject::Busy(message).into());
        }
        if self.failures > OPTIMISTIC_ATTEMPTS {
            // Let the renames finish that began before the range was held.
            self.fs.handle.pause(POLL_INTERVAL).await?;
        }
        self.seen = shared.applied();
        Ok(false)
    }
}

impl Drop for PageAttempts<'_> {
    fn drop(&mut self) {
        if self.failures >= OPTIMISTIC_ATTEMPTS {
            self.fs.checks.held_ranges.0.lock().retain(|held| !Arc::ptr_eq(&held.range, &self.range));
        }
    }
}

impl FileSystem {
    /// Waits for the listings that this rename would disturb yet again.
    pub(super) async fn yield_to_listings(&self, op: &Rename) -> Result<(), Error> {
        let clock = &self.shared().clock;
        let deadline = clock.monotonic() + RENAME_DELAY_MAX;
        let is_disturbed = |held: &HeldRange| held.range.is_disturbed(&op.path, &op.to, held.last.as_deref());
        let is_held = || self.checks.held_ranges.0.lock().iter().any(is_disturbed);
        while is_held() && clock.monotonic() < deadline {
            self.handle.pause(POLL_INTERVAL).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_renames_within_the_page_or_of_its_directory_disturb_it() {
        let path = |text| GfsPath::parse(text).expect("a path");
        for (from, to, is_recursive, is_disturbed) in [
            ("/b/d/m", "/b/d/f", false, true),
            ("/b/d/m/x", "/b/d/f", false, false),
            ("/b/d/m/x", "/b/d/f", true, true),
            ("/b/d/c", "/b/d/f", true, true),
            ("/b/d/a", "/b/d/f", true, false),
            ("/b/d/z", "/b/d/f", true, false),
            ("/b/other", "/b/d/f", true, false),
            ("/b/d", "/b/other", false, true),
        ] {
            let range = PageRange { root: path("/b"), prefix: "d/".into(), after: "d/c/1".into(), is_recursive };
            assert_eq!(range.is_disturbed(&path(from), &path(to), Some("d/p")), is_disturbed, "{from} {to}");
        }
    }
}
