//! Maps channel ids to users. Handshakes add entries, and each later call looks one up.
//!
//! The last [`MAX_KNOWN`] entries are saved to a file, so connected clients survive a server restart. SIMPLE
//! authentication has no secret, so trusting saved entries does not weaken it.
//!
//! The text of a user may include its asserted groups. A long one counts as several entries, which bounds the memory.

mod file;

use crate::error::Error;
use file::{ChannelFile, weight};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use types::ErrorKind;

/// Maximum number of channels that are remembered, in memory and on disk, after their handshake stream ends.
pub const MAX_KNOWN: usize = 100_000;
/// Maximum number of channels with an open handshake stream.
pub const MAX_OPEN: usize = 100_000;
/// Maximum length of a channel id, which is a header of every call. Clients send 36-byte UUIDs.
pub(crate) const MAX_ID_BYTES: usize = 128;
/// Maximum length of a user name.
pub(crate) const MAX_USER_BYTES: usize = 256;

/// The channel registry. A server has one, shared by its threads.
#[derive(Debug)]
pub struct Channels {
    table: RwLock<Table>,
    /// `None` if the registry is not persisted.
    file: Option<Mutex<ChannelFile>>,
    capacity: usize,
}

/// Invariant: `remembered` and `order` hold the same channels. `order` sorts them from the oldest handshake to the
/// newest.
#[derive(Debug, Default)]
struct Table {
    open: HashMap<Arc<str>, OpenChannel>,
    remembered: HashMap<Arc<str>, RememberedChannel>,
    order: BTreeMap<u64, Arc<str>>,
    next_sequence: u64,
    /// The total weight of the remembered channels.
    weight: usize,
}

#[derive(Debug)]
struct OpenChannel {
    user: Arc<str>,
    handshakes: u32,
    /// The user that impersonates `user`.
    proxy: Option<String>,
}

#[derive(Debug)]
struct RememberedChannel {
    user: Arc<str>,
    sequence: u64,
}

/// The reason why a registration was rejected.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum RegisterError {
    #[error("channel id {0} belongs to another user's open connection; choose a new one for each connection")]
    Taken(String),
    #[error("the limit of {MAX_OPEN} open handshakes is reached; close unused connections")]
    Full,
}

impl RegisterError {
    pub(crate) fn kind(&self) -> ErrorKind {
        match self {
            RegisterError::Taken(_) => ErrorKind::Unauthenticated,
            RegisterError::Full => ErrorKind::Full,
        }
    }
}

/// A guard for an open handshake. No other user can register the id while it exists. The channel is still remembered
/// after it is dropped.
#[derive(Debug)]
pub struct Registration {
    channels: Arc<Channels>,
    id: Arc<str>,
}

impl Channels {
    /// Creates a registry that is not persisted.
    pub fn in_memory() -> Arc<Channels> {
        Arc::new(Channels { table: RwLock::default(), file: None, capacity: MAX_KNOWN })
    }

    /// Loads the registry from `path`, creating the file if necessary. Channels survive a restart or `kill -9`. A torn
    /// final record is discarded.
    ///
    /// Errors: the file is not a channel file, or cannot be read or written. Cost: one pass over at most 2 ×
    /// [`MAX_KNOWN`] records of about 60 bytes.
    pub fn open(path: &Path) -> Result<Arc<Channels>, Error> {
        Channels::open_with(path, MAX_KNOWN)
    }

    fn open_with(path: &Path, capacity: usize) -> Result<Arc<Channels>, Error> {
        let mut table = Table::default();
        let file = ChannelFile::open(path, |id, user| table.remember(id.into(), user.into(), capacity))?;
        Ok(Arc::new(Channels { table: RwLock::new(table), file: Some(Mutex::new(file)), capacity }))
    }

    /// Maps `id` to `user`, and writes the mapping to the file before returning. Blocks for one write and occasionally
    /// for a compaction, so do not call it on an async thread.
    ///
    /// Errors: see [`RegisterError`]. A failed write is only logged, because it merely loses the channel at a restart.
    pub fn register(self: &Arc<Channels>, id: &str, user: &str) -> Result<Registration, RegisterError> {
        let (id, user): (Arc<str>, Arc<str>) = (id.into(), user.into());
        let is_new = {
            let mut table = self.table.write();
            table.open(&id, &user)?;
            table.remember(id.clone(), user.clone(), self.capacity)
        };
        let registration = Registration { channels: self.clone(), id: id.clone() };
        if is_new && let Some(file) = &self.file {
            let mut file = file.lock();
            let written = file
                .append(&id, &user)
                .and_then(|()| if file.records() > 2 * self.capacity { file.rewrite(&self.pairs()) } else { Ok(()) });
            if let Err(error) = written {
                tracing::warn!(%error, "cannot save the channel; its client must authenticate again after a restart");
            }
        }
        Ok(registration)
    }

    /// Returns the user of an open or remembered channel.
    pub fn user_of(&self, id: &str) -> Option<Arc<str>> {
        let table = self.table.read();
        match table.open.get(id) {
            Some(open) => Some(open.user.clone()),
            None => table.remembered.get(id).map(|channel| channel.user.clone()),
        }
    }

    /// Returns the proxy user that holds a channel open.
    pub(crate) fn proxy_of(&self, id: &str) -> Option<String> {
        self.table.read().open.get(id)?.proxy.clone()
    }

    /// Returns the remembered (id, user) pairs, oldest first.
    fn pairs(&self) -> Vec<(Arc<str>, Arc<str>)> {
        let table = self.table.read();
        table.order.values().filter_map(|id| Some((id.clone(), table.remembered.get(id)?.user.clone()))).collect()
    }

    /// Returns the number of channels with an open handshake.
    pub fn open_count(&self) -> usize {
        self.table.read().open.len()
    }

    /// Returns the number of remembered channels, whether open or not.
    pub fn known_count(&self) -> usize {
        self.table.read().remembered.len()
    }
}

impl Table {
    fn open(&mut self, id: &Arc<str>, user: &Arc<str>) -> Result<(), RegisterError> {
        if let Some(open) = self.open.get_mut(id) {
            if open.user != *user {
                return Err(RegisterError::Taken(id.to_string()));
            }
            open.handshakes += 1;
            return Ok(());
        }
        if self.open.len() >= MAX_OPEN {
            return Err(RegisterError::Full);
        }
        self.open.insert(id.clone(), OpenChannel { user: user.clone(), handshakes: 1, proxy: None });
        Ok(())
    }

    /// Records the channel as the newest one, and evicts the oldest beyond `capacity`. Returns whether the mapping is
    /// new and must be written.
    fn remember(&mut self, id: Arc<str>, user: Arc<str>, capacity: usize) -> bool {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        let old = self.remembered.insert(id.clone(), RememberedChannel { user: user.clone(), sequence });
        if let Some(old) = &old {
            self.order.remove(&old.sequence);
            self.weight -= weight(&old.user);
        }
        self.weight += weight(&user);
        self.order.insert(sequence, id);
        while self.weight > capacity {
            let (_, oldest) = self.order.pop_first().expect("every remembered channel is in `order`");
            self.weight -= self.remembered.remove(&oldest).map_or(0, |evicted| weight(&evicted.user));
        }
        old.is_none_or(|old| old.user != user)
    }
}

impl Registration {
    pub(crate) fn set_proxy(&self, proxy: String) {
        if let Some(open) = self.channels.table.write().open.get_mut(&self.id) {
            open.proxy = Some(proxy);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut table = self.channels.table.write();
        if let Some(open) = table.open.get_mut(&self.id) {
            open.handshakes -= 1;
            if open.handshakes == 0 {
                table.open.remove(&self.id);
            }
        }
    }
}

#[cfg(test)]
mod tests;
