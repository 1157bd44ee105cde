//! `bench remote-store`: the proxy that puts a local object store behind a named network.

use anyhow::Result;
use clap::{Args, Parser};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use testkit::proxy::{Fault, FaultProxy, LoggedRequest, Network, Rule, Stats};

/// Serve a remote store: print its port, then answer each command on standard input with a line of JSON
#[derive(Args, Debug)]
pub struct RemoteStore {
    /// Loopback port of the object store
    upstream_port: u16,
    /// standard, office, wide, tail or throttled
    #[arg(long, default_value = "standard")]
    network: Network,
    /// Replace the network's total rate
    #[arg(long)]
    link_bytes_per_s: Option<u64>,
    /// Replace the network's rate per connection
    #[arg(long)]
    connection_bytes_per_s: Option<u64>,
}

/// One line of input.
#[derive(Parser)]
#[command(no_binary_name = true)]
enum Command {
    /// Print the counters
    Traffic,
    /// Print and reset the counters
    TakeTraffic,
    /// Print the requests that have ended since the previous call, which starts the log
    TakeLog,
    /// Delay the selected requests
    Delay {
        milliseconds: u64,
        #[command(flatten)]
        selection: Selection,
    },
    /// Never answer the selected requests
    Silence(Selection),
}

/// The requests that a fault applies to.
#[derive(Args)]
struct Selection {
    #[arg(long)]
    method: Option<String>,
    /// A part of the path and query
    #[arg(long)]
    target: Option<String>,
    /// Exempt this many matching requests first
    #[arg(long, default_value_t = 0)]
    skip: u64,
    /// Affect at most this many requests
    #[arg(long, default_value_t = u64::MAX)]
    times: u64,
}

impl RemoteStore {
    pub fn run(self) -> Result<()> {
        let link_bytes_per_s = self.link_bytes_per_s.or(self.network.link_bytes_per_s);
        let connection_bytes_per_s = self.connection_bytes_per_s.or(self.network.connection_bytes_per_s);
        let network = Network { link_bytes_per_s, connection_bytes_per_s, ..self.network };
        let proxy = FaultProxy::remote_store(([127, 0, 0, 1], self.upstream_port).into(), network)?;
        println!("{}", proxy.addr().port());
        for line in std::io::stdin().lines() {
            let response = match Command::try_parse_from(line?.split_whitespace())? {
                Command::Traffic => traffic(&proxy.stats()),
                Command::TakeTraffic => traffic(&proxy.reset_stats()),
                Command::TakeLog => log(&proxy.take_log()),
                Command::Delay { milliseconds, selection } => {
                    proxy.inject(selection.rule(Fault::Delay(Duration::from_millis(milliseconds))));
                    Value::Null
                }
                Command::Silence(selection) => {
                    proxy.inject(selection.rule(Fault::Unanswered));
                    Value::Null
                }
            };
            println!("{response}");
        }
        Ok(())
    }
}

impl Selection {
    fn rule(&self, fault: Fault) -> Rule {
        let mut rule = Rule::times(self.times, fault).skip(self.skip);
        if let Some(method) = &self.method {
            rule = rule.method(method);
        }
        if let Some(target) = &self.target {
            rule = rule.path(target);
        }
        rule
    }
}

fn log(requests: &[LoggedRequest]) -> Value {
    let now = Instant::now();
    let describe = |request: &LoggedRequest| {
        json!({
            "age_seconds": now.duration_since(request.arrived_at).as_secs_f64(),
            "seconds": request.duration.as_secs_f64(),
            "method": request.method,
            "target": request.target,
            "is_copy": request.is_copy,
            "status": request.status,
            "body_bytes": request.body_bytes,
        })
    };
    requests.iter().map(describe).collect()
}

fn traffic(stats: &Stats) -> Value {
    json!({
        "requests": stats.requests,
        "refused": stats.refused,
        "faults": stats.faults,
        "up_bytes": stats.up_bytes,
        "down_bytes": stats.down_bytes,
        "max_in_flight": stats.max_in_flight,
        "max_connections": stats.max_connections,
    })
}
