//! Names the causes of slow reads, each with its evidence and the command that removes it.
//!
//! The reads of each user in each namespace are judged separately, so that a large healthy job does not hide a small
//! slow one. Waiting for the store is no finding by itself, because every cold read does that.

use master_shared::Shared;
use master_shared::activity::{HISTORY, Interval};
use master_shared::error::Error;
use master_ufs::ledger::{Advice, Ledger};
use meta::Mount;
use proto::admin::{Diagnosis, StoreLoad};
use std::collections::{BTreeMap, BTreeSet};
use types::{Activity, ActivityRow, FreshnessPolicy, GfsPath, RateKind, ReadPolicy, printable, shell_word, size};

/// A wait matters if it is this long in total, and at least 1/[`WAIT_DIVISOR`] of a workload's waits.
const WAIT_US_MIN: u64 = 2_000_000;
const WAIT_DIVISOR: u64 = 4;
/// Fewer bytes than this explain no slow job.
const BYTES_MIN: u64 = 16 << 20;
/// Rechecks matter if there are this many, and one for every [`READS_PER_RECHECK_MAX`] reads.
const RECHECKS_MIN: u64 = 50;
const READS_PER_RECHECK_MAX: u64 = 20;
/// A store throttles if it has refused this many reads, and 1% of all.
const THROTTLED_READS_MIN: u64 = 10;
/// A larger cache is recommended if it would raise the hit ratio by this much.
const HIT_RATIO_GAIN_MIN: f64 = 0.1;
/// A worker that was saturated for a shorter time has only served a burst.
const SATURATED_MS_MIN: u64 = 10_000;
/// The recommended freshness. `never` would also stop the rechecks of gateway listings, by which some programs delete.
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
const DIAGNOSES_MAX: usize = 20;

/// The reads of one user in one namespace.
struct Workload<'a> {
    user: &'a str,
    mount: &'a Mount,
    total: Activity,
    rows: Vec<&'a ActivityRow>,
}

/// `estimates` are those of the whole cluster.
pub(super) fn diagnose(
    shared: &Shared,
    history: &Interval,
    ledger: &Ledger,
    estimates: Option<Advice>,
) -> Result<Vec<Diagnosis>, Error> {
    let rows = history.table.rows();
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let mounts = shared.read_any(meta::mounts)?;
    let mut diagnoses = Vec::new();
    let total = history.table.total();
    for zone in caches(shared) {
        let estimates = if zone.is_some() { ledger.advice_in(shared, zone.as_deref()) } else { estimates };
        diagnoses.extend(estimates.and_then(|estimates| small_cache(&total, estimates, zone.as_deref())));
    }
    diagnoses.extend(saturated_worker(shared, history));
    for workload in workloads(&rows, &mounts) {
        let throttling = history.stores.get(&workload.mount.id).and_then(|load| workload.throttling(load));
        let share = estimates.and_then(|estimates| workload.small_share(&total, estimates));
        let found = [workload.rechecks(shared), throttling, share, workload.uncached(), workload.direct()];
        for diagnosis in found.into_iter().flatten().chain(workload.rate_limits(shared)) {
            if diagnoses.len() < DIAGNOSES_MAX && diagnoses.iter().all(|known| known.command != diagnosis.command) {
                diagnoses.push(diagnosis);
            }
        }
    }
    Ok(diagnoses)
}

/// Groups the rows. The workload that waited longest comes first.
fn workloads<'a>(rows: &'a [ActivityRow], mounts: &'a [Mount]) -> Vec<Workload<'a>> {
    let mut workloads = BTreeMap::new();
    for row in rows.iter().filter(|row| !row.user.is_empty()) {
        let containing = mounts.iter().filter(|mount| row.directory.is_within(&mount.path));
        let Some(mount) = containing.max_by_key(|mount| mount.path.depth()) else { continue };
        let empty = Workload { user: &row.user, mount, total: Activity::default(), rows: Vec::new() };
        let workload = workloads.entry((mount.id, &row.user)).or_insert(empty);
        workload.total += row.activity;
        workload.rows.push(row);
    }
    let mut workloads: Vec<_> = workloads.into_values().collect();
    workloads.sort_by_key(|workload| std::cmp::Reverse(workload.total.wait_us()));
    workloads
}

/// Returns the zone of each cache that evicts by itself. `None` stands for the whole cluster.
fn caches(shared: &Shared) -> BTreeSet<Option<String>> {
    if !shared.config.caches_per_zone {
        return BTreeSet::from([None]);
    }
    let registry = shared.registry.lock();
    let zones: BTreeSet<_> = registry.list().filter_map(|worker| worker.zone()).collect();
    if zones.is_empty() { BTreeSet::from([None]) } else { zones.into_iter().map(|it| Some(it.to_owned())).collect() }
}

/// Returns the bytes that were fetched in order to be cached.
fn fetched_bytes(activity: &Activity) -> u64 {
    activity.store_bytes.saturating_sub(activity.uncached_bytes).saturating_add(activity.prefetched_bytes)
}

fn small_cache(total: &Activity, estimates: Advice, zone: Option<&str>) -> Option<Diagnosis> {
    // The estimates can be hours old, so the cache must still be missing.
    let is_missing = fetched_bytes(total) >= BYTES_MIN.max(total.bytes() / 10);
    if !estimates.is_reliable || estimates.capacity_bytes == 0 || !is_missing {
        return None;
    }
    let larger = super::hit_ratios(estimates)
        .into_iter()
        .find(|point| point.capacity_percent > 100 && point.hit_ratio >= estimates.current + HIT_RATIO_GAIN_MIN)?;
    Some(Diagnosis {
        cause: "cache-too-small".to_owned(),
        evidence: format!(
            "The cache{} is too small: data is evicted before it is read again. With {} instead of {}, about {:.0}% \
             of the bytes would have been hits instead of {:.0}%.",
            zone.map(|zone| format!(" of zone {}", printable(zone))).unwrap_or_default(),
            size(larger.capacity_bytes),
            size(estimates.capacity_bytes),
            larger.hit_ratio * 100.0,
            estimates.current * 100.0
        ),
        remedy: "If the cache's disk is full, free some space on it. Otherwise add workers, or raise \
                 goosefs.worker.tieredstore.level0.dirs.quota in the workers' site file and apply it:"
            .to_owned(),
        command: "goosefs fsadmin reloadWorker".to_owned(),
    })
}

/// Describes the worker that was saturated for longest.
fn saturated_worker(shared: &Shared, history: &Interval) -> Option<Diagnosis> {
    let longest_ms = |it: &proto::admin::Saturation| it.network_ms.max(it.disk_ms).max(it.cpu_ms);
    let saturated = history.workers.iter().filter(|(_, saturation)| longest_ms(saturation) >= SATURATED_MS_MIN);
    let (worker, saturation) = saturated.clone().max_by_key(|(_, saturation)| longest_ms(saturation))?;
    let address = shared.registry.lock().get(*worker)?.address();
    let resource = match longest_ms(saturation) {
        ms if ms == saturation.cpu_ms => "its processors",
        ms if ms == saturation.disk_ms => "its cache disks",
        _ => "the network to its clients",
    };
    Some(Diagnosis {
        cause: "saturated-worker".to_owned(),
        evidence: format!(
            "Worker {} is saturated: for {} s, reads of cached data queued for {resource}. Saturated workers: {} of {}.",
            printable(&address),
            longest_ms(saturation) / 1_000,
            saturated.count(),
            shared.addresses.live_count()
        ),
        remedy: "Start another worker on each host where the job runs, so that its reads stay on that host:".to_owned(),
        command: "goosefs worker".to_owned(),
    })
}

impl Workload<'_> {
    fn rechecks(&self, shared: &Shared) -> Option<Diagnosis> {
        let Activity { reads, rechecks, recheck_wait_us, .. } = self.total;
        if !self.is_long(recheck_wait_us) || rechecks < RECHECKS_MIN.max(reads / READS_PER_RECHECK_MAX) {
            return None;
        }
        let is_root = self.mount.path.is_root();
        let policy = if is_root { shared.config.root_freshness } else { self.mount.freshness };
        let is_consistent = self.mount.read_policy.is_some_and(ReadPolicy::is_consistent);
        let lasts_a_day = matches!(policy, FreshnessPolicy::Never | FreshnessPolicy::WithinMs(DAY_MS..));
        if lasts_a_day && !is_consistent {
            return None;
        }
        let read_policy = if is_consistent { " --rPolicy CACHE" } else { "" };
        Some(Diagnosis {
            cause: "rechecks".to_owned(),
            evidence: format!(
                "Reads wait for rechecks: {} waited {} in {rechecks} calls while the store was asked about known files \
                 or missing names.",
                self.subject(|it| it.recheck_wait_us),
                seconds(recheck_wait_us)
            ),
            remedy:
                "Unless the job sets goosefs.user.file.metadata.sync.interval, set a freshness that is longer than \
                     the job. Changes that other programs make in the store, including new files, can then stay \
                     invisible for that long:"
                    .to_owned(),
            command: if is_root {
                "goosefs master -Dgoosefs.master.mount.table.root.freshness=1d".to_owned()
            } else {
                format!("goosefs ns setPolicy{read_policy} --freshness 1d {}", self.namespace())
            },
        })
    }

    /// The estimates ignore shares, so they tell the hit ratio that the cache would have without this one's limit.
    fn small_share(&self, total: &Activity, estimates: Advice) -> Option<Diagnosis> {
        let share = self.mount.share.filter(|share| share.most_percent < 100)?;
        let share_bytes = estimates.capacity_bytes / 100 * u64::from(share.most_percent);
        let missed_bytes = fetched_bytes(&self.total);
        let causes_misses = self.is_large(missed_bytes) && missed_bytes > share_bytes.max(fetched_bytes(total) / 2);
        let hit_ratio = total.hit_ratio()?;
        if !estimates.is_reliable || !causes_misses || estimates.current < hit_ratio + HIT_RATIO_GAIN_MIN {
            return None;
        }
        let policy = share.policy.map(|policy| format!(" --policy {}", policy.name())).unwrap_or_default();
        Some(Diagnosis {
            cause: "cache-share".to_owned(),
            evidence: format!(
                "A cache share is too small: {} may use {}% of the cache, or {}. Without that limit, about {:.0}% of \
                 the bytes would have been hits instead of {:.0}%.",
                self.subject(fetched_bytes),
                share.most_percent,
                size(share_bytes),
                estimates.current * 100.0,
                hit_ratio * 100.0
            ),
            remedy: "Unless that is intended, raise or lift the limit:".to_owned(),
            command: format!(
                "goosefs ns setCacheShare --min {} --max 100{policy} {}",
                share.guaranteed_percent,
                self.namespace()
            ),
        })
    }

    fn throttling(&self, load: &StoreLoad) -> Option<Diagnosis> {
        let is_throttled = load.throttled_reads >= THROTTLED_READS_MIN.max(load.reads / 100);
        (is_throttled && self.is_long(self.total.store_wait_us)).then(|| Diagnosis {
            cause: "store-throttling".to_owned(),
            evidence: format!(
                "The store is throttling: it refused {:.0}% of the workers' reads as too frequent, and {} waited {} for it.",
                load.throttled_reads as f64 * 100.0 / load.reads.max(1) as f64,
                self.subject(|it| it.store_wait_us),
                seconds(self.total.store_wait_us)
            ),
            remedy: "Ask the provider for a higher request rate, or load the data before the job needs it:".to_owned(),
            command: format!("goosefs fs distributedLoad {}", shell_word(self.tree(|it| it.store_wait_us).as_str())),
        })
    }

    fn rate_limits(&self, shared: &Shared) -> Vec<Diagnosis> {
        if !self.is_long(self.total.limit_wait_us) {
            return Vec::new();
        }
        let limiters = shared.rates.limits.delaying(self.mount.id, &RateKind::ALL, HISTORY);
        let diagnoses = limiters.iter().map(|limiter| {
            let kind = limiter.key().kind;
            let amount =
                if kind.counts_bytes() { size(limiter.per_second()) } else { limiter.per_second().to_string() };
            let scope =
                limiter.key().mount.map_or_else(|| "--cluster".to_owned(), |_| format!("--ns {}", self.namespace()));
            Diagnosis {
                cause: "rate-limit".to_owned(),
                evidence: format!(
                    "A rate limit delays reads: {} waited {} under the {} limit of {amount} per second.",
                    self.subject(|it| it.limit_wait_us),
                    seconds(self.total.limit_wait_us),
                    kind.name()
                ),
                remedy: "Unless that is intended, raise or lift the limit:".to_owned(),
                command: format!("goosefs limit set {scope} --{} none", kind.name()),
            }
        });
        diagnoses.collect()
    }

    fn uncached(&self) -> Option<Diagnosis> {
        if !self.is_large(self.total.uncached_bytes) {
            return None;
        }
        let tree = self.tree(|it| it.uncached_bytes);
        let diagnosis = |remedy: &str, command| Diagnosis {
            cause: "bypass".to_owned(),
            evidence: format!(
                "Reads bypass the cache: {} read {} that workers were told not to cache.",
                self.subject(|it| it.uncached_bytes),
                size(self.total.uncached_bytes)
            ),
            remedy: remedy.to_owned(),
            command,
        };
        Some(if self.mount.read_policy == Some(ReadPolicy::NoCache) {
            let command = format!("goosefs ns setPolicy --rPolicy CACHE {}", self.namespace());
            diagnosis("The namespace's read policy is NO_CACHE. Change it:", command)
        } else if !self.mount.allows_caching(&tree) {
            let remedy = "The namespace caches only the paths that `goosefs ns cacheRestrictList` shows. Put those and \
                          this directory into a file, and apply it:";
            diagnosis(remedy, "goosefs ns cacheRestrict -apply FILE".to_owned())
        } else {
            let remedy = "The namespace allows caching now. Check that the job does not set \
                          goosefs.user.file.readtype.default=NO_CACHE, and that its files are within \
                          goosefs.worker.read.cache.file.size.max. A load overrides both:";
            diagnosis(remedy, format!("goosefs fs distributedLoad {}", shell_word(tree.as_str())))
        })
    }

    fn direct(&self) -> Option<Diagnosis> {
        self.is_large(self.total.direct_bytes).then(|| Diagnosis {
            cause: "bypass".to_owned(),
            evidence: format!(
                "Reads bypass the cache: {} read {} directly from the store.",
                self.subject(|it| it.direct_bytes),
                size(self.total.direct_bytes)
            ),
            remedy:
                "Clients do that if no namespace covers a path, or if workers are slow or unreachable. Compare the \
                     job's paths with `goosefs ns ls`, and test the workers from the job's host:"
                    .to_owned(),
            command: "goosefs fsadmin doctor".to_owned(),
        })
    }

    fn is_long(&self, wait_us: u64) -> bool {
        wait_us >= WAIT_US_MIN.max(self.total.wait_us() / WAIT_DIVISOR)
    }

    fn is_large(&self, bytes: u64) -> bool {
        bytes >= BYTES_MIN.max(self.total.bytes() / 2)
    }

    /// Returns the deepest directory whose tree has four fifths of `measure`.
    fn tree(&self, measure: fn(&Activity) -> u64) -> GfsPath {
        let busiest = self.rows.iter().max_by_key(|row| measure(&row.activity)).map(|row| row.directory.clone());
        let has_most = |tree: &GfsPath| {
            let within = self.rows.iter().filter(|row| row.directory.is_within(tree));
            measure(&within.map(|row| row.activity).sum()) >= measure(&self.total) / 5 * 4
        };
        std::iter::successors(busiest, GfsPath::parent).find(has_most).unwrap_or_else(GfsPath::root)
    }

    fn subject(&self, measure: fn(&Activity) -> u64) -> String {
        printable(&format!("user {} in {}", self.user, self.tree(measure).as_str()))
    }

    /// Returns the namespace as an argument of a command.
    fn namespace(&self) -> String {
        master_fs::mounts::name_as_argument(self.mount.path.file_name())
    }
}

fn seconds(micros: u64) -> String {
    format!("{:.1} s", micros as f64 / 1e6)
}
