//! Opens an under store from its URI, properties and credentials, and checks that it is reachable.

use master_shared::error::Error;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use types::{Clock, Entropy, Secret};
use ufs::{LayerOptions, Layered, UfsError, UnderStore};

/// Opens stores, with retries and deadlines around them.
#[derive(Clone)]
pub struct Opener {
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
}

impl Opener {
    /// Opens the store at `uri`, without sending a request.
    pub fn open(
        &self,
        uri: &str,
        properties: &BTreeMap<String, String>,
        secrets: &BTreeMap<String, Secret>,
    ) -> Result<Arc<dyn UnderStore>, UfsError> {
        Ok(Arc::new(self.layered(ufs::open(uri, properties, secrets)?)))
    }

    pub(super) fn layered(&self, store: Arc<dyn UnderStore>) -> Layered {
        Layered::new(store, LayerOptions::default(), self.clock.clone(), self.entropy.clone())
    }
}

/// Checks that the store is reachable and usable, and returns its normalised URI.
pub async fn probe_store(
    opener: &Opener,
    uri: &str,
    properties: &BTreeMap<String, String>,
    secrets: &BTreeMap<String, Secret>,
) -> Result<String, Error> {
    let to_error = |err: ufs::UfsError| {
        let kind = match err.kind() {
            kind @ (types::ErrorKind::Invalid
            | types::ErrorKind::Busy
            | types::ErrorKind::Unavailable
            | types::ErrorKind::Timeout) => kind,
            _ => types::ErrorKind::Precondition,
        };
        Error::UnderStore { kind, reason: err.reason(), message: err.to_string() }
    };
    let store = opener.open(uri, properties, secrets).map_err(to_error)?;
    store.check().await.map_err(to_error)?;
    Ok(store.uri().to_owned())
}

/// Splits settings into properties and secrets. A credential is a secret even if it was passed as a property.
pub fn split_secrets(settings: HashMap<String, String>) -> (BTreeMap<String, String>, BTreeMap<String, Secret>) {
    let mut properties = BTreeMap::new();
    let mut secrets = BTreeMap::new();
    for (key, value) in settings {
        if ufs::is_secret(&key) {
            secrets.insert(key, Secret::new(value));
        } else {
            properties.insert(key, value);
        }
    }
    (properties, secrets)
}
