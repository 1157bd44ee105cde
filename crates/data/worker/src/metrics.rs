//! The worker's metrics, each declared once with its name and description.

pub(crate) mod namespaces;

use crate::block_store::DirectoryReport;
use crate::metrics::namespaces::Namespaces;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use proto::admin::NamespaceUse;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use types::{Histogram, Sample, SampleKind, Timings};

macro_rules! metrics {
    (counters { $($counter:ident $counter_name:literal $counter_help:literal;)* }
     gauges { $($gauge:ident $gauge_name:literal $gauge_help:literal;)* }
     latencies { $($latency:ident $latency_name:literal $latency_help:literal;)* }) => {
        /// All of a worker's metrics. Counters never decrease while the process lives.
        #[derive(Default)]
        pub struct Metrics {
            $(#[doc = $counter_help] pub $counter: Counter,)*
            $(#[doc = $gauge_help] pub $gauge: Gauge,)*
            $(#[doc = $latency_help] pub $latency: Latency,)*
            /// Per-namespace statistics.
            pub spaces: Namespaces,
            pub refused_connections: Arc<rpc::RefusedConnections>,
        }

        impl Metrics {
            fn registry(&self) -> Registry {
                let mut registry = Registry::with_prefix("goosefs_worker");
                $(registry.register($counter_name, $counter_help, self.$counter.clone());)*
                $(registry.register($gauge_name, $gauge_help, self.$gauge.clone());)*
                $(registry.register($latency_name, $latency_help, self.$latency.clone());)*
                registry
            }

            /// Returns the counters by name, for heartbeats.
            pub fn counters(&self) -> Vec<(&'static str, u64)> {
                vec![$(($counter_name, self.$counter.get()),)*]
            }

            /// Returns the gauges by name.
            pub fn gauges(&self) -> Vec<(&'static str, i64)> {
                vec![$(($gauge_name, self.$gauge.get()),)*]
            }
        }
    };
}

metrics! {
    counters {
        read_bytes "read_bytes" "Bytes sent to readers";
        read_cached_bytes "read_cached_bytes" "Bytes sent to readers from the cache";
        read_prefetched_bytes "read_prefetched_bytes" "Bytes that clients read for the first time after a prefetch or load; they are no hits";
        read_store_bytes "read_store_bytes" "Bytes sent to readers from an under store on a cache miss";
        read_streams "read_streams" "Read streams opened";
        waited_reads "waited_reads" "Client reads that started or joined a fetch from an under store";
        lent_blocks "lent_blocks" "Blocks leased to local clients for short-circuit reads";
        lent_bytes "lent_bytes" "Bytes of blocks leased for short-circuit reads";
        read_failures "read_failures" "Read streams that ended with an error";
        mistrusted_reads "mistrusted_reads" "Read streams retried after a checksum mismatch at the client: corruption in transit, or on disk if damaged_pieces also grew";
        cross_zone_bytes "cross_zone_bytes" "Bytes exchanged with native clients and workers that called from another zone";
        write_bytes "write_bytes" "Bytes received for cached blocks";
        write_streams "write_streams" "Write streams of cached blocks opened";
        write_commits "write_commits" "Cached blocks committed by write streams";
        write_cancels "write_cancels" "Write streams that failed or were cancelled by the client";
        store_write_bytes "store_write_bytes" "Bytes received for under-store files";
        store_write_streams "store_write_streams" "Write streams of under-store files opened";
        fetches "fetches" "Ranged reads of an under store started to fill the cache";
        fetch_bytes "fetch_bytes" "Bytes received from under stores to fill the cache";
        fetch_failures "fetch_failures" "Ranged reads of an under store that failed";
        fetch_cancels "fetch_cancels" "Ranged reads of an under store cancelled because no reader remained";
        ahead_used_bytes "ahead_used_bytes" "Prefetched bytes that were later read";
        ahead_wasted_bytes "ahead_wasted_bytes" "Prefetched bytes that were removed unread or stayed unread for ten minutes";
        passed_bytes "passed_bytes" "Bytes received from under stores and not cached, because of no_cache or lack of space";
        changed_objects "changed_objects" "Objects whose version in the under store differed from the namespace";
        scrubbed_bytes "scrubbed_bytes" "Bytes verified by the background scrubber";
        damaged_pieces "damaged_pieces" "Pieces that failed checksum verification and can be fetched again from an under store";
        lost_pieces "lost_pieces" "Corrupt pieces of unpersisted blocks; lost unless another worker has a copy (goosefs fsadmin doctor lists the files)";
        healed_pieces "healed_pieces" "Corrupt pieces of unpersisted blocks repaired from another worker";
        extra_copied_bytes "extra_copied_bytes" "Bytes received from other workers as extra copies, of hot blocks or for passive caching";
        damaged_blocks "damaged_blocks" "Blocks whose sidecar or file could not be read";
        evicted_blocks "evicted_blocks" "Blocks evicted to free space";
        packed_blocks "packed_blocks" "Small blocks moved from their own files into a pack";
        compacted_bytes "compacted_bytes" "Bytes copied between packs to reclaim the space of removed blocks";
        promoted_blocks "promoted_blocks" "Blocks promoted to a faster tier";
        demoted_blocks "demoted_blocks" "Blocks demoted to a slower tier";
        freed_blocks "freed_blocks" "Blocks removed at a master's request";
        failed_directories "failed_directories" "Times a storage directory was closed to writes or abandoned";
        resolves "resolves" "File lookups sent to a master";
        heartbeats "heartbeats" "Heartbeats acknowledged by a master";
        heartbeat_failures "heartbeat_failures" "Heartbeats that failed";
        registrations "registrations" "Registrations a master accepted";
        persisted_files "persisted_files" "Files persisted to an under store";
        persist_failures "persist_failures" "Attempts to persist a file that failed";
    }
    gauges {
        active_reads "active_reads" "Read streams open now";
        active_writes "active_writes" "Write streams open now";
        active_fetches "active_fetches" "Ranged reads of an under store running now";
        active_persists "active_persists" "Files being persisted now";
        rate_limits "rate_limits" "Rate limits that this worker has received from the leader";
        budget_bytes "budget_bytes" "Memory limit for block data in flight";
        budget_held_bytes "budget_held_bytes" "Memory used by block data in flight";
        capacity_bytes "capacity_bytes" "Total quota of the healthy storage directories";
        used_bytes "used_bytes" "Bytes of blocks in all storage directories";
        kept_bytes "kept_bytes" "Bytes of non-evictable blocks, including reservations";
        extra_bytes "extra_bytes" "Bytes of extra copies, which are evicted first once they have cooled";
        unevictable_percent "unevictable_percent" "Non-evictable blocks as a percentage of the amount at which writes to the cache fail";
        blocks "blocks" "Blocks on this worker";
        registered "registered" "1 while a master accepts this worker's heartbeats";
    }
    latencies {
        read_hit_seconds "read_hit_seconds" "Time from a read request to its first bytes, on a cache hit";
        read_miss_seconds "read_miss_seconds" "Time from a read request to its first bytes, on a cache miss";
        fetch_seconds "fetch_seconds" "Time until an under store responds to a ranged read, retries included";
        heartbeat_seconds "heartbeat_seconds" "Duration of heartbeats that a master acknowledged";
    }
}

/// A latency histogram that takes no lock on the read path. Clones share their counts.
#[derive(Clone, Debug, Default)]
pub struct Latency(Arc<Timings>);

impl Latency {
    pub fn record(&self, duration: Duration) {
        self.0.record(duration);
    }
}

impl EncodeMetric for Latency {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        let Histogram { sum_seconds, count, buckets } = self.0.histogram();
        encoder.encode_histogram::<NoLabelSet>(sum_seconds, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// Labels that identify a storage directory.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct DirectoryLabels {
    tier: u32,
    medium: &'static str,
    path: String,
}

/// Labels that identify a namespace and its under store.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct NamespaceLabels {
    namespace: String,
    store: String,
}

impl NamespaceLabels {
    fn of(namespace: &NamespaceUse) -> NamespaceLabels {
        NamespaceLabels { namespace: namespace.path.clone(), store: namespace.ufs_uri.clone() }
    }
}

/// Labels for the blocks removed from a namespace, by cause.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct RemovalLabels {
    namespace: String,
    reason: String,
}

fn register_namespaces(registry: &mut Registry, namespaces: &[NamespaceUse]) {
    let mut gauge = |name: &str, help: &str, value: fn(&NamespaceUse) -> i64| {
        let family = Family::<NamespaceLabels, Gauge>::default();
        for namespace in namespaces {
            family.get_or_create(&NamespaceLabels::of(namespace)).set(value(namespace));
        }
        registry.register(name, help, family);
    };
    gauge("namespace_held_bytes", "Bytes of a namespace's blocks", |namespace| {
        i64::try_from(namespace.held_bytes).unwrap_or(i64::MAX)
    });
    gauge(
        "namespace_spared_requests",
        "Under-store requests saved in a namespace: client reads of persisted data minus requests to the under store",
        |namespace| namespace.spared_requests,
    );
    gauge(
        "namespace_spared_bytes",
        "Under-store bytes saved in a namespace: persisted bytes sent to clients minus bytes fetched",
        |namespace| namespace.spared_bytes,
    );
    let mut counter = |name: &str, help: &str, value: fn(&NamespaceUse) -> u64| {
        let family = Family::<NamespaceLabels, Counter>::default();
        for namespace in namespaces {
            family.get_or_create(&NamespaceLabels::of(namespace)).inc_by(value(namespace));
        }
        registry.register(name, help, family);
    };
    counter("namespace_reads", "Client reads in a namespace", |namespace| namespace.reads);
    counter("namespace_found_reads", "Client reads in a namespace served entirely from the cache", |namespace| {
        namespace.found_reads
    });
    counter("namespace_read_bytes", "Bytes sent to clients in a namespace", |namespace| namespace.read_bytes);
    counter(
        "namespace_found_bytes",
        "Bytes sent to clients in a namespace that the under store did not have to send",
        |namespace| namespace.found_bytes,
    );
    counter("namespace_store_requests", "Read requests to a namespace's under store", |namespace| {
        namespace.store_requests
    });
    counter("namespace_store_bytes", "Bytes fetched from a namespace's under store", |namespace| namespace.store_bytes);
    let removals = Family::<RemovalLabels, Counter>::default();
    for (namespace, removed) in
        namespaces.iter().flat_map(|namespace| namespace.left.iter().map(move |removed| (namespace, removed)))
    {
        let labels = RemovalLabels { namespace: namespace.path.clone(), reason: removed.reason.clone() };
        removals.get_or_create(&labels).inc_by(removed.blocks);
    }
    registry.register("namespace_left_blocks", "Blocks of a namespace removed from the cache, by reason", removals);
}

fn register_directories(registry: &mut Registry, directories: &[DirectoryReport]) {
    let mut gauge = |name: &str, help: &str, value: fn(&DirectoryReport) -> u64| {
        let family = Family::<DirectoryLabels, Gauge>::default();
        for directory in directories {
            let path = directory.path.display().to_string();
            let labels = DirectoryLabels { tier: directory.tier.into(), medium: directory.medium.name(), path };
            family.get_or_create(&labels).set(i64::try_from(value(directory)).unwrap_or(i64::MAX));
        }
        registry.register(name, help, family);
    };
    gauge("directory_capacity_bytes", "Quota of a storage directory", |directory| directory.capacity_bytes);
    gauge(
        "directory_usable_bytes",
        "Part of a storage directory's quota that its file system has space for",
        |directory| directory.usable_bytes,
    );
    gauge("directory_used_bytes", "Bytes of blocks in a storage directory", |directory| directory.used_bytes);
    gauge("directory_hour_bytes", "Bytes of a storage directory that clients used in the last hour", |directory| {
        directory.recent_usage.hour_bytes
    });
    gauge("directory_day_bytes", "Bytes of a storage directory that clients used in the last day", |directory| {
        directory.recent_usage.day_bytes
    });
    gauge("directory_working", "1 while a storage directory accepts writes", |directory| {
        u64::from(directory.failure.is_empty() && !directory.retiring)
    });
}

impl Metrics {
    /// Returns all metrics and `samples` in the Prometheus text format, with labelled series for each storage directory
    /// and namespace.
    pub fn prometheus(
        &self,
        directories: &[DirectoryReport],
        namespaces: &[NamespaceUse],
        samples: Vec<Sample>,
    ) -> String {
        let mut text = String::new();
        let mut registry = self.registry();
        register_directories(&mut registry, directories);
        register_namespaces(&mut registry, namespaces);
        for Sample { kind, name, help, value } in samples {
            match kind {
                SampleKind::Counter => registry.register(name, help, ConstCounter::new(value as u64)),
                SampleKind::Gauge => registry.register(name, help, ConstGauge::new(value as i64)),
            }
        }
        // Writing to a `String` cannot fail. If the encoder rejects a name, the output includes the error.
        if let Err(error) = encode(&mut text, &registry) {
            let _ = writeln!(text, "# {error}");
        }
        text
    }

    /// Returns all counters and gauges as one JSON object.
    pub fn json(&self) -> serde_json::Value {
        let counters = self.counters().into_iter().map(|(name, value)| (name.to_owned(), value.into()));
        let gauges = self.gauges().into_iter().map(|(name, value)| (name.to_owned(), value.into()));
        serde_json::Value::Object(counters.chain(gauges).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::LeftBlocks;
    use tier::{Medium, RecentUsage};
    use types::DirIndex;

    #[test]
    fn prometheus_and_json_show_a_counted_metric() {
        let metrics = Metrics::default();
        metrics.read_bytes.inc_by(7);
        let directory = DirectoryReport {
            index: DirIndex(0),
            tier: 1,
            medium: Medium::Ssd,
            path: "/a \"b\"".into(),
            capacity_bytes: 10,
            usable_bytes: 10,
            used_bytes: 9,
            recent_usage: RecentUsage { hour_bytes: 3, day_bytes: 8 },
            failure: String::new(),
            retiring: false,
        };
        let removals = vec![LeftBlocks { reason: "room".into(), blocks: 2, bytes: 5 }];
        let namespace = NamespaceUse {
            path: "/lake".into(),
            ufs_uri: "s3://b".into(),
            spared_bytes: -1,
            left: removals,
            ..Default::default()
        };
        let text = metrics.prometheus(&[directory], &[namespace], Vec::new());
        assert!(text.contains("goosefs_worker_read_bytes_total 7"), "{text}");
        let used = r#"goosefs_worker_directory_used_bytes{tier="1",medium="SSD",path="/a \"b\""} 9"#;
        assert!(text.contains(used), "{text}");
        for line in [
            r#"goosefs_worker_directory_hour_bytes{tier="1",medium="SSD",path="/a \"b\""} 3"#,
            r#"goosefs_worker_namespace_spared_bytes{namespace="/lake",store="s3://b"} -1"#,
            r#"goosefs_worker_namespace_left_blocks_total{namespace="/lake",reason="room"} 2"#,
        ] {
            assert!(text.contains(line), "{line} is in {text}");
        }
        assert_eq!(metrics.json()["read_bytes"], 7);
    }
}
