//! Google Cloud Storage (GCS), over its XML API.

pub(super) mod folders;

use super::options::BucketOptions;
use super::provider::Provider;
use super::request::Call;
use super::s3::{Address, Credential, endpoint_url, normalized_url};
use super::sign::{Region, Signer, SigningTransport, Variant};
use super::{ObjectStore, credential, network};
use crate::error::{Failure, UfsError, Verb};
use crate::property::{CredentialSource, Properties, Setting};
use bytes::Bytes;
use http::Response;
use types::Fingerprint;

const ENDPOINT_DEFAULT: &str = "https://storage.googleapis.com";
/// GCS accepts this region in a signature for any bucket.
const REGION: &str = "auto";

impl ObjectStore {
    /// Opens a GCS bucket without sending a request. Fails on unusable settings.
    pub(crate) fn gcs(properties: &Properties<'_>) -> Result<ObjectStore, UfsError> {
        let uri = properties.uri;
        let refuse = |reason: String| properties.refuse(reason);
        let address = Address::new(REGION.to_owned(), endpoint(properties)?, &uri.bucket, true);
        let options = BucketOptions::from_properties(properties, &Provider::GCS)?;
        let network = network::client(&address.url, options.proxy.as_ref()).map_err(refuse)?;
        let key = Credential::from_properties(properties)?;
        let signer = match (&key, properties.text(Setting::KeyFile)) {
            _ if options.credential_sources == [CredentialSource::Anonymous] => Signer::Anonymous,
            (Some(_), Some(_)) => {
                return Err(properties.invalid(Setting::KeyFile, "and an HMAC key are both set; remove one"));
            }
            (Some(key), None) => {
                let region = Region::new(REGION, &address.url);
                Signer::V4 { keys: Some(credential::fixed(key)), variant: Variant::Gcs, region }
            }
            (None, key_file) => credential::google(credential::context(&network), key_file),
        };
        Ok(address.open(uri, SigningTransport { network, signer, options }, key.as_ref()))
    }
}

pub(super) fn endpoint(properties: &Properties<'_>) -> Result<String, UfsError> {
    let url = endpoint_url(properties, properties.text(Setting::Endpoint).unwrap_or(ENDPOINT_DEFAULT))?;
    normalized_url(&url).map_err(|reason| properties.refuse(reason))
}

impl Call<'_> {
    /// Sends the request on condition that the object stays at its current generation, which must have the ETag
    /// `expected`. GCS compares ETags only for reads.
    pub(super) async fn send_if_generation(&self, expected: &Fingerprint) -> Result<Response<Bytes>, UfsError> {
        let bucket = self.bucket;
        let head = match bucket.head(self.verb, self.key).await? {
            Some(head) => head,
            None if self.verb == Verb::Delete => return Err(self.error(Failure::NotFound)),
            None => {
                return Err(self.error(Failure::Changed { expected: expected.to_string(), found: "nothing".into() }));
            }
        };
        let found = head.version.fingerprint.as_ref();
        if found != Some(expected) {
            return Err(bucket.changed_error(self.verb, self.key, expected, found));
        }
        let generation = head.headers.get("x-goog-generation").ok_or_else(|| self.malformed("it has no generation"))?;
        self.clone().vendor_header("if-generation-match", generation).send().await
    }
}
