//! Keeps the fields `client`, `zookeeper`, `short_circuit` and `passive_cache` accessible directly on [`Config`].

use crate::Config;

#[doc(hidden)]
impl std::ops::Deref for Config {
    type Target = client::ClientOptions;

    fn deref(&self) -> &Self::Target {
        &self.cluster
    }
}

#[doc(hidden)]
impl std::ops::DerefMut for Config {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.cluster
    }
}
