//! Checks a store's settings while a user waits. A refusal is reported at once, and a slow store is given time.

use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::{ObjectInfo, UnderStore};
use crate::target::StoreTarget;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const RETRY_DELAYS: [Duration; 3] = [Duration::from_millis(50), Duration::from_millis(150), Duration::from_millis(400)];
/// A later failure is final. This is shorter than the connect timeout, so a silent host is tried only once.
const RETRY_PERIOD: Duration = Duration::from_secs(8);
/// Shorter than a client's default timeout, so that the user gets this error.
const TIMEOUT: Duration = Duration::from_secs(25);
const SAMPLE_KEYS: usize = 100;
/// Ends the name of an S3 Express One Zone bucket, which has another endpoint and another way to sign.
const DIRECTORY_BUCKET_SUFFIX: &str = "--x-s3";

/// The findings about a store that has accepted its settings.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Verified {
    /// The normalised URI.
    pub uri: String,
    /// The URL of an object store's service.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket. The store may have corrected the configured one.
    pub region: Option<String>,
    /// The source of the credential, such as `environment variables`.
    pub credentials: String,
    /// Whether the URI has a prefix below which there is no object.
    pub is_prefix_empty: bool,
}

impl StoreTarget {
    /// Opens the store and lists one entry. An error names the endpoint, the cause and the remedy. Cancel-safe.
    pub fn verify(&self) -> BoxFuture<'_, Result<Verified, UfsError>> {
        Box::pin(async move {
            let store = crate::open(&self.uri, &self.properties, &self.secrets)?;
            let checked = timeout(TIMEOUT, check_with_retries(&*store)).await.unwrap_or_else(|_| Err(silence(&*store)));
            let region = store.as_object_store().and_then(crate::ObjectStore::region);
            // The requests may have gone to the endpoint of another region than the configured one.
            let used = region.as_ref().and_then(|region| self.in_region(region).ok()).unwrap_or_else(|| self.clone());
            let is_prefix_empty = checked.map_err(|failure| used.explain(&*store, failure))?;
            let credentials = match store.as_object_store() {
                Some(bucket) => bucket.credential_source().unwrap_or_default(),
                None => "the identity of the process".to_owned(),
            };
            let endpoint = used.endpoint;
            Ok(Verified { uri: store.uri().to_owned(), endpoint, region, credentials, is_prefix_empty })
        })
    }

    fn explain(&self, store: &dyn UnderStore, failure: Failure) -> UfsError {
        let (Some(endpoint), Some(bucket)) = (&self.endpoint, store.as_object_store()) else {
            return UfsError::new(Verb::Check, store.uri(), None, with_address_remedy(failure));
        };
        let Some(source) = bucket.credential_source() else {
            // Without a key, no request has been sent to the endpoint.
            let failure = match failure {
                Failure::BadCredential { words } => Failure::BadSetting {
                    words: format!("{words}; supply a credential, or pass --no-sign-request for a public bucket"),
                },
                other => other,
            };
            return UfsError::new(Verb::Check, store.uri(), None, failure);
        };
        let is_directory_bucket =
            crate::StoreUri::parse(&self.uri).is_ok_and(|uri| uri.bucket.ends_with(DIRECTORY_BUCKET_SUFFIX));
        let failure = match failure {
            Failure::NotFound | Failure::NoStore { .. } if is_directory_bucket => Failure::BadSetting {
                words: "directory buckets (S3 Express One Zone) are not supported; use a general purpose one"
                    .to_owned(),
            },
            Failure::NotFound => Failure::NoStore { words: "HTTP status 404".to_owned() },
            Failure::BadCredential { words } => {
                Failure::BadCredential { words: format!("{words} (credentials: {source})") }
            }
            Failure::Refused { words } => Failure::Refused { words: format!("{words} (credentials: {source})") },
            Failure::BadRequest { words } | Failure::Unsupported { words } => {
                Failure::BadRequest { words: format!("{words}; check the endpoint's scheme and port, and the region") }
            }
            other => with_address_remedy(other),
        };
        UfsError::new(Verb::Check, format!("{} at {endpoint}", store.uri()), None, failure)
    }
}

/// Returns the files among a store's first keys that are not empty, the largest first.
pub async fn sample_files(store: &dyn UnderStore) -> Result<Vec<ObjectInfo>, UfsError> {
    let mut files = store.list_recursive(&Key::root(), None, SAMPLE_KEYS).await?.entries;
    files.retain(|file| file.length > 0);
    files.sort_by_key(|file| std::cmp::Reverse(file.length));
    Ok(files)
}

fn silence(store: &dyn UnderStore) -> Failure {
    let failure = Failure::Unreachable { words: format!("no response within {TIMEOUT:?}") };
    match store.as_object_store() {
        Some(bucket) => bucket.explain_region(failure),
        None => failure,
    }
}

fn with_address_remedy(failure: Failure) -> Failure {
    let Failure::Unreachable { words } = failure else { return failure };
    Failure::Unreachable { words: format!("{words}; check the address, and that the store is running") }
}

/// Returns whether the store's prefix is empty.
async fn check_with_retries(store: &dyn UnderStore) -> Result<bool, Failure> {
    let started = Instant::now();
    let mut delays = RETRY_DELAYS.into_iter();
    loop {
        let outcome = match store.as_object_store() {
            Some(bucket) => bucket.is_prefix_empty().await,
            None => store.check().await.map(|()| false),
        };
        match (outcome, delays.next()) {
            (Err(error), Some(delay)) if error.kind().is_transient() && started.elapsed() < RETRY_PERIOD => {
                sleep(delay).await
            }
            (outcome, _) => return outcome.map_err(|error| error.failure().clone()),
        }
    }
}
