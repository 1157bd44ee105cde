//! Lets a gateway act for its users.
//!
//! Each user gets separate connections, whose SASL PLAIN handshake names that user as the authorization identity.
//! A server checks the handshake once, so every transport is covered, and a release without proxy users refuses it.

use crate::cluster::master::Master;
use crate::file_system::Shared;
use crate::{Auth, ClientConfig, FileSystem};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

/// Users whose connections are kept. An evicted user's connections close when its last handle is dropped.
const CACHED_USERS_MAX: usize = 128;

/// The clients of recent users, with the time of their last use.
#[derive(Default)]
pub(crate) struct ProxiedUsers(Mutex<HashMap<String, (FileSystem, Instant)>>);

impl FileSystem {
    /// Returns a client that acts as `user`. Cheap enough to call per request: the connections of the 128 most recent
    /// users are reused.
    ///
    /// Servers refuse its calls unless this client's own user is the superuser, or is allowed by
    /// `goosefs.master.security.impersonation.<own user>.users` or `.groups`. It never reads an under store directly,
    /// because that would bypass the permissions of `user`.
    pub fn as_user(&self, user: &str) -> FileSystem {
        if user == self.config().user && self.config().auth == Auth::Simple {
            return self.clone();
        }
        let mut users = self.shared.proxied.0.lock();
        if let Some((client, used)) = users.get_mut(user) {
            *used = Instant::now();
            return client.clone();
        }
        if users.len() >= CACHED_USERS_MAX {
            let oldest = users.values().map(|(_, used)| *used).min();
            users.retain(|_, (_, used)| Some(*used) != oldest);
        }
        let config =
            ClientConfig { user: user.to_owned(), auth: Auth::Simple, stores: Vec::new(), ..self.config().clone() };
        let config = Arc::new(config);
        let client = FileSystem { shared: Shared::new(config.clone(), Master::proxied(config, &self.shared.master)) };
        users.insert(user.to_owned(), (client.clone(), Instant::now()));
        client
    }
}
