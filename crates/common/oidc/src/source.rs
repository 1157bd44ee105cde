//! Fetches an issuer's public keys. Every address comes from the settings or the issuer, and none from a token.

use crate::Error;
use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use reqwest::{Certificate, Client};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// The source of an issuer's keys. Its files are read again for each fetch.
#[derive(Clone, Debug)]
pub struct KeySource {
    pub location: KeyLocation,
    /// Replaces the system's CAs.
    pub ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug)]
pub enum KeyLocation {
    /// The `jwks_uri` in the discovery document of this issuer.
    Discovery { issuer: String },
    /// A key set, and the file with the bearer token that it needs.
    Url { url: String, token_file: Option<PathBuf> },
}

#[derive(Debug)]
pub(crate) struct Key {
    pub(crate) id: Option<String>,
    pub(crate) public: DecodingKey,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

struct Fetcher {
    client: Client,
    token: Option<String>,
}

impl KeySource {
    /// Fails if the address or a file is unusable. It blocks, but sends no request.
    pub fn check(&self) -> Result<(), Error> {
        let (KeyLocation::Discovery { issuer: url } | KeyLocation::Url { url, .. }) = &self.location;
        if !url.starts_with("https://") {
            return Err(Error::Source(format!("keys are fetched only from https:// addresses, not from {url}")));
        }
        self.fetcher().map(drop)
    }

    pub(crate) async fn fetch(&self) -> Result<Vec<Key>, Error> {
        let source = self.clone();
        let fetcher = tokio::task::spawn_blocking(move || source.fetcher()).await.map_err(failure)??;
        let url = match &self.location {
            KeyLocation::Discovery { issuer } => fetcher.discover(issuer).await?,
            KeyLocation::Url { url, .. } => url.clone(),
        };
        let set: KeySet = fetcher.get(&url).await?;
        Ok(set.keys.into_iter().filter_map(signing_key).collect())
    }

    fn fetcher(&self) -> Result<Fetcher, Error> {
        pki::crypto::install_provider();
        let mut builder = Client::builder().https_only(true).timeout(REQUEST_TIMEOUT).user_agent("goosefs");
        if let Some(file) = &self.ca_file {
            builder = builder.tls_certs_only(Certificate::from_pem_bundle(read(file)?.as_bytes()).map_err(failure)?);
        }
        let mut token = None;
        if let KeyLocation::Url { token_file: Some(file), .. } = &self.location {
            token = Some(read(file)?);
            // A proxy for the under stores cannot reach the pod's API server.
            builder = builder.no_proxy();
        }
        Ok(Fetcher { client: builder.build().map_err(failure)?, token })
    }
}

impl Fetcher {
    async fn discover(&self, issuer: &str) -> Result<String, Error> {
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let document: Discovery = self.get(&url).await?;
        if document.issuer != issuer {
            return Err(Error::Source(format!("{url} describes the issuer {:?}, not {issuer:?}", document.issuer)));
        }
        Ok(document.jwks_uri)
    }

    async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, Error> {
        let mut request = self.client.get(url);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token.trim());
        }
        let mut response = request.send().await.and_then(reqwest::Response::error_for_status).map_err(failure)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failure)? {
            body.extend_from_slice(&chunk);
            if body.len() > DOCUMENT_BYTES_MAX {
                return Err(Error::Source(format!("{url} has more than {DOCUMENT_BYTES_MAX} bytes")));
            }
        }
        serde_json::from_slice(&body).map_err(|error| Error::Source(format!("{url} is malformed: {error}")))
    }
}

/// Returns `None` for an unusable key, which must not hide the issuer's other keys.
fn signing_key(value: Value) -> Option<Key> {
    let jwk: Jwk = serde_json::from_value(value).ok()?;
    let public = DecodingKey::from_jwk(&jwk).ok()?;
    let is_for_signatures = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
    is_for_signatures.then_some(Key { id: jwk.common.key_id, public })
}

fn read(file: &Path) -> Result<String, Error> {
    durable::read_small_text(file).map_err(|error| Error::Source(format!("cannot read {}: {error}", file.display())))
}

fn failure(error: impl std::error::Error) -> Error {
    Error::Source(types::sentence(&error))
}
