//! The region of a bucket, which S3 corrects if it is configured wrongly.

use crate::error::Failure;
use crate::object::credential::amazon_endpoint;
use http::Uri;
use parking_lot::Mutex;
use std::sync::Arc;

const NAME_BYTES_MAX: usize = 63;

/// Clones share corrections.
#[derive(Clone, Debug)]
pub struct Region {
    configured: String,
    current: Arc<Mutex<Current>>,
    /// Where HeadBucket is sent.
    pub bucket_url: String,
}

#[derive(Debug)]
struct Current {
    name: String,
    source: Source,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Source {
    /// The settings or the store have named the region.
    Named,
    Default,
    /// The bucket is assumed to be in the region of this host.
    Instance,
}

impl Region {
    pub fn new(name: &str, bucket_url: &str) -> Region {
        let current = Arc::new(Mutex::new(Current { name: name.to_owned(), source: Source::Named }));
        Region { configured: name.to_owned(), current, bucket_url: bucket_url.to_owned() }
    }

    /// Marks the region as a default, for want of a configured one.
    pub fn into_default(self) -> Region {
        self.current.lock().source = Source::Default;
        self
    }

    pub fn is_default(&self) -> bool {
        self.current.lock().source == Source::Default
    }

    /// Replaces the default with the region of this host, which may be the only one that its network reaches.
    pub fn assume_instance(&self, name: &str) {
        let mut current = self.current.lock();
        if current.source == Source::Default && Region::is_valid(name) {
            *current = Current { name: name.to_owned(), source: Source::Instance };
        }
    }

    /// Adds the remedy for a guessed region to the description of a failure to reach the store.
    pub fn explain(&self, failure: Failure) -> Failure {
        let current = self.current.lock();
        let guess = match current.source {
            Source::Named => return failure,
            Source::Default => "a default",
            Source::Instance => "that of this instance",
        };
        let Failure::Unreachable { words } = failure else { return failure };
        let remedy = "name the bucket's region with --region";
        Failure::Unreachable { words: format!("{words}; the region {} is only {guess}, so {remedy}", current.name) }
    }

    /// Returns whether a name from a response is safe to use in a host name.
    pub fn is_valid(name: &str) -> bool {
        (1..=NAME_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    }

    pub fn current(&self) -> String {
        self.current.lock().name.clone()
    }

    pub fn correct(&self, name: &str) {
        let named = Current { name: name.to_owned(), source: Source::Named };
        let previous = std::mem::replace(&mut *self.current.lock(), named);
        if previous.name != name {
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
        let endpoint = match country {
            // The default region gives way to an instance's, which may be in another partition.
            "" => amazon_endpoint(service, name),
            _ => format!("https://{service}.{name}.amazonaws.com{country}"),
        };
        format!("{endpoint}{}", uri.path_and_query()?).parse().ok()
    }
}
