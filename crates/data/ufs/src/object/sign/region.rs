//! The region of a bucket, which S3 corrects if it is configured wrongly.

use http::Uri;
use parking_lot::Mutex;
use std::sync::Arc;

const NAME_BYTES_MAX: usize = 63;

/// Clones share corrections.
#[derive(Clone)]
pub struct Region {
    configured: String,
    current: Arc<Mutex<String>>,
    /// Where HeadBucket is sent.
    pub bucket_url: String,
}

impl Region {
    pub fn new(name: &str, bucket_url: &str) -> Region {
        let current = Arc::new(Mutex::new(name.to_owned()));
        Region { configured: name.to_owned(), current, bucket_url: bucket_url.to_owned() }
    }

    /// Returns whether a name from a response is safe to use in a host name.
    pub fn is_valid(name: &str) -> bool {
        (1..=NAME_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    }

    pub fn current(&self) -> String {
        self.current.lock().clone()
    }

    pub fn correct(&self, name: &str) {
        let previous = std::mem::replace(&mut *self.current.lock(), name.to_owned());
        if previous != name {
            tracing::warn!(bucket = %self.bucket_url, "the bucket is in region {name}; set goosefs.underfs.s3.region");
        }
    }

    /// Moves a URL from Amazon's public HTTPS endpoint of the configured region to that of the region `name`. Requests
    /// for any other endpoint stay there.
    pub fn relocate(&self, uri: &Uri, name: &str) -> Option<Uri> {
        if name == self.configured || uri.scheme_str() != Some("https") {
            return None;
        }
        let (service, country) =
            uri.authority()?.as_str().rsplit_once(&format!(".{}.amazonaws.com", self.configured))?;
        let label = service.trim_end_matches(".dualstack").rsplit('.').next()?;
        if !matches!(label, "s3" | "s3-fips") || !matches!(country, "" | ".cn") {
            return None;
        }
        format!("https://{service}.{name}.amazonaws.com{country}{}", uri.path_and_query()?).parse().ok()
    }
}
