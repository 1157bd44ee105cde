//! The master's metrics in the Prometheus text format.
//!
//! This is format 0.0.4 and not OpenMetrics, which requires a counter's name to end in `_total`. Released names such as
//! `Master_RefusedCalls` can therefore have their true type.

use crate::background::Services;
use master_shared::Shared;
use master_shared::config::prices::Estimate;
use master_shared::config::ui::Findings;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::fmt;
use types::{Histogram, SampleKind, Usage};

pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub fn prometheus(services: &Services) -> String {
    let (shared, mut page) = (services.shared(), Page::default());
    let security = shared.config.security.status().samples().into_iter().map(|sample| {
        let suffix = if sample.kind == SampleKind::Counter { "_total" } else { "" };
        (format!("goosefs_master_{}{suffix}", sample.name), sample)
    });
    for (name, sample) in super::samples(services).into_iter().chain(security) {
        let kind = match sample.kind {
            SampleKind::Counter => MetricType::Counter,
            SampleKind::Gauge => MetricType::Gauge,
        };
        let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        page.add(name, kind, sample.help, Vec::new(), Value::Number(sample.value));
    }
    page.add_quotas(shared);
    page.add_latencies(shared);
    page.add_rates(shared);
    for (path, usage) in services.savings.ledger.totals() {
        if path == Usage::CROSS_ZONE {
            let cost = shared.config.prices.estimate_with_zones(&Usage::default(), usage.read_bytes);
            page.add_usage(&path, &Usage::default(), &cost);
        } else {
            page.add_usage(&path, &usage, &shared.config.prices.estimate(&usage));
        }
    }
    page.into_text()
}

/// Returns the result of each of the doctor's checks. If they could not run, the only category is `doctor`.
pub fn doctor_statuses(findings: Option<&Findings>) -> String {
    let mut page = Page::default();
    let mut add = |category: &str, status: u8| {
        let help = "Result of a category of fsadmin doctor: 0 passed, 1 warning, 2 problem";
        let (name, labels) = ("goosefs_doctor_status".to_owned(), vec![("category", category.to_owned())]);
        page.add(name, MetricType::Gauge, help, labels, Value::Number(status.into()));
    };
    match findings {
        Some(Ok(findings)) => {
            for finding in findings {
                add(finding.category, if finding.is_problem { 2 } else { u8::from(!finding.text.is_empty()) });
            }
        }
        Some(Err(_)) => add("doctor", 2),
        None => {}
    }
    page.into_text()
}

type Labels = Vec<(&'static str, String)>;

/// One scrape, by metric name.
#[derive(Debug, Default)]
struct Page(BTreeMap<String, Family>);

#[derive(Debug)]
struct Family {
    kind: MetricType,
    help: &'static str,
    /// Clients choose their counters' names, and two may map to the same one here. The first is kept.
    samples: BTreeMap<Labels, Value>,
}

#[derive(Debug)]
enum Value {
    Number(f64),
    Histogram(Histogram),
}

impl Page {
    fn add(&mut self, name: String, kind: MetricType, help: &'static str, labels: Labels, value: Value) {
        let family = self.0.entry(name).or_insert_with(|| Family { kind, help, samples: BTreeMap::new() });
        family.samples.entry(labels).or_insert(value);
    }

    fn add_rates(&mut self, shared: &Shared) {
        for rate in shared.rates.report() {
            let labels = vec![("namespace", rate.path.unwrap_or_else(|| "cluster".to_owned())), ("kind", rate.kind)];
            let mut add = |name: &str, kind, help, value| {
                self.add(format!("goosefs_rate_{name}"), kind, help, labels.clone(), Value::Number(value));
            };
            let throttled = rate.throttled_ms as f64 / 1e3;
            add("limit", MetricType::Gauge, "Allowed bytes or requests per second", rate.limit_per_second as f64);
            add("used_total", MetricType::Counter, "Bytes or requests that a rate limit admitted", rate.total as f64);
            add(
                "throttled_seconds_total",
                MetricType::Counter,
                "Time in which a rate limit delayed callers",
                throttled,
            );
        }
    }

    /// Scrapes are not authenticated, so this names no user or namespace unless an administrator has set such a limit.
    fn add_quotas(&mut self, shared: &Shared) {
        let limits = shared.read_any(meta::limits).unwrap_or_default();
        if !shared.leads() || limits.scopes.is_empty() {
            return;
        }
        let rows = shared.read_any(|read| crate::limits::report::rows(shared, read, &meta::Caller::system()));
        let set: Vec<&str> = meta::Limit::ALL.iter().filter(|it| limits.has_any(**it)).map(|it| it.name()).collect();
        for row in rows.iter().flatten().filter(|row| set.contains(&row.limit.as_str())) {
            let Some((limit, used)) = row.value.zip(row.used) else { continue };
            let scope = proto::convert::limit::scope_name(row.scope()).to_owned();
            let labels = vec![("scope", scope), ("name", row.name.clone()), ("kind", row.limit.clone())];
            for (name, help, value) in [
                ("goosefs_master_quota_limit", "A limit on unevictable bytes or on jobs", limit),
                ("goosefs_master_quota_used", "The usage of a limit on unevictable bytes or on jobs", used),
            ] {
                self.add(name.to_owned(), MetricType::Gauge, help, labels.clone(), Value::Number(value as f64));
            }
        }
    }

    fn add_latencies(&mut self, shared: &Shared) {
        let mut add = |name: &str, help, labels, histogram| {
            let name = format!("goosefs_master_{name}_seconds");
            self.add(name, MetricType::Histogram, help, labels, Value::Histogram(histogram));
        };
        let metrics = &shared.metrics;
        add("commit", "Time from proposing a journal entry to its commit", Vec::new(), metrics.commits.histogram());
        if let Some(journal) = metrics.journal.get() {
            add("journal_sync", "Duration of journal syncs", Vec::new(), journal.flushes.histogram());
        }
        for (path, histogram) in metrics.calls.histograms() {
            // The path is /package.Service/Method.
            let mut names = path.rsplit(['/', '.']).map(str::to_owned);
            let labels = ["method", "service"].map(|label| (label, names.next().unwrap_or_default())).to_vec();
            add("request", "Time until a client's call is answered, or its stream starts", labels, histogram);
        }
    }

    fn add_usage(&mut self, path: &str, usage: &Usage, estimate: &Estimate) {
        let namespace = ("namespace", path.to_owned());
        for (field, help, count) in usage.fields() {
            let name = format!("goosefs_usage_{field}_total");
            self.add(name, MetricType::Counter, help, vec![namespace.clone()], Value::Number(count as f64));
        }
        let Estimate { without_cache, with_cache, cache } = *estimate;
        for (part, cost) in [("without_cache", without_cache), ("with_cache", with_cache), ("cache", cache)] {
            let name = "goosefs_usage_estimated_cost_total".to_owned();
            let labels = vec![namespace.clone(), ("part", part.to_owned())];
            self.add(name, MetricType::Counter, "Estimated cost at the configured prices", labels, Value::Number(cost));
        }
    }

    fn into_text(self) -> String {
        let (mut registry, mut out) = (Registry::default(), String::new());
        registry.register_collector(Box::new(self));
        text::encode_registry(&mut out, &registry).expect("writing to a string cannot fail");
        out
    }
}

impl Collector for Page {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (name, family) in &self.0 {
            let mut metric = encoder.encode_descriptor(name, &format!("{}.", family.help), None, family.kind)?;
            for (labels, value) in &family.samples {
                if labels.is_empty() {
                    value.encode(&mut metric)?;
                } else {
                    value.encode(&mut metric.encode_family(labels)?)?;
                }
            }
        }
        Ok(())
    }
}

impl Value {
    /// Writes counters as gauges are written, which leaves their names alone. Whole numbers have no decimal point.
    fn encode(&self, encoder: &mut MetricEncoder<'_>) -> fmt::Result {
        match self {
            Value::Number(number) if (*number as i64) as f64 == *number => encoder.encode_gauge(&(*number as i64)),
            Value::Number(number) => encoder.encode_gauge(number),
            Value::Histogram(Histogram { sum_seconds, count, buckets }) => {
                encoder.encode_histogram::<NoLabelSet>(*sum_seconds, *count, buckets, None)
            }
        }
    }
}
