//! Opens an under store from its URI, properties and credentials, and checks that it is reachable.

use master_shared::error::Error;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use types::{Clock, Entropy, ErrorKind, Secret};
use ufs::{LayerOptions, Layered, StoreTarget, UfsError, UnderStore, Verified};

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
        Ok(Arc::new(self.layered(ufs::open(uri, properties, secrets)?, LayerOptions::default())))
    }

    pub(super) fn layered(&self, store: Arc<dyn UnderStore>, options: LayerOptions) -> Layered {
        Layered::new(store, options, self.clock.clone(), self.entropy.clone())
    }
}

/// Checks that the store is reachable and usable.
pub async fn probe_store(target: &StoreTarget) -> Result<Verified, Error> {
    target.verify().await.map_err(settings_error)
}

/// Converts the error of resolving or checking a store's settings.
pub fn settings_error(error: UfsError) -> Error {
    let kind = match error.kind() {
        kind @ (ErrorKind::Invalid | ErrorKind::Busy | ErrorKind::Unavailable | ErrorKind::Timeout) => kind,
        _ => ErrorKind::Precondition,
    };
    Error::UnderStore { kind, reason: error.reason(), message: error.to_string() }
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
