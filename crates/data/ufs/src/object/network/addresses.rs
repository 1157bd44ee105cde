//! Spreads new connections over all addresses of a host, and avoids those that have failed.
//!
//! A store's name stands for many front ends, each with limits of its own. The connector tries addresses in order and
//! keeps the first that responds, so with the resolver's own order all connections would go to one of them.

use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long an address that has failed is tried last.
const AVOIDANCE: Duration = Duration::from_secs(60);

tokio::task_local! {
    /// The addresses of the connection that is being made, in the order in which it tries them.
    static OFFERED: RefCell<Vec<SocketAddr>>;
}

/// Clones share what they know.
#[derive(Clone, Default)]
pub(super) struct Addresses(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    lookups: usize,
    failed_at: HashMap<IpAddr, Instant>,
}

impl Addresses {
    /// Runs `connecting`, which returns the address that it has reached. Those before it must have failed.
    pub async fn learn_from<T, E>(
        self,
        connecting: impl Future<Output = Result<T, E>>,
        peer_of: impl FnOnce(&T) -> Option<SocketAddr>,
    ) -> Result<T, E> {
        let connect = async {
            let connection = connecting.await?;
            if let Some(peer) = peer_of(&connection) {
                self.record(&OFFERED.with(RefCell::take), peer.ip());
            }
            Ok(connection)
        };
        OFFERED.scope(RefCell::default(), connect).await
    }

    fn record(&self, offered: &[SocketAddr], reached: IpAddr) {
        let position = offered.iter().position(|address| address.ip() == reached).unwrap_or(0);
        let now = Instant::now();
        self.0.lock().failed_at.extend(offered[..position].iter().map(|address| (address.ip(), now)));
    }

    /// Returns `addresses` in the order in which the next connection should try them.
    fn order(&self, mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let Some(preferred) = addresses.first().copied() else { return addresses };
        let mut state = self.0.lock();
        state.failed_at.retain(|_, time| time.elapsed() < AVOIDANCE);
        // The resolver has put the family that this host can reach first. Within one, its order may be random.
        let rank = |address: &SocketAddr| {
            let has_failed = state.failed_at.contains_key(&address.ip());
            (has_failed, address.is_ipv4() != preferred.is_ipv4())
        };
        addresses.sort_by_key(|address| (rank(address), *address));
        let best_count = addresses.partition_point(|address| rank(address) == rank(&addresses[0]));
        addresses[..best_count].rotate_left(state.lookups % best_count);
        state.lookups += 1;
        addresses
    }
}

impl Resolve for Addresses {
    fn resolve(&self, name: Name) -> Resolving {
        let this = self.clone();
        Box::pin(async move {
            let addresses = this.order(tokio::net::lookup_host((name.as_str(), 0)).await?.collect());
            OFFERED.try_with(|offered| offered.replace(addresses.clone())).ok();
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_choices(addresses: &Addresses, resolved: &[SocketAddr]) -> Vec<SocketAddr> {
        let mut firsts: Vec<_> = (0..6).map(|_| addresses.order(resolved.to_vec())[0]).collect();
        firsts.sort();
        firsts.dedup();
        firsts
    }

    #[tokio::test(start_paused = true)]
    async fn connections_take_turns_among_the_addresses_that_have_not_failed() {
        let resolved = ["127.0.0.1:0", "127.0.0.2:0", "127.0.0.3:0", "[::1]:0"].map(|text| text.parse().unwrap());
        let addresses = Addresses::default();
        assert_eq!(first_choices(&addresses, &resolved), resolved[..3]);
        addresses.record(&resolved, resolved[1].ip());
        assert_eq!(first_choices(&addresses, &resolved), resolved[1..3]);
        assert_eq!(addresses.order(resolved.to_vec()).last(), Some(&resolved[0]), "it remains the last resort");
        tokio::time::advance(AVOIDANCE).await;
        assert_eq!(first_choices(&addresses, &resolved), resolved[..3]);
    }
}
