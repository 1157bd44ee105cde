//! Keeps the fields `client`, `zookeeper`, `short_circuit` and `passive_cache` accessible directly on [`GatewayConfig`].

use crate::GatewayConfig;

#[doc(hidden)]
impl std::ops::Deref for GatewayConfig {
    type Target = client::ClientOptions;

    fn deref(&self) -> &Self::Target {
        &self.cluster
    }
}

#[doc(hidden)]
impl std::ops::DerefMut for GatewayConfig {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.cluster
    }
}
