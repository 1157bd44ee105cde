//! Lets a gateway act for its users.
//!
//! Each user gets separate connections, whose SASL PLAIN handshake names that user as the authorization identity.
//! A server checks the handshake once, so every transport is covered, and a release without proxy users refuses it.
//! Asserted groups are part of the handshake too, so a user gets connections for each list of groups.

use crate::cluster::master::Master;
use crate::file_system::Shared;
use crate::{Auth, ClientConfig, FileSystem};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;

/// Users whose connections are kept. An evicted user's connections close when its last handle is dropped.
const CACHED_USERS_MAX: usize = 128;

/// The clients of recent users, with the time of their last use.
#[derive(Default)]
pub(crate) struct ProxiedUsers(Mutex<Vec<(FileSystem, Instant)>>);

impl FileSystem {
    /// Returns a client that acts as `user`. Cheap enough to call per request: the connections of the 128 most recent
    /// users are reused.
    ///
    /// Servers refuse its calls unless this client's own user is the superuser, or is allowed by
    /// `goosefs.master.security.impersonation.<own user>.users` or `.groups`. It never reads an under store directly,
    /// because that would bypass the permissions of `user`.
    pub fn as_user(&self, user: &str) -> FileSystem {
        // With TLS, this client's own user is the holder of its credential, whatever the configuration says.
        if self.acts_as(user, None) && self.config().auth == Auth::Simple && !self.security().dials_tls() {
            return self.clone();
        }
        self.proxied(user, None)
    }

    /// Like [`FileSystem::as_user`], but masters and workers check permissions with `groups` instead of their
    /// operating system's. The first one is the primary group, and the user's journaled groups are added. Servers of
    /// earlier releases ignore the groups.
    ///
    /// This client's user must be the superuser or a proxy for `user`, even if it is `user` itself. Membership of the
    /// supergroup can be neither gained nor lost. Calls fail with `Denied` above 4,096 groups, 255 bytes per name or
    /// 63 KiB in total.
    pub fn as_user_in_groups(&self, user: &str, groups: &[String]) -> FileSystem {
        self.proxied(user, Some(groups))
    }

    fn acts_as(&self, user: &str, groups: Option<&[String]>) -> bool {
        self.config().user == user && self.shared.master.login().groups() == groups
    }

    fn proxied(&self, user: &str, groups: Option<&[String]>) -> FileSystem {
        let mut users = self.shared.proxied.0.lock();
        if let Some((client, used)) = users.iter_mut().find(|(client, _)| client.acts_as(user, groups)) {
            *used = Instant::now();
            return FileSystem { shared: client.shared.clone(), ..*self };
        }
        if users.len() >= CACHED_USERS_MAX {
            let oldest = users.iter().map(|(_, used)| *used).min();
            users.retain(|(_, used)| Some(*used) != oldest);
        }
        let config =
            ClientConfig { user: user.to_owned(), auth: Auth::Simple, stores: Vec::new(), ..self.config().clone() };
        let config = Arc::new(config);
        let master = Master::proxied(config.clone(), groups, &self.shared.master);
        let client = FileSystem { shared: Shared::new(config, master), ..*self };
        client.shared.workers.share_ring_with(&self.shared.workers);
        client.set_short_circuit(self.shared.workers.native_pool.allows_short_circuit());
        client.set_passive_cache(self.caches_passively());
        client.set_zone(self.shared.workers.zone());
        client.set_node(self.shared.workers.node.get().map(|node| node.name.clone()));
        users.push((client.clone(), Instant::now()));
        client
    }
}
