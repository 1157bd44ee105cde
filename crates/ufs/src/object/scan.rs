//! Stateless listing of a bucket: each call starts after a key and keeps no cursor. The keys are raw, so they need not
//! be valid GooseFS paths.

use super::storage_class::StorageClasses;
use super::{Bucket, fingerprint_of, xml};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::version::{ObjectVersion, VERSION_BATCH_MAX, VersionPage};
use http::Method;
use opendal::raw::percent_decode_path;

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

impl Bucket {
    /// Returns up to `limit` entries that begin with `prefix` and sort after `after`.
    pub(super) async fn scan(
        &self,
        verb: Verb,
        prefix: &Key,
        depth: Depth,
        after: Option<&str>,
        limit: usize,
    ) -> Result<VersionPage, UfsError> {
        let full_prefix = format!("{}{prefix}", self.prefix);
        let mut base = self.bucket_call(verb, Method::GET, prefix);
        let (start_name, next_name) = match self.provider.has_list_v2 {
            true => {
                base = base.query("list-type", "2");
                ("start-after", "continuation-token")
            }
            false => ("marker", "marker"),
        };
        if !full_prefix.is_empty() {
            base = base.query("prefix", &full_prefix);
        }
        if depth == Depth::Level {
            base = base.query("delimiter", "/");
        }
        let mut position = after.filter(|after| *after > prefix.as_str()).map(|after| {
            // Unlike the `marker` parameter of COS, S3's `start-after` does not skip the keys below a common prefix.
            // Appending the highest code point skips them.
            let skips_subtree = self.provider.has_list_v2 && depth == Depth::Level && after.ends_with('/');
            (start_name, format!("{}{after}{}", self.prefix, if skips_subtree { "\u{10FFFF}" } else { "" }))
        });
        let mut objects: Vec<ObjectVersion> = Vec::new();
        loop {
            let max_keys = (limit - objects.len()).clamp(MAX_KEYS_MIN, VERSION_BATCH_MAX);
            let mut call = base.clone().query("encoding-type", "url").query("max-keys", &max_keys.to_string());
            if let Some((name, value)) = &position {
                call = call.query(name, value);
            }
            let (entries, next) =
                parse(call.send().await?.body(), &self.classes).map_err(|reason| call.malformed(&reason))?;
            for mut entry in entries {
                if !entry.key.starts_with(&full_prefix) {
                    return Err(call.malformed(&format!("the key {:?} is outside the listed prefix", entry.key)));
                }
                // Only a listing of one level has common prefixes, which have no fingerprint.
                if depth == Depth::Tree && self.provider.has_accelerated_buckets && entry.fingerprint.is_none() {
                    let message = "the bucket does not list recursively, so it seems to be metadata-accelerated; allow \
                                 HeadBucket, or set goosefs.underfs.cos.metadata.acceleration=true";
                    return Err(call.error(Failure::BadSetting { words: message.to_owned() }));
                }
                entry.key.drain(..self.prefix.len());
                if after.is_none_or(|after| entry.key.as_str() > after) {
                    objects.push(entry);
                }
            }
            objects.sort_by(|a, b| a.key.cmp(&b.key));
            objects.dedup_by(|a, b| a.key == b.key);
            if next.is_none() || objects.len() >= limit {
                let more = next.is_some() || objects.len() > limit;
                objects.truncate(limit);
                return Ok(VersionPage { objects, more });
            }
            let next = next.map(|next| (next_name, next));
            if next == position {
                return Err(call.malformed("the listing does not advance"));
            }
            position = next;
        }
    }

    /// Returns whether any key begins with `dir`. Unlike HEAD, this fails if the bucket is missing.
    pub(super) async fn has_dir(&self, verb: Verb, dir: &Key) -> Result<bool, UfsError> {
        Ok(!self.scan(verb, dir, Depth::Tree, None, 1).await?.objects.is_empty())
    }
}

/// Returns the entries of one response, with full keys, and the position at which the listing continues. Records
/// their storage classes in `classes`.
fn parse(body: &[u8], classes: &StorageClasses) -> Result<(Vec<ObjectVersion>, Option<String>), String> {
    let listing: xml::Listing = xml::parse("ListBucketResult", body)?;
    let is_encoded = listing.encoding_type == "url";
    let decode = |key: String| if is_encoded { percent_decode_path(&key.replace('+', " ")) } else { key };
    let next = [listing.next_continuation_token, decode(listing.next_marker)].into_iter().find(|next| !next.is_empty());
    if listing.is_truncated == Some(true) && next.is_none() {
        return Err("the listing is truncated but has no continuation token".into());
    }
    let entry = |key, length, mtime_ns, tag: Option<&str>| {
        let fingerprint = fingerprint_of(tag, mtime_ns, length);
        ObjectVersion { key: decode(key), length, mtime_ns, fingerprint, version_id: None }
    };
    let objects = listing.contents.into_iter().map(|object| {
        let version =
            entry(object.key, object.size, xml::time_ns(object.last_modified.as_deref()), object.e_tag.as_deref());
        classes.record_listed(&version, object.storage_class.as_deref());
        version
    });
    let prefixes = listing.common_prefixes.into_iter().map(|common| entry(common.prefix, 0, None, None));
    Ok((objects.chain(prefixes).collect(), next.filter(|_| listing.is_truncated != Some(false))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: &str = "<Contents><Key> a+b%2B&amp; </Key><Size>1</Size><ETag>\"t\"</ETag></Contents>";

    fn parse(body: &[u8]) -> Result<(Vec<ObjectVersion>, Option<String>), String> {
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
    fn other_documents_are_not_empty_listings() {
        for body in ["", "<html><body>Sign in</body></html>", "<ListAllMyBucketsResult/>", "<ListBucketResult>", "{}"] {
            assert!(parse(body.as_bytes()).is_err(), "{body}");
        }
    }

    #[test]
    fn keys_are_decoded_only_if_the_store_encoded_them() {
        let key = |content: &str| parse(&listing(content)).expect("a listing").0.remove(0).key;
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
