//! Detects a bucket that does not list in byte order.
//!
//! A partial listing can look sorted although it has passed over keys. So before the first one that includes a
//! directory is trusted, one request tests how an unknown server sorts that directory.

use super::Bucket;
use super::provider::Protocol;
use super::scan::{Depth, Listing};
use crate::error::{Failure, UfsError};
use crate::key::Key;
use crate::name_order::{Position, Response, between_orders, child, compare};
use crate::version::{ObjectVersion, VersionPage};
use std::sync::atomic::{AtomicBool, Ordering};
use types::Quirk;

/// What this process knows about the order of a bucket's listings, apart from [`Quirk::UnorderedListings`].
#[derive(Default)]
pub(super) struct KnownOrder {
    /// The order needs no test.
    is_trusted: AtomicBool,
    /// The server is one whose listings are all in byte order.
    is_known_server: AtomicBool,
    /// A response was in neither byte order nor name order.
    is_arbitrary: AtomicBool,
}

impl KnownOrder {
    pub fn trust_server(&self) {
        self.is_known_server.store(true, Ordering::Relaxed);
        self.trust();
    }

    fn trust(&self) {
        self.is_trusted.store(true, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Bytes,
    Names,
    Arbitrary,
}

impl Bucket {
    pub(super) fn order(&self) -> Order {
        let is_data_lake = self.provider.protocol == Protocol::Blob && self.is_accelerated.get() == Some(&true);
        if self.known_order.is_arbitrary.load(Ordering::Relaxed) {
            Order::Arbitrary
        } else if self.has(Quirk::UnorderedListings) || is_data_lake {
            Order::Names
        } else {
            Order::Bytes
        }
    }

    fn needs_order_test(&self) -> bool {
        !self.provider.lists_in_byte_order
            && !self.known_order.is_trusted.load(Ordering::Relaxed)
            && self.order() == Order::Bytes
    }

    /// Makes all later listings select each page from the whole listing.
    pub(super) fn distrust_order(&self) {
        if !self.known_order.is_arbitrary.swap(true, Ordering::Relaxed) {
            tracing::warn!(uri = %self.uri, "the under store does not sort listings; large ones will be slow");
        }
    }
}

impl Listing<'_> {
    /// Learns from the order of one response. Its objects and its common prefixes are sorted separately.
    pub(super) fn observe_order(&self, entries: &[ObjectVersion]) {
        let is_rolled_up = |entry: &ObjectVersion| entry.fingerprint.is_none() && entry.key.ends_with('/');
        for run in entries.chunk_by(|a, b| is_rolled_up(a) == is_rolled_up(b)) {
            if run.is_sorted_by(|a, b| a.key <= b.key) {
                continue;
            }
            if run.is_sorted_by(|a, b| compare(&a.key, &b.key).is_le()) {
                self.bucket.learn(Quirk::UnorderedListings);
            } else {
                self.bucket.distrust_order();
            }
        }
    }

    /// Fails if the first response after the key `after` holds keys that earlier pages should have had.
    pub(super) fn check_resumed(&self, after: &str, entries: &[ObjectVersion]) -> Result<(), UfsError> {
        // A store that ignores the position merely repeats keys.
        let follows_by_name = entries.iter().all(|entry| compare(&entry.key, after).is_gt());
        if !follows_by_name || entries.iter().all(|entry| entry.key.as_str() > after) {
            return Ok(());
        }
        self.bucket.learn(Quirk::UnorderedListings);
        let words = "the store turned out not to list keys in byte order; GooseFS has adapted, so try again".to_owned();
        Err(self.bucket.error(self.verb, self.prefix, Failure::Contradiction { words }))
    }

    /// Tests the order if a recursive listing was to start at a directory, but its first `entries` lack that directory.
    pub(super) async fn check_start(&self, after: &str, entries: &[ObjectVersion]) -> Result<(), UfsError> {
        let Some(name) = after.strip_suffix(char::MAX).and_then(|rest| rest.strip_suffix('.')) else { return Ok(()) };
        let dir = Key::unchecked(&format!("{name}/"));
        let has_dir = entries.iter().any(|entry| entry.key.starts_with(dir.as_str()));
        if has_dir || self.depth == Depth::Level || !self.bucket.needs_order_test() {
            return Ok(());
        }
        let contents = Listing { prefix: &dir, depth: Depth::Level, ..*self };
        let first = contents.first_entries().await?;
        self.test_order(&first).await
    }

    /// Returns whether a recursive `page` has entered a directory `a/` without listing a key such as `a.csv`, and
    /// adapts if so. The next page would start after that key. Such a server can pass [`Listing::test_order`].
    ///
    /// Cost: on an unknown server, one request for each new directory that a partial page ends in.
    pub(super) async fn has_passed_keys(&self, after: Option<&str>, page: &VersionPage) -> Result<bool, UfsError> {
        let bucket = self.bucket;
        let is_known =
            bucket.provider.lists_in_byte_order || bucket.known_order.is_known_server.load(Ordering::Relaxed);
        let needs_test = page.more && !is_known && bucket.order() == Order::Bytes;
        let Some(last) = page.objects.last().filter(|_| needs_test) else { return Ok(false) };
        for (end, _) in last.key.match_indices('/') {
            let dir = &last.key[..=end];
            if end < self.prefix.as_str().len() || after.is_some_and(|after| after.starts_with(dir)) {
                continue;
            }
            let name = Key::unchecked(&last.key[..end]);
            let siblings = Listing { prefix: &name, depth: Depth::Level, ..*self }.first_entries().await?;
            let is_missing = |sibling: &ObjectVersion| {
                let key = sibling.key.as_str();
                after < Some(key) && key < dir && !page.objects.iter().any(|object| object.key.starts_with(key))
            };
            if !siblings.iter().any(is_missing) {
                continue;
            }
            // The key may also have been written after the page was listed.
            let first = Listing { prefix: &name, ..*self }.first_entries().await?;
            if first.iter().find(|entry| entry.key != name.as_str()).is_some_and(|entry| entry.key.starts_with(dir)) {
                bucket.learn(Quirk::UnorderedListings);
            }
            if bucket.order() != Order::Bytes {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Tests the order with one of the directories in a partial listing, unless it is known.
    pub(super) async fn test_order(&self, entries: &[ObjectVersion]) -> Result<(), UfsError> {
        let bucket = self.bucket;
        if !bucket.needs_order_test() {
            return Ok(());
        }
        let name = entries.iter().find_map(|entry| child(self.prefix.as_str(), &entry.key)?.strip_suffix('/'));
        let Some(name) = name else { return Ok(()) };
        let dir = Key::unchecked(&format!("{name}/"));
        let Response { entries, next } = self.request(&between_orders(name), 1).await?;
        if entries.iter().any(|entry| entry.key.starts_with(dir.as_str())) {
            bucket.known_order.trust();
        } else if entries.iter().all(|entry| entry.key.as_str() > dir.as_str())
            && (next.is_none() || !entries.is_empty())
        {
            // The directory may also have been deleted meanwhile.
            let contents = Listing { prefix: &dir, depth: Depth::Level, ..*self };
            if !contents.request(&Position::Start, 1).await?.entries.is_empty() {
                bucket.learn(Quirk::UnorderedListings);
            }
        }
        Ok(())
    }
}
