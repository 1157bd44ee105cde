//! Chooses the encryption and storage class of an object that continues another: the target of a rename, or the result
//! of an edit. The store would otherwise reset both to the bucket's defaults.

use super::request::Head;
use super::transport::text;
use super::{Bucket, STANDARD_CLASS};
use crate::error::{Failure, UfsError};
use http::{HeaderMap, HeaderValue};

/// The error codes of S3 and of COS for a storage class.
const CLASS_CODES: [&str; 2] = ["InvalidStorageClass", "NotSupportedStorageClass"];

/// Returns whether a store has refused a request for its storage class. MinIO reports the tier to which it has moved an
/// object as a class, but accepts no tier in a write.
pub(super) fn refuses_class(error: &UfsError) -> bool {
    matches!(error.failure(), Failure::BadRequest { words } if CLASS_CODES.iter().any(|code| words.starts_with(code)))
}

impl Bucket {
    /// Returns the headers for the target of a rename of `source`.
    pub(super) fn copy_headers(&self, source: &Head) -> HeaderMap {
        let mut headers = self.vendor_headers(source, &["storage-class", "website-redirect-location"]);
        // Responses omit the standard class, but the bucket's default may be another.
        if self.is_in_amazon_s3(source) {
            headers.entry(self.provider.header("storage-class")).or_insert(HeaderValue::from_static(STANDARD_CLASS));
        }
        headers.extend(self.kept_encryption(source));
        headers.extend(self.options.acl.clone());
        headers
    }

    /// Returns the headers for an edit of `base`. They are those of a rename, except that an archived object returns to
    /// the store's default class. Otherwise its writer could neither read the file nor continue to change it.
    pub(super) fn edit_headers(&self, base: &Head) -> HeaderMap {
        let mut headers = self.copy_headers(base);
        let name = self.provider.header("storage-class");
        if text(&headers, &name).is_some_and(|class| self.classes.needs_restore(class)) {
            headers.remove(&name);
        }
        headers
    }

    /// Keeps the KMS key of `source`. Otherwise the mount's encryption, if any, is at least as strong.
    pub(super) fn kept_encryption(&self, source: &Head) -> HeaderMap {
        if !self.encrypts() || self.has_kms_key(source) {
            return self.vendor_headers(source, &["server-side-encryption"]);
        }
        let mut headers = self.options.encryption.clone();
        headers.extend(self.options.customer_key.clone());
        headers
    }

    /// Returns whether the mount chooses an encryption for new objects.
    pub(super) fn encrypts(&self) -> bool {
        !self.options.encryption.is_empty() || !self.options.customer_key.is_empty()
    }

    pub(super) fn has_kms_key(&self, object: &Head) -> bool {
        let algorithm = text(&object.headers, &self.provider.header("server-side-encryption"));
        algorithm.is_some_and(|algorithm| algorithm.to_ascii_lowercase().contains("kms"))
    }

    /// Returns an object's vendor headers whose names continue with one of `stems`.
    pub(super) fn vendor_headers(&self, object: &Head, stems: &[&str]) -> HeaderMap {
        let prefix = self.provider.header_prefix;
        object.select(|name| {
            name.strip_prefix(prefix).is_some_and(|rest| stems.iter().any(|stem| rest.starts_with(stem)))
        })
    }
}

impl Head {
    pub(super) fn select(&self, is_wanted: impl Fn(&str) -> bool) -> HeaderMap {
        let selected = self.headers.iter().filter(|(name, _)| is_wanted(name.as_str()));
        selected.map(|(name, value)| (name.clone(), value.clone())).collect()
    }
}
