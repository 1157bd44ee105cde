//! The options of a client. New settings go here, because [`ClientConfig`] cannot gain fields.

use crate::{ClientConfig, FileSystem, Result, Security, ZooKeeper};

/// Everything that configures a [`FileSystem`], except TLS and its credential. Start with `default()` or `from(config)`,
/// and assign to the fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientOptions {
    /// The masters, the user, timeouts, and the defaults for reads and writes.
    pub client: ClientConfig,
    /// If set, replaces [`ClientConfig::masters`] as the list of masters.
    pub zookeeper: Option<ZooKeeper>,
    /// Whether to read directly from the files of a worker on this host. On by default.
    pub short_circuit: bool,
    /// Whether a worker on this host keeps a copy of blocks that are read from other hosts. Off by default.
    pub passive_cache: bool,
    /// The name of this machine. Workers with the same `goosefs.node.name` count as local, whatever their addresses.
    pub node: Option<String>,
    /// The availability zone of this client. It prefers the workers with the same `goosefs.zone`.
    pub zone: Option<String>,
}

impl ClientOptions {
    /// Connects to the leader. Errors: as for [`FileSystem::connect_secured`].
    pub async fn connect(self, security: &Security) -> Result<FileSystem> {
        let fs = self.lazy(security);
        fs.shared.master.connect().await?;
        Ok(fs)
    }

    /// Creates a client that connects at its first call.
    pub fn lazy(self, security: &Security) -> FileSystem {
        let ClientOptions { client, zookeeper, short_circuit, passive_cache, node, zone } = self;
        let fs = FileSystem::lazy_secured(client, zookeeper, security);
        fs.set_short_circuit(short_circuit);
        fs.set_passive_cache(passive_cache);
        fs.set_node(node);
        fs.set_zone(zone.as_deref());
        fs
    }
}

impl From<ClientConfig> for ClientOptions {
    fn from(client: ClientConfig) -> ClientOptions {
        ClientOptions { client, zookeeper: None, short_circuit: true, passive_cache: false, node: None, zone: None }
    }
}

impl Default for ClientOptions {
    fn default() -> ClientOptions {
        ClientConfig::default().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn switches(fs: &FileSystem) -> [bool; 2] {
        [fs.shared.workers.native_pool.allows_short_circuit(), fs.caches_passively()]
    }

    #[tokio::test]
    async fn options_reach_the_client_and_the_users_that_it_acts_for() {
        let security = Security::default();
        let plain = FileSystem::lazy(ClientConfig::default());
        assert_eq!(switches(&ClientOptions::default().lazy(&security)), switches(&plain));

        let fs =
            ClientOptions { short_circuit: false, passive_cache: true, ..ClientOptions::default() }.lazy(&security);
        assert_eq!(switches(&fs), [false, true]);
        assert_eq!(switches(&fs.as_user("ann")), [false, true]);
    }
}
