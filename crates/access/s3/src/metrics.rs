//! The gateway's Prometheus metrics.

use http::StatusCode;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};
use std::time::Duration;
use types::{Sample, SampleKind};

const PREFIX: &str = "goosefs_proxy";

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Outcome {
    operation: &'static str,
    status: u16,
}

pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<Outcome, Histogram>,
    pub received_bytes: Counter,
    pub sent_bytes: Counter,
    pub connections: Gauge,
    pub reserved_bytes: Gauge,
}

impl Metrics {
    pub fn new() -> Metrics {
        fn add<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
            let metric = M::default();
            registry.register(name, help, metric.clone());
            metric
        }
        let mut registry = Registry::with_prefix(PREFIX);
        let requests: Family<Outcome, Histogram> =
            Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.000_25, 4.0, 10)));
        registry.register("request_seconds", "Time until the outcome of a request is known", requests.clone());
        Metrics {
            requests,
            received_bytes: add(&mut registry, "received_bytes", "Object data received from clients"),
            sent_bytes: add(&mut registry, "sent_bytes", "Object data sent to clients"),
            connections: add(&mut registry, "connections", "Open client connections"),
            reserved_bytes: add(&mut registry, "reserved_bytes", "Part of the memory budget in use"),
            registry,
        }
    }

    pub fn record(&self, operation: &'static str, status: StatusCode, elapsed: Duration) {
        self.requests.get_or_create(&Outcome { operation, status: status.as_u16() }).observe(elapsed.as_secs_f64());
    }

    /// Returns all metrics, followed by `samples`.
    pub fn encode(&self, samples: Vec<Sample>) -> String {
        let (mut page, mut registry) = (String::new(), Registry::with_prefix(PREFIX));
        for Sample { kind, name, help, value } in samples {
            match kind {
                SampleKind::Counter => registry.register(name, help, ConstCounter::new(value as u64)),
                SampleKind::Gauge => registry.register(name, help, ConstGauge::new(value as i64)),
            }
        }
        let written =
            text::encode_registry(&mut page, &self.registry).and_then(|()| text::encode(&mut page, &registry));
        written.expect("writing to a string cannot fail");
        page
    }
}
