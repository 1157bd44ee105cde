//! Chooses a credential provider and obtains its key, with retries.
//!
//! The chain skips only providers that are not configured. Skipping one that fails would sign requests with a different
//! identity, such as the node's role instead of the pod's.

use crate::object::fail::with_causes;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, ErrorKind, ProvideCredential, ProvideCredentialDyn, Result};
use std::time::Duration;

/// Delays before the second and third attempt.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];
/// Limit for all attempts at one provider.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// The access key of one cloud.
pub trait SigningKey: Send + Sync + Unpin + 'static {
    /// An empty key comes from a variable or secret that is not set.
    fn is_empty(&self) -> bool;

    /// Returns whether both keys sign alike.
    fn is_same(&self, other: &Self) -> bool;

    /// Removes and returns the expiry time. reqsign's signers refuse a key up to an hour before it.
    fn take_expiry(&mut self) -> Option<Timestamp>;
}

/// The reason why no key could be obtained.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct NoKey {
    /// Names the provider and the cause.
    pub message: String,
    /// Whether a retry may succeed without a change of configuration.
    pub is_transient: bool,
}

/// How to detect whether a provider is configured.
enum Presence {
    /// The provider is configured if it returns a key or an error.
    Reported,
    /// The provider is configured if one of these environment variables is set.
    Variables(&'static [&'static str]),
    /// The provider is configured only if it returns a key, because a metadata service fails on every host outside its
    /// cloud.
    Probed,
}

pub struct Provider<K> {
    name: &'static str,
    presence: Presence,
    source: Box<dyn ProvideCredentialDyn<Credential = K>>,
}

impl<K: SigningKey> Provider<K> {
    pub fn new(name: &'static str, source: impl ProvideCredential<Credential = K>) -> Provider<K> {
        Provider { name, presence: Presence::Reported, source: Box::new(source) }
    }

    pub fn configured_by(self, variables: &'static [&'static str]) -> Provider<K> {
        Provider { presence: Presence::Variables(variables), ..self }
    }

    pub fn probed(self) -> Provider<K> {
        Provider { presence: Presence::Probed, ..self }
    }

    /// Returns `None` if the provider is not configured.
    async fn load(&self, context: &Context) -> Result<Option<K>> {
        let Presence::Variables(variables) = self.presence else { return self.load_with_retries(context).await };
        let is_set = |name: &&&str| context.env_var(name).is_some_and(|value| !value.is_empty());
        let Some(variable) = variables.iter().find(is_set) else { return Ok(None) };
        let incomplete =
            || Error::config_invalid(format!("{variable} is set, but the role or another variable is not"));
        self.load_with_retries(context).await?.ok_or_else(incomplete).map(Some)
    }

    async fn load_with_retries(&self, context: &Context) -> Result<Option<K>> {
        let attempts = async {
            for delay in RETRY_DELAYS {
                match self.source.provide_credential_dyn(context).await {
                    Err(error) if is_transient(&error) => tokio::time::sleep(delay).await,
                    outcome => return outcome,
                }
            }
            self.source.provide_credential_dyn(context).await
        };
        let outcome = tokio::time::timeout(TIMEOUT, attempts).await;
        let key = outcome.map_err(|_| Error::unexpected(format!("no key within {TIMEOUT:?}")))??;
        Ok(key.filter(|key| !key.is_empty()))
    }

    fn failure(&self, error: &Error) -> NoKey {
        let details =
            error.context().iter().filter(|entry| entry.starts_with("http_status:") || entry.starts_with("file:"));
        let summary = details.fold(format!("{}: {error}", self.name), |text, detail| format!("{text} ({detail})"));
        NoKey { message: with_causes(&summary, std::error::Error::source(error)), is_transient: is_transient(error) }
    }
}

/// reqsign does not mark status 429 or any failure of Tencent's token service as retryable; they are `Unexpected`. It
/// takes an identity provider that Amazon could not reach for an invalid token.
fn is_transient(error: &Error) -> bool {
    error.is_retryable()
        || error.kind() == ErrorKind::Unexpected
        || error.context().iter().any(|entry| entry == "error_code: IDPCommunicationError")
}

pub struct Chain<K> {
    providers: Vec<Provider<K>>,
    /// The provider of the first key, which also gives all later ones.
    chosen: Option<usize>,
}

impl<K: SigningKey> Chain<K> {
    pub fn new(providers: Vec<Provider<K>>) -> Chain<K> {
        Chain { providers, chosen: None }
    }

    /// Returns a key and the name of its provider.
    pub async fn load(&mut self, context: &Context) -> std::result::Result<(K, &'static str), NoKey> {
        if let Some(provider) = self.chosen.map(|index| &self.providers[index]) {
            let key = provider.load(context).await;
            let key = key.and_then(|key| key.ok_or_else(|| Error::unexpected("it no longer offers a key")));
            return key.map(|key| (key, provider.name)).map_err(|error| provider.failure(&error));
        }
        let mut tried = Vec::new();
        for (index, provider) in self.providers.iter().enumerate() {
            match provider.load(context).await {
                Ok(Some(key)) => {
                    self.chosen = Some(index);
                    return Ok((key, provider.name));
                }
                Ok(None) => tried.push(provider.name.to_owned()),
                Err(error) if matches!(provider.presence, Presence::Probed) => {
                    tried.push(provider.failure(&error).message)
                }
                Err(error) => return Err(provider.failure(&error)),
            }
        }
        Err(NoKey { message: format!("tried {}", tried.join(", ")), is_transient: false })
    }
}
