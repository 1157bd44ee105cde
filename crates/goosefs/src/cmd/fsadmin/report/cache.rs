//! `goosefs fsadmin report cache`

use super::fetch_cache_reports;
use crate::cmd::which_worker::address;
use crate::output;
use client::{CacheReport, FileSystem, WorkerStatus};
use futures::future::join_all;
use proto::admin::{CacheEstimate, EvictionReportResponse, RequestReportResponse};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use tier::HitRatioEstimates;
use types::{Activity, CachePolicy};

/// The minimum gain in hit ratio, in percentage points, for recommending another policy. It is well above the error of
/// an estimate.
const MIN_POLICY_GAIN: u64 = 5;
/// The minimum gain for recommending more capacity. It is higher because capacity costs money.
const MIN_CAPACITY_GAIN: u64 = 10;
/// The minimum share of the store requests, in percent, that more capacity must save if it adds few hits.
const MIN_SAVED_REQUESTS: u64 = 25;
/// With fewer sampled reads, the lack of a better alternative proves nothing.
const MIN_SAMPLED_READS: u64 = HitRatioEstimates::SAMPLED_READS_MIN;

pub async fn run(fs: &FileSystem, json: bool) -> anyhow::Result<()> {
    let reports = fetch_cache_reports(fs).await?;
    let evictions = join_all(reports.iter().map(|(worker, _)| fs.eviction_report(worker))).await;
    // Earlier releases count only reads, which cannot be added to bytes.
    let counts_bytes = evictions.iter().all(Result::is_ok);
    let requests = join_all(reports.iter().map(|(worker, _)| fs.request_report(worker))).await;
    // A sum without the workers of earlier releases would mislead.
    let counts_requests = requests.iter().all(Result::is_ok);
    let mut requests = requests.into_iter();
    let caches = reports.into_iter().zip(evictions).map(|((worker, report), eviction)| {
        let mut hits = HitStats::from_reports(&report, eviction.unwrap_or_default(), counts_bytes);
        let request_report = requests.next().and_then(Result::ok).unwrap_or_default();
        hits.since_start = reads_since_start(&request_report);
        if counts_requests {
            hits.requests.extend(request_report.requests);
        }
        (worker, hits)
    });
    let caches: Vec<_> = caches.collect();
    let total = caches.iter().fold(HitStats::default(), |total, (_, hits)| total.merge(hits));
    if json {
        println!("{}", to_json(&total, &caches));
    } else {
        print!("{}", format_text(&total, &caches));
    }
    Ok(())
}

fn reads_since_start(report: &RequestReportResponse) -> Activity {
    Activity {
        reads: report.client_reads,
        waited_reads: report.waited_reads.unwrap_or(0),
        lacks_waited_reads: report.waited_reads.is_none(),
        ..Activity::default()
    }
}

/// A hypothetical cache configuration for which workers estimate the hits.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Alternative {
    /// The current capacity with this eviction policy.
    Policy(String),
    /// This percentage of the current capacity.
    Capacity(u32),
}

impl fmt::Display for Alternative {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Alternative::Policy(class) => f.write_str(class.trim_end_matches("Annotator")),
            Alternative::Capacity(percent) => write!(f, "{percent}% Capacity"),
        }
    }
}

/// The actual and estimated cache hits of one worker, or of several workers together.
#[derive(Clone, Default)]
struct HitStats {
    reads: u64,
    /// The number of reads that the estimates are based on.
    sampled: u64,
    /// The size of the reads in the unit of all hits: bytes, unless a worker counts only reads.
    volume: u64,
    hits: u64,
    /// The estimated hits of the current configuration, with which the alternatives are compared.
    baseline: u64,
    /// Whether any of the caches evicts long before it is full.
    has_watermarks: bool,
    alternatives: BTreeMap<Alternative, u64>,
    /// The estimated requests to the under stores, by percent of the current capacity.
    requests: BTreeMap<u32, u64>,
    /// All reads and those that waited. The other counts omit blocks that are not admitted or cannot be evicted.
    since_start: Activity,
    /// The policy of a single worker.
    policy: String,
    eviction: EvictionReportResponse,
}

impl HitStats {
    fn from_reports(report: &CacheReport, eviction: EvictionReportResponse, counts_bytes: bool) -> HitStats {
        let alternative = |estimate: &CacheEstimate| match estimate.capacity_percent {
            100 => Alternative::Policy(estimate.policy.clone()),
            percent => Alternative::Capacity(percent),
        };
        let estimates = if counts_bytes { &eviction.estimates } else { &report.estimates };
        let current = estimates.first().cloned().unwrap_or_default();
        HitStats {
            reads: report.reads,
            sampled: report.sampled_reads,
            volume: if counts_bytes { eviction.read_bytes } else { report.reads },
            hits: if counts_bytes { eviction.hit_bytes } else { report.hits },
            baseline: current.hits,
            has_watermarks: !report.fills_up,
            alternatives: estimates.iter().map(|estimate| (alternative(estimate), estimate.hits)).collect(),
            requests: BTreeMap::new(),
            since_start: Activity::default(),
            policy: current.policy,
            eviction,
        }
    }

    fn merge(mut self, other: &HitStats) -> HitStats {
        self.reads += other.reads;
        self.sampled += other.sampled;
        self.volume += other.volume;
        self.hits += other.hits;
        self.eviction.read_bytes += other.eviction.read_bytes;
        self.eviction.hit_bytes += other.eviction.hit_bytes;
        self.eviction.prefetched_bytes += other.eviction.prefetched_bytes;
        self.since_start += other.since_start;
        self.baseline += other.baseline;
        self.has_watermarks |= other.has_watermarks;
        for (alternative, hits) in &other.alternatives {
            *self.alternatives.entry(alternative.clone()).or_default() += hits;
        }
        for (percent, requests) in &other.requests {
            *self.requests.entry(*percent).or_default() += requests;
        }
        self
    }

    /// Formats `hits` as a percentage of the reads.
    fn percent(&self, hits: u64) -> String {
        if self.volume == 0 { "-".to_owned() } else { format!("{}%", output::percent(hits, self.volume)) }
    }

    /// Converts `hits` to the same fraction of the number of reads.
    fn in_reads(&self, hits: u64) -> u64 {
        (self.reads as f64 * hits as f64 / self.volume.max(1) as f64).round() as u64
    }

    fn describe_waited_reads(&self) -> String {
        let Activity { reads, waited_reads, .. } = self.since_start;
        match self.since_start.waited_share() {
            Some(share) => {
                format!("{} ({waited_reads} of {reads} since the workers started)", output::ratio(Some(share)))
            }
            None => "-".to_owned(),
        }
    }

    /// Explains why there is no advice.
    fn no_advice(&self) -> String {
        if self.sampled < MIN_SAMPLED_READS {
            return format!("none yet: too few reads were sampled, {} of {MIN_SAMPLED_READS}", self.sampled);
        }
        "none: no other policy or capacity is clearly better".to_owned()
    }

    /// Describes the policy of a single worker.
    fn describe_policy(&self) -> String {
        match &self.eviction.mode {
            Some(mode) => format!("{} in {mode} mode, because {}", self.policy, self.eviction.mode_reason()),
            None => self.policy.clone(),
        }
    }

    /// Returns a recommendation if an alternative is clearly better. Prefers a policy change, which costs nothing, and
    /// otherwise picks the smallest capacity that helps.
    fn advice(&self) -> Option<String> {
        let is_clear_gain = |hits: u64, percent: u64| {
            HitRatioEstimates::is_reliable(self.sampled, self.reads)
                && hits.saturating_sub(self.baseline) >= (self.volume / 100 * percent).max(1)
        };
        let comparison = |condition: &str, hits: u64| {
            let (estimated, current) = (self.percent(hits), self.percent(self.baseline));
            format!("{condition} {estimated} of reads would have been cache hits instead of {current}")
        };
        let policies = self.alternatives.iter().filter_map(|(alternative, hits)| match alternative {
            Alternative::Policy(class) => Some((class, *hits)),
            Alternative::Capacity(_) => None,
        });
        // The adaptive policy needs some reads to choose its mode, so a short run does not compare policies fairly.
        let policies = policies.filter(|_| self.sampled >= MIN_SAMPLED_READS);
        if let Some((class, hits)) =
            policies.max_by_key(|(_, hits)| *hits).filter(|(_, hits)| is_clear_gain(*hits, MIN_POLICY_GAIN))
        {
            let comparison = comparison(&format!("with {class}"), hits);
            // The epoch policy works by retaining the blocks that it has. Watermarks below 1 evict them before the
            // space is needed.
            let is_limited_by_watermarks = self.has_watermarks && *class == CachePolicy::Epoch.name();
            let watermarks =
                "; with goosefs.worker.tieredstore.level0.watermark.high.ratio and .low.ratio of 1 it performs best";
            let watermarks = if is_limited_by_watermarks { watermarks } else { "" };
            return Some(format!("{comparison}: set goosefs.worker.block.annotator.class to it{watermarks}"));
        }
        let more_hits = self.alternatives.iter().find_map(|(alternative, hits)| match alternative {
            Alternative::Capacity(percent) if *percent > 100 && is_clear_gain(*hits, MIN_CAPACITY_GAIN) => {
                Some(comparison(&format!("with {} times the capacity", percent / 100), *hits))
            }
            Alternative::Capacity(_) | Alternative::Policy(_) => None,
        });
        let gain = more_hits.or_else(|| self.saved_requests())?;
        Some(format!("{gain}: raise goosefs.worker.tieredstore.level0.dirs.quota"))
    }

    /// Describes the smallest capacity that would clearly save store requests.
    fn saved_requests(&self) -> Option<String> {
        let current = *self.requests.get(&100).filter(|_| HitRatioEstimates::is_reliable(self.sampled, self.reads))?;
        // The second term ignores a large share of the few requests of a cache that works well.
        let saved_min = (current * MIN_SAVED_REQUESTS).max(self.reads * MIN_CAPACITY_GAIN).div_ceil(100).max(1);
        let (percent, requests) = self.requests.range(101..).find(|(_, requests)| **requests + saved_min <= current)?;
        let factor = percent / 100;
        Some(format!(
            "with {factor} times the capacity the stores would have got {requests} requests instead of {current}"
        ))
    }
}

fn format_text(total: &HitStats, caches: &[(WorkerStatus, HitStats)]) -> String {
    let mut out = String::from("GooseFS caches:\n");
    let mut field = |name: &str, value: String| out.push_str(&format!("    {name}: {value}\n"));
    field("Reads", total.reads.to_string());
    field("Hit Ratio", total.percent(total.hits));
    field("Reads That Waited", total.describe_waited_reads());
    field("Read After Prefetch Or Load", output::size(total.eviction.prefetched_bytes));
    if !total.requests.is_empty() {
        let estimates: Vec<_> =
            total.requests.iter().map(|(percent, count)| format!("{count} at {percent}%")).collect();
        field("Estimated Store Requests", format!("{} of the capacity", estimates.join(", ")));
    }
    let advice = total.advice();
    field("Advice", advice.clone().unwrap_or_else(|| total.no_advice()));
    for (worker, hits) in caches {
        // Show per-worker advice only if there is no advice for the whole cluster.
        if let Some(worker_advice) = hits.advice().filter(|_| advice.is_none()) {
            field(&format!("Advice For {}", address(worker)), worker_advice);
        }
    }
    for (worker, hits) in caches {
        field(&format!("Policy Of {}", address(worker)), hits.describe_policy());
    }
    out.push_str("\nHit ratios, with estimates for other policies and capacities:\n");
    let mut headers = vec!["Worker".to_owned(), "Reads".to_owned(), "Actual".to_owned()];
    headers.extend(total.alternatives.keys().map(Alternative::to_string));
    let row = |name: String, hits: &HitStats| {
        let mut row = vec![name, hits.reads.to_string(), hits.percent(hits.hits)];
        row.extend(
            total
                .alternatives
                .keys()
                .map(|alternative| hits.percent(hits.alternatives.get(alternative).copied().unwrap_or(0))),
        );
        row
    };
    let mut rows = vec![headers, row("all".to_owned(), total)];
    rows.extend(caches.iter().map(|(worker, hits)| row(address(worker), hits)));
    out + &output::columns(&rows)
}

fn to_json(total: &HitStats, caches: &[(WorkerStatus, HitStats)]) -> Value {
    let stats_to_json = |hits: &HitStats| {
        let (mut policies, mut capacities) = (BTreeMap::new(), BTreeMap::new());
        for (alternative, estimate) in &hits.alternatives {
            match alternative {
                Alternative::Policy(class) => policies.insert(class.clone(), hits.in_reads(*estimate)),
                Alternative::Capacity(percent) => capacities.insert(percent.to_string(), hits.in_reads(*estimate)),
            };
        }
        let waited_reads = hits.since_start.known_waited_reads();
        json!({
            "reads": hits.reads,
            "hits": hits.in_reads(hits.hits),
            "readBytes": hits.eviction.read_bytes,
            "hitBytes": hits.eviction.hit_bytes,
            "prefetchedBytes": hits.eviction.prefetched_bytes,
            "readsSinceStart": waited_reads.map(|_| hits.since_start.reads),
            "waitedReads": waited_reads,
            "waitedShare": hits.since_start.waited_share(),
            "sampledReads": hits.sampled,
            "hitsByPolicy": policies,
            "hitsByCapacityPercent": capacities,
            "storeRequestsByCapacityPercent": hits.requests,
            "advice": hits.advice(),
        })
    };
    let mut document = stats_to_json(total);
    let worker = |(worker, hits): &(WorkerStatus, HitStats)| {
        let mut entry = stats_to_json(hits);
        entry["host"] = json!(worker.host);
        entry["rpcPort"] = json!(worker.port);
        entry["policy"] = json!(hits.policy);
        entry["mode"] = json!(hits.eviction.mode);
        entry["modeReason"] = json!(hits.eviction.mode_reason);
        entry
    };
    document["workers"] = caches.iter().map(worker).collect();
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hits(sampled: u64, s3fifo: u64, double: u64) -> HitStats {
        let policy = |class: &str, hits| (Alternative::Policy(class.to_owned()), hits);
        let alternatives =
            [policy("LRUAnnotator", 4_000), policy("S3FIFOAnnotator", s3fifo), (Alternative::Capacity(200), double)];
        HitStats {
            reads: 10_000,
            sampled,
            volume: 10_000,
            hits: 3_900,
            baseline: 4_000,
            has_watermarks: true,
            alternatives: alternatives.into(),
            ..HitStats::default()
        }
    }

    #[test]
    fn advice_requires_a_clear_gain_and_prefers_policy_to_capacity() {
        let policy = hits(5_000, 6_200, 8_000).advice().expect("22 points");
        assert!(
            policy.starts_with("with S3FIFOAnnotator 62% of reads would have been cache hits instead of 40%"),
            "{policy}"
        );
        let capacity = hits(5_000, 4_400, 5_200).advice().expect("12 points");
        assert!(
            capacity.starts_with("with 2 times the capacity 52%") && capacity.ends_with("level0.dirs.quota"),
            "{capacity}"
        );
        assert_eq!(
            hits(5_000, 4_400, 4_900).advice(),
            None,
            "a policy gains only 4 points, and twice the capacity only 9"
        );
        assert_eq!(hits(900, 6_200, 8_000).advice(), None, "too few reads");
        assert_eq!(hits(900, 6_200, 8_000).no_advice(), "none yet: too few reads were sampled, 900 of 1000");
    }

    #[test]
    fn epoch_policy_advice_mentions_watermarks_below_one() {
        let mut epochs = hits(5_000, 4_000, 4_000);
        epochs.alternatives.insert(Alternative::Policy("EpochAnnotator".to_owned()), 6_000);
        let advice = epochs.advice().expect("20 points");
        assert!(advice.contains("level0.watermark.high.ratio and .low.ratio of 1"), "{advice}");
        epochs.has_watermarks = false;
        assert!(epochs.advice().expect("20 points").ends_with("annotator.class to it"));
        assert!(!hits(5_000, 6_200, 8_000).advice().expect("22 points").contains("watermark"));
    }
}
