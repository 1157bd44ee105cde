//! Metrics, and the HTTP server that exports them.

use crate::statistics::{Latencies, Statistics};
use crate::vfs::Vfs;
use axum::Router;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use axum::routing::get;
use fuser::Errno;
use parking_lot::RwLock;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use types::{Activity, Timings};

/// The servers' security metrics that also apply to a client.
const TLS_GAUGES: [&str; 4] =
    ["tls_mode", "tls_certificate_expiry_timestamp_seconds", "tls_ca_expiry_timestamp_seconds", "tls_reload_failed"];

/// The name of the requests for the statistics and the state, which the statistics leave out.
pub(crate) const INSPECT: &str = "inspect";

pub(crate) struct Metrics {
    pub read_bytes: Counter,
    pub written_bytes: Counter,
    pub passthrough_opens: Counter,
    durations: Family<[(&'static str, &'static str); 1], Histogram>,
    errors: Family<[(&'static str, String); 2], Counter>,
    operations: RwLock<BTreeMap<&'static str, Operation>>,
    started: Instant,
}

/// The durations of one kind of request.
struct Operation {
    /// Its member of [`Metrics::durations`].
    exported: Histogram,
    /// The same durations in finer buckets, for `goosefs top`.
    timings: Box<Timings>,
}

impl Operation {
    fn record(&self, duration: Duration) {
        self.exported.observe(duration.as_secs_f64());
        self.timings.record(duration);
    }
}

impl Metrics {
    pub fn new() -> Metrics {
        Metrics {
            read_bytes: Counter::default(),
            written_bytes: Counter::default(),
            passthrough_opens: Counter::default(),
            durations: Family::new_with_constructor(|| Histogram::new(exponential_buckets(25e-6, 4.0, 12))),
            errors: Family::default(),
            operations: RwLock::default(),
            started: Instant::now(),
        }
    }

    pub fn record(&self, operation: &'static str, duration: Duration, error: Option<Errno>) {
        self.record_duration(operation, duration);
        if let Some(errno) = error {
            let name = format!("{:?}", nix::errno::Errno::from_raw(errno.code()));
            self.errors.get_or_create(&[("operation", operation.to_owned()), ("errno", name)]).inc();
        }
    }

    fn record_duration(&self, name: &'static str, duration: Duration) {
        if let Some(operation) = self.operations.read().get(name) {
            return operation.record(duration);
        }
        let exported = self.durations.get_or_create(&[("operation", name)]).clone();
        self.operations.write().entry(name).or_insert(Operation { exported, timings: Box::default() }).record(duration);
    }

    pub fn statistics(&self) -> Statistics {
        let received = rpc::ReceivedBytes::total();
        let operations = self.operations.read();
        let of_programs = operations.iter().filter(|(name, _)| **name != INSPECT);
        Statistics {
            pid: std::process::id(),
            period_us: Activity::micros(self.started.elapsed()),
            read_bytes: self.read_bytes.get(),
            written_bytes: self.written_bytes.get(),
            hit_bytes: received.hit_bytes,
            missed_bytes: received.missed_bytes,
            operations: of_programs.map(|(name, it)| ((*name).to_owned(), Latencies::of(&it.timings))).collect(),
        }
    }
}

pub(crate) fn router(vfs: Arc<Vfs>) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "alive\n" }))
        .route("/metrics", get(prometheus))
        .route("/metrics/prometheus", get(prometheus))
        .route("/metrics/prometheus/", get(prometheus))
        .with_state(vfs)
}

async fn prometheus(State(vfs): State<Arc<Vfs>>) -> impl IntoResponse {
    let (metrics, mut registry) = (&vfs.metrics, Registry::with_prefix("goosefs_fuse"));
    registry.register("request_seconds", "Duration of requests", metrics.durations.clone());
    registry.register("errors", "Requests that failed", metrics.errors.clone());
    registry.register("read_bytes", "Bytes read through the daemon", metrics.read_bytes.clone());
    registry.register("written_bytes", "Bytes written", metrics.written_bytes.clone());
    registry.register("passthrough_opens", "Opens that used passthrough", metrics.passthrough_opens.clone());
    registry.register("lost_writes", "Losses of uncommitted changes", ConstCounter::new(vfs.lost_write_count()));
    registry.register("open_handles", "Open files and directories", gauge(vfs.handles.count()));
    registry.register("inode_bytes", "Estimated memory of cached inodes", gauge(vfs.nodes.bytes()));
    registry.register("spool_bytes", "Spool space in use", gauge(vfs.spool.used_bytes()));
    for sample in vfs.fs.security().status().samples().into_iter().filter(|sample| TLS_GAUGES.contains(&&*sample.name))
    {
        registry.register(sample.name, sample.help, ConstGauge::new(sample.value));
    }
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).expect("writing to a string cannot fail");
    ([(header::CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")], text)
}

fn gauge(value: impl TryInto<i64>) -> ConstGauge {
    ConstGauge::new(value.try_into().unwrap_or(i64::MAX))
}
