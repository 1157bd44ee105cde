//! Signs every request to a bucket.

mod azure;
mod recover;
mod region;
#[cfg(test)]
mod tests;
mod v4;

pub(super) use region::Region;
pub(super) use v4::Variant;

use super::clock::StoreClock;
use super::credential::{KeyCache, KeySource, NoKey};
use super::fail::{unreachable, with_causes};
use super::network::{Body, Chunks, Transport};
use super::options::BucketOptions;
use crate::error::Failure;
use crate::percent::RESERVED;
use async_trait::async_trait;
use http::header::{AUTHORIZATION, HOST, RANGE};
use http::{HeaderMap, HeaderValue, Request, Response, request};
use percent_encoding::utf8_percent_encode;
use reqsign_core::SignRequest;
use reqsign_core::time::Timestamp;
use std::sync::Arc;

pub(super) enum Signer {
    Anonymous,
    /// Without keys, requests are unsigned but still follow the bucket's region.
    V4 {
        keys: Option<Arc<KeyCache<reqsign_aws_v4::Credential>>>,
        variant: Variant,
        region: Region,
    },
    Tencent(Arc<KeyCache<reqsign_tencent_cos::Credential>>),
    Oss {
        keys: Arc<KeyCache<reqsign_aliyun_oss::Credential>>,
        signer: reqsign_aliyun_oss::RequestSigner,
    },
    Google(Arc<KeyCache<reqsign_google::Token>>),
    Azure {
        keys: Arc<KeyCache<reqsign_azure_storage::Credential>>,
        container: String,
    },
}

/// The inputs of a signature that a refusal can correct.
pub(super) struct Attempt {
    time: Timestamp,
    /// Empty if the signature names no region.
    region: String,
    key_generation: u64,
}

impl Signer {
    /// Obtains the key before a default region is used, because an instance's role brings a region with it.
    async fn settle_region(&self) -> Result<(), Failure> {
        if let Signer::V4 { keys: Some(keys), region, .. } = self
            && region.is_default()
        {
            Box::pin(keys.get()).await.map_err(|cause| region.explain(no_key(cause)))?;
        }
        Ok(())
    }

    pub fn first_attempt(&self) -> Attempt {
        Attempt {
            time: self.clock().and_then(|clock| clock.corrected_time()).unwrap_or_else(Timestamp::now),
            region: if let Signer::V4 { region, .. } = self { region.current() } else { String::new() },
            key_generation: self.key_generation(),
        }
    }

    pub async fn sign(&self, parts: &mut request::Parts, attempt: &Attempt) -> Result<(), Failure> {
        let signed = match self {
            Signer::Anonymous | Signer::V4 { keys: None, .. } => Ok(()),
            Signer::V4 { keys: Some(keys), variant, .. } => {
                let key = keys.get().await.map_err(no_key)?;
                variant.sign(parts, &key, &attempt.region, attempt.time)
            }
            Signer::Tencent(keys) => {
                let key = keys.get().await.map_err(no_key)?;
                // Buckets in strict signature mode require a signed Host and token. reqsign adds the token too late.
                insert_host(parts);
                if let Some(token) = &key.security_token {
                    parts.headers.insert("x-cos-security-token", sensitive(token).map_err(|error| unusable(&error))?);
                }
                reqsign_tencent_cos::RequestSigner::new().sign_request(keys.context(), parts, Some(&key), None).await
            }
            Signer::Oss { keys, signer } => {
                let key = keys.get().await.map_err(no_key)?;
                // Otherwise the signature's list of additional headers could be empty.
                insert_host(parts);
                signer.sign_request(keys.context(), parts, Some(&key), None).await
            }
            Signer::Azure { keys, container } => {
                let key = keys.get().await.map_err(no_key)?;
                Box::pin(azure::sign(keys.context(), parts, &key, container)).await
            }
            Signer::Google(keys) => {
                let token = keys.get().await.map_err(no_key)?;
                sensitive(&format!("Bearer {}", token.access_token)).map(|value| {
                    parts.headers.insert(AUTHORIZATION, value);
                })
            }
        };
        signed.map_err(|error| unusable(&error))
    }

    /// Returns whether signatures use the time of their [`Attempt`]. reqsign's other signers read the host's clock.
    fn takes_time(&self) -> bool {
        matches!(self, Signer::V4 { keys: Some(_), .. })
    }

    /// Returns the store's clock if signatures have a time.
    fn clock(&self) -> Option<&Arc<StoreClock>> {
        match self {
            Signer::Anonymous | Signer::V4 { keys: None, .. } | Signer::Google(_) => None,
            Signer::Azure { keys, .. } => Some(keys.clock()),
            Signer::V4 { keys: Some(keys), .. } => Some(keys.clock()),
            Signer::Tencent(keys) => Some(keys.clock()),
            Signer::Oss { keys, .. } => Some(keys.clock()),
        }
    }

    pub(super) fn s3_region(&self) -> Option<&Region> {
        if let Signer::V4 { variant: Variant::S3, region, .. } = self { Some(region) } else { None }
    }

    pub fn key_source(&self) -> KeySource {
        match self {
            Signer::Anonymous | Signer::V4 { keys: None, .. } => Arc::new("none (unsigned requests)".to_owned().into()),
            Signer::V4 { keys: Some(keys), .. } => keys.source(),
            Signer::Tencent(keys) => keys.source(),
            Signer::Oss { keys, .. } => keys.source(),
            Signer::Google(keys) => keys.source(),
            Signer::Azure { keys, .. } => keys.source(),
        }
    }

    fn key_generation(&self) -> u64 {
        match self {
            Signer::Anonymous | Signer::V4 { keys: None, .. } => 0,
            Signer::V4 { keys: Some(keys), .. } => keys.generation(),
            Signer::Tencent(keys) => keys.generation(),
            Signer::Oss { keys, .. } => keys.generation(),
            Signer::Google(keys) => keys.generation(),
            Signer::Azure { keys, .. } => keys.generation(),
        }
    }

    /// Returns whether another key has replaced the refused one.
    async fn replace_key(&self, generation: u64) -> bool {
        match self {
            Signer::Anonymous | Signer::V4 { keys: None, .. } => false,
            Signer::V4 { keys: Some(keys), .. } => keys.replace(generation).await,
            Signer::Tencent(keys) => keys.replace(generation).await,
            Signer::Oss { keys, .. } => keys.replace(generation).await,
            Signer::Google(keys) => keys.replace(generation).await,
            Signer::Azure { keys, .. } => keys.replace(generation).await,
        }
    }
}

fn no_key(cause: NoKey) -> Failure {
    if cause.is_transient { unreachable("cannot obtain a credential", &cause) } else { unusable(&cause) }
}

/// Describes a request that cannot be signed until the configuration changes.
fn unusable(cause: &(dyn std::error::Error + 'static)) -> Failure {
    Failure::BadCredential { words: with_causes("no usable credential", Some(cause)) }
}

pub(super) struct SigningTransport {
    pub network: Arc<dyn Transport>,
    pub signer: Signer,
    pub options: BucketOptions,
}

#[async_trait]
impl Transport for SigningTransport {
    async fn fetch(&self, request: Request<Chunks>) -> Result<Response<Body>, Failure> {
        self.signer.settle_region().await?;
        let attempt = self.signer.first_attempt();
        let sent = self.send_signed(request.clone(), &attempt).await;
        let response = sent.map_err(|failure| match self.signer.s3_region() {
            Some(region) => region.explain(failure),
            None => failure,
        })?;
        if recover::is_refusal(response.status()) {
            return Box::pin(self.recover(&request, attempt, response)).await;
        }
        if let Some(clock) = self.signer.clock() {
            clock.forget_refusal();
        }
        Ok(response)
    }
}

impl SigningTransport {
    async fn send_signed(&self, request: Request<Chunks>, attempt: &Attempt) -> Result<Response<Body>, Failure> {
        let (mut parts, body) = request.into_parts();
        parts.headers.extend(self.options.request_payer.clone());
        // By default, OSS responds to a range past the end with the whole object.
        if matches!(self.signer, Signer::Oss { .. }) && parts.headers.contains_key(RANGE) {
            parts.headers.insert("x-oss-range-behavior", HeaderValue::from_static("standard"));
        }
        if let Some(uri) = self.signer.s3_region().and_then(|region| region.relocate(&parts.uri, &attempt.region)) {
            parts.uri = uri;
        }
        // A copy can carry over any bytes, as in Content-Disposition. reqsign accepts only ASCII.
        let signs_bytes = matches!(self.signer, Signer::V4 { variant: Variant::Gcs, .. });
        let all = parts.headers.iter().map(|(name, value)| (name.clone(), value.clone()));
        let (signable, unsignable): (HeaderMap, HeaderMap) =
            all.partition(|(_, value)| signs_bytes || value.to_str().is_ok());
        parts.headers = signable;
        self.signer.sign(&mut parts, attempt).await?;
        parts.headers.extend(unsignable);
        // The client derives Host from the URL; some HTTP/2 servers reject it as a header.
        parts.headers.remove(HOST);
        self.network.fetch(Request::from_parts(parts, body)).await
    }
}

/// Percent-encodes all but the unreserved characters of RFC 3986.
fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn insert_host(parts: &mut request::Parts) {
    if let Some(host) = parts.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
        parts.headers.insert(HOST, host);
    }
}

fn sensitive(text: &str) -> reqsign_core::Result<HeaderValue> {
    let mut value = HeaderValue::from_str(text)?;
    value.set_sensitive(true);
    Ok(value)
}
