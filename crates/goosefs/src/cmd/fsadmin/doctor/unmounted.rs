//! Checks a store from this host, without a cluster. It reads a bounded amount, and writes only on request.

use crate::cmd::ns::StoreOptions;
use crate::cmd::store_flags::with_notice;
use crate::cmd::{CommandResult, ufs_tests};
use crate::output;
use anyhow::{Context as _, bail};
use futures::{TryStreamExt, stream};
use serde_json::json;
use std::cell::Cell;
use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use ufs::{Fallback, Key, ObjectInfo, StoreTarget, UfsError, UnderStore};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
const LATENCY_SAMPLES: usize = 5;
const RANGE_BYTES: u64 = 4 << 20;
/// The throughput is measured with this many concurrent ranges, and so with at most 64 MiB.
const RANGES_MAX: usize = 16;
const THROUGHPUT_PERIOD: Duration = Duration::from_secs(5);
/// The time for fewer bytes tells only the latency.
const THROUGHPUT_BYTES_MIN: u64 = 1 << 20;

struct Check {
    name: &'static str,
    outcome: anyhow::Result<String>,
}

#[derive(Default)]
struct Checks(Vec<Check>);

impl Checks {
    fn add(&mut self, name: &'static str, outcome: anyhow::Result<String>) {
        self.0.push(Check { name, outcome });
    }

    /// Replaces the fallbacks of an earlier call, because the checks of writing find more than those of reading.
    fn set_fallbacks(&mut self, text: String) {
        self.0.retain(|check| check.name != "fallbacks");
        self.add("fallbacks", Ok(text));
    }

    fn have_passed(&self) -> bool {
        self.0.iter().all(|check| check.outcome.is_ok())
    }
}

impl Check {
    fn text(&self) -> String {
        self.outcome.as_ref().map_or_else(|error| types::sentence(error.as_ref()), String::clone)
    }
}

pub async fn run(uri: &str, options: StoreOptions, may_write: bool, json: bool) -> CommandResult {
    let (properties, secrets) = options.into_maps(uri)?;
    let target = StoreTarget::resolve(uri, &properties, &secrets)?;
    let mut checks = Checks::default();
    Box::pin(check_reading(&target, &mut checks)).await?;
    if may_write && checks.have_passed() {
        let outcome = Box::pin(check_writing(uri, &target, &mut checks)).await;
        checks.add("writing", outcome);
    }
    if json {
        let document = |check: &Check| (check.name, json!({ "problem": check.outcome.is_err(), "text": check.text() }));
        let documents: serde_json::Value = checks.0.iter().map(document).collect();
        println!("{}", json!({ "healthy": checks.have_passed(), "uri": uri, "store": documents }));
    } else {
        let row = |check: &Check| {
            let status = if check.outcome.is_ok() { "  ok" } else { "  FAILED" };
            vec![status.to_owned(), check.name.to_owned(), check.text()]
        };
        print!("{uri} from this host:\n{}", output::columns(&checks.0.iter().map(row).collect::<Vec<_>>()));
        if !may_write {
            println!("Nothing was written. To check writes too, add --write.");
        }
    }
    Ok(if checks.have_passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Stops at the first failure that the later checks would repeat.
async fn check_reading(target: &StoreTarget, checks: &mut Checks) -> anyhow::Result<()> {
    if let Some(endpoint) = &target.endpoint {
        checks.add("endpoint", Ok(endpoint.clone()));
    }
    let verified = match with_notice(target.verify()).await {
        Ok(verified) => verified,
        Err(error) => {
            checks.add("access", Err(error.into()));
            return Ok(());
        }
    };
    checks.add("credentials", Ok(verified.credentials));
    if let Some(region) = verified.region {
        checks.add("region", Ok(region));
    }
    let store = ufs::open(&target.uri, &target.properties, &target.secrets)?;
    let listed = within_timeout(ufs::sample_files(&*store)).await;
    let clock = ufs::clock_problem().map(|problem| format!("warning: {problem}"));
    checks.add("clock", Ok(clock.unwrap_or_else(|| "the store has not objected to this host's time".to_owned())));
    let files = match listed {
        Ok(files) => files,
        Err(error) => {
            checks.add("listing", Err(error));
            return Ok(());
        }
    };
    let Some(file) = files.first() else {
        checks.add("listing", Ok("found no file with data, so reading is unchecked; is the prefix right?".to_owned()));
        return Ok(());
    };
    checks.add("listing", Ok(format!("found files with data: {} among the first keys", files.len())));
    match time_first_byte(&*store, &file.key).await {
        Ok(latency) => {
            checks.add("reading", Ok(file.key.to_string()));
            let latency = output::micros(u64::try_from(latency.as_micros())?);
            checks.add("latency", Ok(format!("{latency} to the first byte, the median of {LATENCY_SAMPLES} reads")));
            checks.add("throughput", measure_throughput(&*store, &files).await);
            if let Some(bucket) = store.as_object_store() {
                // Reading works without these requests, so their failure is no problem of the store.
                checks.set_fallbacks(match within_timeout(bucket.read_fallbacks(&file.key)).await {
                    Ok(fallbacks) => fallbacks_text(&fallbacks, "none that reading reveals"),
                    Err(error) => format!("not checked: {}", types::sentence(error.as_ref())),
                });
            }
        }
        Err(error) => checks.add("reading", Err(error)),
    }
    Ok(())
}

async fn time_first_byte(store: &dyn UnderStore, key: &Key) -> anyhow::Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..LATENCY_SAMPLES {
        let started = Instant::now();
        within_timeout(async { store.read(key, 0..1, None).await?.collect().await }).await?;
        times.push(started.elapsed());
    }
    times.sort();
    Ok(times[LATENCY_SAMPLES / 2])
}

async fn measure_throughput(store: &dyn UnderStore, files: &[ObjectInfo]) -> anyhow::Result<String> {
    let ranges: Vec<(&Key, Range<u64>)> = files.iter().flat_map(ranges_of).take(RANGES_MAX).collect();
    if ranges.iter().map(|(_, range)| range.end - range.start).sum::<u64>() < THROUGHPUT_BYTES_MIN {
        return Ok("not measured, because the first files are too small".to_owned());
    }
    let request_count = ranges.len();
    let received_bytes = &Cell::new(0);
    let read = move |(key, range)| async move {
        let mut body = store.read(key, range, None).await?.body;
        while let Some(chunk) = body.try_next().await? {
            received_bytes.set(received_bytes.get() + chunk.len() as u64);
        }
        Ok::<_, UfsError>(())
    };
    let started = Instant::now();
    let reads = stream::iter(ranges.into_iter().map(Ok)).try_for_each_concurrent(None, read);
    // On a slow link, the bytes so far tell the rate.
    timeout(THROUGHPUT_PERIOD, reads).await.unwrap_or(Ok(()))?;
    let rate = u128::from(received_bytes.get()) * 1_000_000 / started.elapsed().as_micros().max(1);
    let rate = output::size(rate.try_into()?);
    Ok(format!("{rate}/s, for {} in {request_count} concurrent reads", output::size(received_bytes.get())))
}

fn ranges_of(file: &ObjectInfo) -> impl Iterator<Item = (&Key, Range<u64>)> {
    let starts = (0..file.length.div_ceil(RANGE_BYTES)).map(|index| index * RANGE_BYTES);
    starts.map(|start| (&file.key, start..file.length.min(start + RANGE_BYTES)))
}

fn fallbacks_text(fallbacks: &[Fallback], if_none: &str) -> String {
    if fallbacks.is_empty() { if_none.to_owned() } else { ufs_tests::describe_fallbacks(fallbacks).join("; ") }
}

async fn check_writing(uri: &str, target: &StoreTarget, checks: &mut Checks) -> anyhow::Result<String> {
    let report = ufs_tests::run_suite(target).await?;
    report.ending?;
    if let Some(fallbacks) = &report.fallbacks {
        checks.set_fallbacks(fallbacks_text(fallbacks, "none"));
    }
    let count = report.results.len();
    let command = format!("`goosefs runUfsTests --path {}` with the same store options", types::shell_word(uri));
    let failures: Vec<_> =
        report.results.iter().filter_map(|(name, failure)| Some((name, failure.as_ref()?))).collect();
    if let Some((name, failure)) = failures.first() {
        bail!("{} of {count} checks failed, which {command} lists; {name}: {failure}", failures.len());
    }
    let weaker_count = ufs_tests::weaker_guarantees(report.capabilities).len();
    Ok(match weaker_count {
        0 => format!("{count} checks passed"),
        _ => format!("{count} checks passed; {command} lists the weaker guarantees ({weaker_count})"),
    })
}

async fn within_timeout<T>(request: impl Future<Output = Result<T, UfsError>>) -> anyhow::Result<T> {
    let outcome = timeout(REQUEST_TIMEOUT, request).await.ok();
    Ok(outcome.with_context(|| format!("no response within {REQUEST_TIMEOUT:?}"))??)
}
