//! The S3 gateways that have recently sent a heartbeat to this master.

use crate::error::Error;
use proto::admin::Server;
use std::collections::BTreeMap;
use std::time::Duration;
use types::Monotonic;

/// A gateway is dropped from the list after this long without a heartbeat.
const TIMEOUT: Duration = Duration::from_secs(30);
const GATEWAYS_MAX: usize = 1_000;

/// Each gateway's last heartbeat and its time, by address.
#[derive(Default)]
pub struct Gateways(BTreeMap<String, (Monotonic, Server)>);

impl Gateways {
    pub fn record(&mut self, gateway: Server, now: Monotonic) -> Result<(), Error> {
        self.expire(now);
        if self.0.len() >= GATEWAYS_MAX && !self.0.contains_key(&gateway.address) {
            return Err(Error::Refused(format!("the master lists at most {GATEWAYS_MAX} gateways")));
        }
        self.0.insert(gateway.address.clone(), (now, gateway));
        Ok(())
    }

    pub fn remove(&mut self, address: &str) {
        self.0.remove(address);
    }

    pub fn list(&mut self, now: Monotonic) -> impl Iterator<Item = &Server> {
        self.expire(now);
        self.0.values().map(|(_, gateway)| gateway)
    }

    fn expire(&mut self, now: Monotonic) {
        self.0.retain(|_, (seen, _)| now.max(*seen) - *seen < TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_bounded_and_drops_silent_gateways() {
        let (mut gateways, start) = (Gateways::default(), Monotonic(Duration::ZERO));
        let gateway = |port: usize| Server { address: format!("h:{port}"), ..Server::default() };
        (0..GATEWAYS_MAX).for_each(|port| gateways.record(gateway(port), start).expect("below the limit"));
        gateways.record(gateway(GATEWAYS_MAX), start).expect_err("the list is full");
        gateways.record(gateway(7), start + TIMEOUT / 2).expect("it is listed already");
        assert_eq!(gateways.list(start + TIMEOUT).collect::<Vec<_>>(), [&gateway(7)]);
    }
}
