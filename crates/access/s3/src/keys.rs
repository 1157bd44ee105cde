//! Fetches access keys from the master and caches them briefly.

use crate::credentials::Credentials;
use client::{AccessKeySecret, FileSystem};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use s3s::{S3Result, s3_error};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest time for which a revoked key is still accepted.
const LIFETIME: Duration = Duration::from_secs(5);

pub(crate) struct Keys {
    fs: FileSystem,
    credentials: Arc<Credentials>,
    /// Holds only keys that exist, so the master's limit on keys bounds it.
    cached: Mutex<HashMap<String, (Instant, Arc<AccessKeySecret>)>>,
}

impl Keys {
    pub fn new(fs: FileSystem, credentials: Arc<Credentials>) -> Keys {
        Keys { fs, credentials, cached: Mutex::default() }
    }

    /// Returns a key's user and secret. An expired entry is never used, even if no master answers.
    pub async fn get(&self, id: &str) -> S3Result<Arc<AccessKeySecret>> {
        let now = Instant::now();
        if let Some((_, key)) = self.cached.lock().get(id).filter(|(expires, _)| now < *expires) {
            return Ok(key.clone());
        }
        let key = self.resolve(id).await.map_err(|error| {
            tracing::warn!(error = %types::sentence(&error), "cannot look up an access key");
            s3_error!(ServiceUnavailable, "the gateway cannot look up access keys; its log has the cause")
        })?;
        let key = Arc::new(key.ok_or_else(|| {
            s3_error!(
                InvalidAccessKeyId,
                "the access key is unknown or revoked, or its user is disabled; see `goosefs s3key create`"
            )
        })?);
        let mut cached = self.cached.lock();
        cached.retain(|_, (expires, _)| now < *expires);
        cached.insert(id.to_owned(), (now + LIFETIME, key.clone()));
        Ok(key)
    }

    /// Checks that a leading master answers and accepts this gateway.
    pub async fn probe(&self) -> client::Result<()> {
        self.resolve("").await.map(drop)
    }

    fn resolve<'a>(&'a self, id: &'a str) -> BoxFuture<'a, client::Result<Option<AccessKeySecret>>> {
        Box::pin(self.credentials.with_token(move |token| Box::pin(self.fs.resolve_access_key(id, token))))
    }
}
