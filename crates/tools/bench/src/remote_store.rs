//! `bench remote-store`: the proxy that gives a local object store the latency and bandwidth of a remote one.

use anyhow::Result;
use clap::Args;
use serde_json::json;
use testkit::proxy::FaultProxy;

/// Serve the standard remote store: print its port, then print and reset its counters for each line of input
#[derive(Args, Debug)]
pub struct RemoteStore {
    /// Loopback port of the object store
    upstream_port: u16,
}

impl RemoteStore {
    pub fn run(self) -> Result<()> {
        let proxy = FaultProxy::standard_remote_store(([127, 0, 0, 1], self.upstream_port).into())?;
        println!("{}", proxy.addr().port());
        for line in std::io::stdin().lines() {
            line?;
            let stats = proxy.stats();
            proxy.reset_stats();
            let traffic = json!({
                "requests": stats.requests,
                "up_bytes": stats.up_bytes,
                "down_bytes": stats.down_bytes,
                "max_in_flight": stats.max_in_flight,
            });
            println!("{traffic}");
        }
        Ok(())
    }
}
