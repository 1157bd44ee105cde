//! Bounds the number and the duration of connections that have not authenticated yet.
//!
//! At the limit, a new connection displaces the oldest one of the address that has the most. Refusing the new one
//! instead would let stalled connections lock out real clients.

use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

const PENDING_MAX: usize = 512;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The pending handshakes of one listener. Cheap to clone.
#[derive(Clone, Default, Debug)]
pub struct Handshakes(Arc<Mutex<Table>>);

#[derive(Default, Debug)]
struct Table {
    last_id: u64,
    count: usize,
    /// The key is `None` for clients of a UNIX socket.
    by_address: HashMap<Option<IpAddr>, BTreeMap<u64, CancellationToken>>,
}

/// One pending handshake. Dropping it frees its slot.
#[derive(Debug)]
pub struct Handshake {
    all: Handshakes,
    address: Option<IpAddr>,
    id: u64,
    deadline: Instant,
    displaced: CancellationToken,
}

impl Handshakes {
    pub fn begin(&self, address: Option<IpAddr>) -> Handshake {
        let mut table = self.0.lock();
        if table.count >= PENDING_MAX {
            table.displace_one();
        }
        table.last_id += 1;
        table.count += 1;
        let (id, displaced) = (table.last_id, CancellationToken::new());
        table.by_address.entry(address).or_default().insert(id, displaced.clone());
        Handshake { all: self.clone(), address, id, deadline: Instant::now() + TIMEOUT, displaced }
    }
}

impl Table {
    fn displace_one(&mut self) {
        let candidates = self.by_address.iter().filter_map(|(address, pending)| {
            pending.first_key_value().map(|(oldest, _)| (pending.len(), Reverse(*oldest), *address))
        });
        if let Some(displaced) = candidates.max().and_then(|(_, Reverse(id), address)| self.remove(address, id)) {
            displaced.cancel();
        }
    }

    fn remove(&mut self, address: Option<IpAddr>, id: u64) -> Option<CancellationToken> {
        let pending = self.by_address.get_mut(&address)?;
        let removed = pending.remove(&id)?;
        if pending.is_empty() {
            self.by_address.remove(&address);
        }
        self.count -= 1;
        Some(removed)
    }
}

impl Handshake {
    /// Runs a step of the handshake. Returns `None` if the handshake times out or is displaced first.
    pub async fn limit<T>(&self, step: impl Future<Output = T>) -> Option<T> {
        timeout_at(self.deadline, self.displaced.run_until_cancelled(step)).await.ok().flatten()
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.all.0.lock().remove(self.address, self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_displaces_only_its_own_handshakes() {
        let all = Handshakes::default();
        let slow_client = all.begin(Some([10, 0, 0, 1].into()));
        let flood: Vec<_> = (0..3 * PENDING_MAX).map(|_| all.begin(Some([10, 0, 0, 2].into()))).collect();
        assert_eq!(all.0.lock().count, PENDING_MAX);
        assert_eq!(flood[0].limit(async {}).await, None);
        assert_eq!(slow_client.limit(async {}).await, Some(()));
        assert_eq!(slow_client.limit(std::future::pending::<()>()).await, None);
        drop((flood, slow_client));
        assert!(all.0.lock().by_address.is_empty());
    }
}
