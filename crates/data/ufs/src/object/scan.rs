//! Stateless listing of a bucket: each call starts after a key and keeps no cursor. The keys are raw, so they need not
//! be valid GooseFS paths.

use super::order::Order;
use super::provider::Protocol;
use super::request::Call;
use super::storage_class::StorageClasses;
use super::{Bucket, azure, fingerprint_of, oss, xml};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::name_order::{self, Position, Response};
use crate::percent;
use crate::version::{ObjectVersion, VERSION_BATCH_MAX, VersionPage};
use async_trait::async_trait;
use futures::future::BoxFuture;
use http::Method;
use std::sync::atomic::Ordering;

/// The smallest page size to request. With `max-keys=1`, MinIO returns a directory's marker object and claims that
/// nothing follows it.
const MAX_KEYS_MIN: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// Keys below a subdirectory are rolled up into one entry without a time or fingerprint.
    Level,
    /// All keys below the prefix are listed, at any depth.
    Tree,
}

/// The listing of the keys that begin with `prefix`.
#[derive(Clone, Copy)]
pub(super) struct Listing<'a> {
    pub bucket: &'a Bucket,
    pub verb: Verb,
    pub prefix: &'a Key,
    pub depth: Depth,
}

impl Bucket {
    /// Returns up to `limit` entries that begin with `prefix` and sort after `after`, in byte order whatever the
    /// store's own order is.
    pub(super) async fn scan(
        &self,
        verb: Verb,
        prefix: &Key,
        depth: Depth,
        after: Option<&str>,
        limit: usize,
    ) -> Result<VersionPage, UfsError> {
        let listing = Listing { bucket: self, verb, prefix, depth };
        let levels: &dyn name_order::Levels = &listing;
        loop {
            let order = self.order();
            let page: BoxFuture<'_, Result<VersionPage, UfsError>> = match (order, depth) {
                (Order::Bytes, _) => Box::pin(listing.sorted_page(after, limit)),
                (Order::Names, Depth::Level) => Box::pin(levels.level(prefix.as_str(), after, limit)),
                (Order::Names, Depth::Tree) => Box::pin(levels.tree(prefix.as_str(), after, limit)),
                (Order::Arbitrary, _) => Box::pin(listing.unsorted_page(after, limit)),
            };
            let page = page.await?;
            if self.provider.protocol == Protocol::Blob
                && self.order() != Order::Arbitrary
                && Box::pin(azure::order::may_lack_keys(&listing, after, &page)).await?
            {
                self.distrust_order();
            }
            // The responses may have revealed another order, which happens at most twice.
            if self.order() == order {
                return Ok(page);
            }
        }
    }

    /// Returns whether any key begins with `dir`. Unlike HEAD, this fails if the bucket is missing.
    pub(super) async fn has_dir(&self, verb: Verb, dir: &Key) -> Result<bool, UfsError> {
        match self.has_entries(verb, dir, Depth::Tree).await {
            // A policy that gives each user a folder allows the levels above it to be listed only with a delimiter.
            Err(error) if matches!(error.failure(), Failure::Refused { .. }) => {
                Box::pin(self.has_entries(verb, dir, Depth::Level)).await
            }
            outcome => outcome,
        }
    }

    async fn has_entries(&self, verb: Verb, dir: &Key, depth: Depth) -> Result<bool, UfsError> {
        let listing = Listing { bucket: self, verb, prefix: dir, depth };
        if self.order() != Order::Names && !listing.first_entries().await?.is_empty() {
            return Ok(true);
        }
        Ok(self.order() == Order::Names && !self.scan(verb, dir, depth, None, 1).await?.objects.is_empty())
    }
}

impl Listing<'_> {
    /// Reads a page from a store that lists in byte order.
    async fn sorted_page(&self, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        let mut position = after.filter(|after| *after > self.prefix.as_str()).map_or(Position::Start, |after| {
            // Unlike the `marker` parameter of COS, S3's `start-after` does not skip the keys below a common prefix.
            // Appending the highest code point skips them.
            let skips_subtree = self.bucket.provider.has_list_v2 && self.depth == Depth::Level && after.ends_with('/');
            Position::After(format!("{after}{}", if skips_subtree { "\u{10FFFF}" } else { "" }))
        });
        let mut objects = Vec::new();
        loop {
            let Response { entries, next } = self.request(&position, limit - objects.len()).await?;
            if let Position::After(after) = &position {
                self.check_resumed(after, &entries)?;
                Box::pin(self.check_start(after, &entries)).await?;
            }
            merge(&mut objects, entries, after);
            match next {
                Some(next) if objects.len() < limit => position = next,
                next => {
                    let more = next.is_some() || objects.len() > limit;
                    if more {
                        self.test_order(&objects).await?;
                    }
                    objects.truncate(limit);
                    return Ok(VersionPage { objects, more });
                }
            }
        }
    }

    /// Selects a page from the whole listing.
    async fn unsorted_page(&self, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        let mut page = VersionPage::default();
        let mut next = Some(Position::Start);
        while let Some(position) = next {
            let response = self.request(&position, VERSION_BATCH_MAX).await?;
            merge(&mut page.objects, response.entries, after);
            page.more |= page.objects.len() > limit;
            page.objects.truncate(limit);
            next = response.next;
        }
        Ok(page)
    }

    /// Returns the first few entries in the store's own order.
    pub async fn first_entries(&self) -> Result<Vec<ObjectVersion>, UfsError> {
        self.entries_from(Position::Start).await
    }

    /// Returns a few entries from `position` on, in the store's own order.
    pub async fn entries_from(&self, mut position: Position) -> Result<Vec<ObjectVersion>, UfsError> {
        loop {
            let Response { entries, next } = self.request(&position, 1).await?;
            match next {
                Some(next) if entries.is_empty() => position = next,
                _ => return Ok(entries),
            }
        }
    }

    /// Sends one request for about `limit` entries, and returns them in the store's own order.
    pub async fn request(&self, position: &Position, limit: usize) -> Result<Response, UfsError> {
        let Listing { bucket, verb, prefix, depth } = *self;
        let full_prefix = format!("{}{prefix}", bucket.prefix);
        let mut call = bucket.bucket_call(verb, Method::GET, prefix);
        if bucket.provider.protocol == Protocol::Blob {
            call = call.query("restype", "container");
        }
        // A policy may allow the top level only for an empty prefix, which a missing one does not match.
        let names_empty_prefix =
            depth == Depth::Level && bucket.provider.protocol == Protocol::S3 && bucket.provider.has_list_v2;
        if !full_prefix.is_empty() || names_empty_prefix {
            call = call.query("prefix", &full_prefix);
        }
        if depth == Depth::Level {
            call = call.query("delimiter", "/");
        }
        let max_keys = limit.clamp(MAX_KEYS_MIN, VERSION_BATCH_MAX);
        let Response { mut entries, next } = match bucket.provider.protocol {
            Protocol::S3 => list_objects(&call, position, max_keys).await?,
            Protocol::Blob => Box::pin(azure::list::request(&call, position, max_keys)).await?,
        };
        for entry in &mut entries {
            if !entry.key.starts_with(&full_prefix) {
                return Err(call.malformed(&format!("the key {:?} is outside the listed prefix", entry.key)));
            }
            // Only a listing of one level has common prefixes, which have no fingerprint.
            if depth == Depth::Tree && bucket.provider.has_accelerated_buckets && entry.fingerprint.is_none() {
                let message = "the bucket does not list recursively, so it seems to be metadata-accelerated; allow \
                               HeadBucket, or set goosefs.underfs.cos.metadata.acceleration=true";
                return Err(call.error(Failure::BadSetting { words: message.to_owned() }));
            }
            entry.key.drain(..bucket.prefix.len());
        }
        if next.as_ref() == Some(position) {
            return Err(call.malformed("the listing does not advance"));
        }
        // The order within a complete listing does not matter.
        if next.is_some() || *position != Position::Start {
            self.observe_order(&entries);
        }
        Ok(Response { entries, next })
    }
}

#[async_trait]
impl name_order::Levels for Listing<'_> {
    async fn request_level(&self, prefix: &str, position: &Position, limit: usize) -> Result<Response, UfsError> {
        let prefix = Key::unchecked(prefix);
        let listing = Listing { prefix: &prefix, depth: Depth::Level, ..*self };
        match listing.request(position, limit).await {
            // A metadata-accelerated bucket reports a missing directory.
            Err(error) if error.is_not_found() && self.bucket.provider.has_accelerated_buckets => {
                Ok(Response { entries: Vec::new(), next: None })
            }
            response => response,
        }
    }
}

/// Sends `base`, which has the prefix and the delimiter, as ListObjects. Returns full keys.
async fn list_objects(base: &Call<'_>, position: &Position, max_keys: usize) -> Result<Response, UfsError> {
    let bucket = base.bucket;
    let is_v2 = bucket.provider.has_list_v2 && !bucket.ignores_list_v2.load(Ordering::Relaxed);
    let name = |in_v2| if is_v2 { in_v2 } else { "marker" };
    let call = if is_v2 { base.clone().query("list-type", "2") } else { base.clone() };
    let call = call.query("encoding-type", "url").query("max-keys", &max_keys.to_string());
    let call = match position {
        Position::Start => call,
        Position::After(key) => call.query(name("start-after"), &format!("{}{key}", bucket.prefix)),
        Position::Token(token) => call.query(name("continuation-token"), token),
    };
    let Parsed { mut entries, links, next, is_v1 } =
        parse(call.send().await?.body(), &bucket.classes).map_err(|reason| call.malformed(&reason))?;
    // The form alone proves too little, because some stores mix the elements of both versions.
    if is_v2 && is_v1 {
        let first = entries.iter().filter_map(|entry| entry.key.strip_prefix(&bucket.prefix)).min();
        let has_restarted =
            matches!(position, Position::After(key) if first.is_some_and(|first| first <= key.as_str()));
        bucket.ignores_list_v2.fetch_or(has_restarted || next.is_some(), Ordering::Relaxed);
        if has_restarted {
            return list_objects_again(base, position, max_keys).await;
        }
    }
    Box::pin(oss::resolve_links(&call, &mut entries, &links)).await?;
    Ok(Response { entries, next: next.map(Position::Token) })
}

/// Repeats a request whose position the store has ignored. The recursion needs a boxed future.
fn list_objects_again<'a>(
    base: &'a Call<'_>,
    position: &'a Position,
    max_keys: usize,
) -> BoxFuture<'a, Result<Response, UfsError>> {
    Box::pin(list_objects(base, position, max_keys))
}

/// Adds the `entries` that follow `after` to the sorted `objects`.
fn merge(objects: &mut Vec<ObjectVersion>, entries: Vec<ObjectVersion>, after: Option<&str>) {
    objects.extend(entries.into_iter().filter(|entry| after.is_none_or(|after| entry.key.as_str() > after)));
    objects.sort_by(|a, b| a.key.cmp(&b.key));
    objects.dedup_by(|a, b| a.key == b.key);
}

/// The response to ListObjects.
struct Parsed {
    /// The keys include the mount's prefix.
    entries: Vec<ObjectVersion>,
    /// The indexes of the entries that are symbolic links.
    links: Vec<usize>,
    /// The position at which the listing continues.
    next: Option<String>,
    /// The response has the form of the first version of ListObjects.
    is_v1: bool,
}

/// Parses one response, and records the storage classes of its objects in `classes`.
fn parse(body: &[u8], classes: &StorageClasses) -> Result<Parsed, String> {
    let listing: xml::Listing = xml::parse("ListBucketResult", body)?;
    let is_encoded = listing.encoding_type == "url";
    let decode = |key: String| if is_encoded { percent::decode(&key.replace('+', " ")) } else { key };
    let is_v1 = listing.marker.is_some() && listing.key_count.is_none() && listing.next_continuation_token.is_empty();
    let mut next =
        [listing.next_continuation_token, decode(listing.next_marker)].into_iter().find(|next| !next.is_empty());
    if listing.is_truncated == Some(true) && next.is_none() {
        // Without a delimiter, the first version continues after the last key.
        let last = listing.contents.last().filter(|_| is_v1 && listing.common_prefixes.is_empty());
        next = Some(decode(last.ok_or("the listing is truncated but has no continuation token")?.key.clone()));
    }
    let entry = |key, length, mtime_ns, tag: Option<&str>| {
        let fingerprint = fingerprint_of(tag, mtime_ns, length);
        ObjectVersion { key: decode(key), length, mtime_ns, fingerprint, version_id: None }
    };
    let is_link = |index: &usize| listing.contents[*index].kind.as_deref() == Some(oss::LINK_TYPE);
    let links = (0..listing.contents.len()).filter(is_link).collect();
    let objects = listing.contents.into_iter().map(|object| {
        let version =
            entry(object.key, object.size, xml::time_ns(object.last_modified.as_deref()), object.e_tag.as_deref());
        classes.record_listed(&version, object.storage_class.as_deref());
        version
    });
    let prefixes = listing.common_prefixes.into_iter().map(|common| entry(common.prefix, 0, None, None));
    let next = next.filter(|_| listing.is_truncated != Some(false));
    Ok(Parsed { entries: objects.chain(prefixes).collect(), links, next, is_v1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: &str = "<Contents><Key> a+b%2B&amp; </Key><Size>1</Size><ETag>\"t\"</ETag></Contents>";

    fn parse(body: &[u8]) -> Result<Parsed, String> {
        super::parse(body, &StorageClasses::default())
    }

    fn listing(content: &str) -> Vec<u8> {
        format!("<?xml version=\"1.0\"?>\n<ListBucketResult>{content}</ListBucketResult>").into_bytes()
    }

    #[test]
    fn a_truncated_listing_needs_a_continuation() {
        let is_valid = |content| parse(&listing(content)).is_ok();
        assert!(is_valid("<IsTruncated>false</IsTruncated>"));
        assert!(is_valid("<NextMarker>x</NextMarker><IsTruncated>true</IsTruncated>"));
        assert!(!is_valid("<NextMarker></NextMarker><IsTruncated>true</IsTruncated>"));
        assert!(!is_valid("<IsTruncated>true</IsTruncated>"));
    }

    #[test]
    fn only_a_listing_of_the_first_version_continues_after_its_last_key() {
        let next =
            |form| parse(&listing(&format!("{form}<IsTruncated>true</IsTruncated>{OBJECT}"))).map(|parsed| parsed.next);
        assert_eq!(next("<Marker/>"), Ok(Some(" a+b%2B& ".to_owned())));
        assert!(next("<Marker/><KeyCount>1</KeyCount>").is_err());
        assert!(next("").is_err());
    }

    #[test]
    fn other_documents_are_not_empty_listings() {
        for body in ["", "<html><body>Sign in</body></html>", "<ListAllMyBucketsResult/>", "<ListBucketResult>", "{}"] {
            assert!(parse(body.as_bytes()).is_err(), "{body}");
        }
    }

    #[test]
    fn keys_are_decoded_only_if_the_store_encoded_them() {
        let key = |content: &str| parse(&listing(content)).expect("a listing").entries.remove(0).key;
        assert_eq!(key(OBJECT), " a+b%2B& ");
        assert_eq!(key(&format!("{OBJECT}<EncodingType>url</EncodingType>")), " a b+& ");
    }

    #[test]
    fn fuzz_store_listing() {
        testkit::fuzz::fuzz("store_listing", &[listing(OBJECT)], |bytes| {
            assert!(parse(bytes).is_err() || String::from_utf8_lossy(bytes).contains("ListBucketResult"));
        });
    }
}
