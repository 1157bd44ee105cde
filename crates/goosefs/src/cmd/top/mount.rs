//! The rates and latencies of one mount. They come from its daemon, so they are available during an outage.

use super::{Output, screen};
use crate::cmd::{CommandResult, place};
use crate::output;
use ::fuse::{Mounted, Statistics};
use serde_json::{Map, Value, json};
use std::cmp::Reverse;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

struct View<'a> {
    mount_point: &'a Path,
    state: String,
    recent: Statistics,
    total: Statistics,
}

pub fn show(directory: &Path, period: Duration, output: &Output) -> CommandResult {
    let containing = |error| Mounted::containing(&place::resolve(directory).unwrap_or_default()).ok_or(error);
    let mounted = Mounted::at(directory).or_else(containing)?;
    let mut earlier = mounted.statistics()?;
    let text = loop {
        std::thread::sleep(period);
        let state = mounted.state();
        let total = Mounted::at_resolved(mounted.mount_point.clone())?.statistics()?;
        let view = View { mount_point: &mounted.mount_point, state, recent: total.since(&earlier), total };
        match output {
            Output::Live(screen) => screen.draw(&view.to_text())?,
            Output::Text => break view.to_text(),
            Output::Json => break view.to_json().to_string(),
        }
        earlier = view.total;
    };
    writeln!(crate::streams::stdout(), "{}", text.trim_end())?;
    Ok(ExitCode::SUCCESS)
}

impl View<'_> {
    fn to_text(&self) -> String {
        let seconds = self.recent.period_us.max(1) as f64 / 1e6;
        let rate = |bytes: u64| output::size((bytes as f64 / seconds) as u64) + "/s";
        let traffic = vec![
            ["", "READ", "WRITTEN", "FROM CACHE", "FROM STORE", "HITS", "WAITED"].map(str::to_owned).to_vec(),
            traffic_row(format!("last {seconds:.0} s"), &self.recent, rate),
            traffic_row("since start".to_owned(), &self.total, output::size),
        ];
        let mut operations: Vec<_> = self.recent.operations.iter().collect();
        operations.sort_by_key(|(_, latencies)| Reverse(latencies.sum_us));
        let mut calls = vec![["OPERATION", "CALLS/s", "MEAN", "P99", "WAITED"].map(str::to_owned).to_vec()];
        for (name, latencies) in operations {
            let mut row = vec![name.clone(), format!("{:.1}", latencies.count() as f64 / seconds)];
            row.extend([latencies.mean_us(), latencies.p99_us(), latencies.sum_us].map(output::micros));
            calls.push(row);
        }
        let name = types::printable(&self.mount_point.to_string_lossy());
        let tables = [traffic, calls].map(|rows| screen::table(rows, usize::MAX));
        format!("{name}: {}\n\n{}", self.state, tables.join("\n"))
    }

    fn to_json(&self) -> Value {
        json!({
            "mountPoint": self.mount_point.to_string_lossy(),
            "state": self.state,
            "recent": statistics_to_json(&self.recent),
            "total": statistics_to_json(&self.total),
        })
    }
}

fn traffic_row(name: String, statistics: &Statistics, format: impl Fn(u64) -> String) -> Vec<String> {
    let mut row = vec![name];
    row.extend(
        [statistics.read_bytes, statistics.written_bytes, statistics.hit_bytes, statistics.missed_bytes].map(format),
    );
    row.extend([output::ratio(statistics.hit_ratio()), output::micros(statistics.wait_us())]);
    row
}

fn statistics_to_json(statistics: &Statistics) -> Value {
    let operations = statistics.operations.iter().map(|(name, it)| {
        let document =
            json!({ "calls": it.count(), "meanUs": it.mean_us(), "p99Us": it.p99_us(), "waitUs": it.sum_us });
        (name.clone(), document)
    });
    json!({
        "periodMs": statistics.period_us / 1_000,
        "readBytes": statistics.read_bytes,
        "writtenBytes": statistics.written_bytes,
        "cacheBytes": statistics.hit_bytes,
        "storeBytes": statistics.missed_bytes,
        "waitUs": statistics.wait_us(),
        "operations": operations.collect::<Map<_, _>>(),
    })
}
