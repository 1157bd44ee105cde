//! `goosefs runUfsTests`: runs the under-store conformance suite in a scratch directory of a real store.

use super::CommandResult;
use super::ns::StoreOptions;
use super::store_flags::with_notice;
use crate::output;
use anyhow::{Context as _, anyhow};
use rpc::{SystemClock, SystemEntropy};
use serde_json::json;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use types::{Entropy, Quirk};
use ufs::conformance::{CHECKS, Check, Outcome};
use ufs::{
    Capabilities, CopyDefects, Fallback, Key, LayerOptions, Layered, Precision, StoreTarget, UfsError, UnderStore,
    VERSION_BATCH_MAX,
};

const SCRATCH_PREFIX: &str = "goosefs-ufs-tests-";
/// The maximum number of rounds of listing and deleting. After an interrupt, a cancelled write can still add a file
/// during the first round.
const CLEANUP_ROUNDS: usize = 3;
/// The maximum number of objects listed in one cleanup round. The suite writes only a few hundred.
const CLEANUP_OBJECTS_MAX: usize = 100_000;
/// Some checks expect a read to end early, and wait this long for its retries.
const READ_RETRY_PERIOD: Duration = Duration::from_secs(2);

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs runUfsTests --path hdfs://namenode:8020/tmp\n  goosefs runUfsTests --path s3://bucket/scratch --region us-east-1\n\nNeeds no cluster. Writes about 300 MB below a new directory of URI, and then deletes that directory. Exits with 1 if a check fails."
)]
pub struct Args {
    /// A writable directory or prefix of the under store
    #[arg(long, value_name = "URI")]
    path: String,
    #[command(flatten)]
    options: StoreOptions,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: Args) -> CommandResult {
    let (properties, secrets) = args.options.into_maps(&args.path)?;
    let target = StoreTarget::resolve(&args.path, &properties, &secrets)?;
    with_notice(target.verify()).await?;
    let report = Box::pin(run_suite(&target)).await?;
    if args.json {
        println!("{}", json_report(&report));
    } else {
        print!("{}", text_report(&report));
    }
    report.ending?;
    Ok(if report.results.iter().all(|(_, failure)| failure.is_none()) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The outcome of the suite.
pub struct Report {
    uri: String,
    pub capabilities: Capabilities,
    defects: CopyDefects,
    /// `None` unless they were probed.
    pub fallbacks: Option<Vec<Fallback>>,
    /// The name of each check that has run, and its failure.
    pub results: Vec<(&'static str, Option<String>)>,
    /// An error if the suite was interrupted, or could not remove its directory.
    pub ending: anyhow::Result<()>,
}

pub async fn run_suite(target: &StoreTarget) -> anyhow::Result<Report> {
    let open = |uri: &str| -> Result<Layered, UfsError> {
        let store = ufs::open(uri, &target.properties, &target.secrets)?;
        let options = LayerOptions { read_timeout: READ_RETRY_PERIOD, ..LayerOptions::default() };
        Ok(Layered::new(store, options, Arc::new(SystemClock), Arc::new(SystemEntropy)))
    };
    let store = open(&target.uri)?;
    let mut capabilities = store.detect_capabilities().await?;
    let mut defects = CopyDefects::default();
    let mut fallbacks = None;
    let scratch = Key::parse(&format!("{SCRATCH_PREFIX}{:016x}/", SystemEntropy.next_u64()))?;
    let scratch_uri = uri_of(&store, &scratch);
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    store.make_dir(&scratch, None).await?;

    // Progress goes to standard error: a closed pipe on standard output must not prevent the cleanup.
    let mut results = Vec::new();
    let checks = async {
        for (name, check) in CHECKS {
            let dir = ufs::conformance::key(&format!("{scratch}{name}/"));
            let failure = run_check(&store, &dir, *check, &open).await.err().map(|error| error.to_string());
            eprint!("{}", if failure.is_some() { 'F' } else { '.' });
            results.push((*name, failure));
        }
        if let Some(bucket) = store.as_object_store().filter(|_| !capabilities.directories) {
            match Box::pin(bucket.probe_copy_defects(&scratch)).await {
                Ok(probed) => defects = probed,
                Err(error) => results.push(("probing_copy_defects", Some(error.to_string()))),
            }
            match bucket.probe_fallbacks(&scratch).await {
                Ok(probed) => fallbacks = Some(probed),
                Err(error) => results.push(("probing_fallbacks", Some(error.to_string()))),
            }
        }
        match probe(&store, &scratch).await {
            Ok(probed) => capabilities = probed,
            Err(error) => results.push(("probing_conditions", Some(error.to_string()))),
        }
    };
    let is_complete = tokio::select! {
        () = checks => true,
        _ = interrupt.recv() => false,
        _ = terminate.recv() => false,
    };
    eprintln!();
    let cleaned = remove_tree(&store, &scratch).await;
    let mut ending = cleaned.with_context(|| format!("cannot remove {scratch_uri}; delete it directly in the store"));
    if ending.is_ok() && !is_complete {
        ending = Err(anyhow!("interrupted after {} of {} checks", results.len(), CHECKS.len()));
    }
    Ok(Report { uri: store.uri().to_owned(), capabilities, defects, fallbacks, results, ending })
}

/// Runs a check on a store whose root is the new directory `dir`.
async fn run_check(
    parent: &Layered,
    dir: &Key,
    check: Check,
    open: impl Fn(&str) -> Result<Layered, UfsError>,
) -> Outcome {
    parent.make_dir(dir, None).await?;
    let store = open(&uri_of(parent, dir))?;
    store.detect_capabilities().await?;
    let outcome = check(&store).await;
    if let Some((all, learned)) = parent.learned_quirks().zip(store.learned_quirks()) {
        all.add(learned.get());
    }
    outcome
}

/// Returns the capabilities that the checks have revealed, without the conditions that the store accepts and ignores.
async fn probe(store: &Layered, scratch: &Key) -> Result<Capabilities, UfsError> {
    let known = store.capabilities();
    let Some(bucket) = store.as_object_store().filter(|_| !known.directories) else { return Ok(known) };
    let quirks = Box::pin(bucket.probe_conditions(scratch)).await?;
    Ok(Capabilities {
        exclusive_create: known.exclusive_create && !quirks.contains(Quirk::NoPutIfAbsent),
        conditional_write: !quirks.contains(Quirk::NoPutIfMatch),
        conditional_delete: !quirks.contains(Quirk::NoDeleteIfMatch),
        quirks,
        ..known
    })
}

/// Describes the guarantees that are weaker than on Amazon S3.
pub fn weaker_guarantees(detected: Capabilities) -> Vec<&'static str> {
    let mut quirks = detected.quirks;
    if !detected.exclusive_create {
        quirks = quirks.with(Quirk::NoPutIfAbsent).with(Quirk::NoCompleteIfAbsent);
    }
    if !detected.conditional_write {
        quirks = quirks.with(Quirk::NoPutIfMatch).with(Quirk::NoCompleteIfMatch);
    }
    if !detected.conditional_delete {
        quirks = quirks.with(Quirk::NoDeleteIfMatch);
    }
    quirks.iter().filter_map(Quirk::weaker_guarantee).collect()
}

pub fn describe_fallbacks(fallbacks: &[Fallback]) -> Vec<String> {
    fallbacks.iter().map(|fallback| format!("{}: {}", fallback.name(), fallback.description())).collect()
}

fn quirk_names(detected: Capabilities) -> Vec<&'static str> {
    detected.quirks.iter().map(Quirk::name).collect()
}

fn uri_of(store: &Layered, dir: &Key) -> String {
    format!("{}/{dir}", store.uri().strip_suffix('/').unwrap_or(store.uri()))
}

async fn remove_tree(store: &Layered, dir: &Key) -> anyhow::Result<()> {
    let mut delete_error = None;
    for _ in 0..CLEANUP_ROUNDS {
        let mut page = store.list_versions(dir, None, VERSION_BATCH_MAX).await?;
        let mut objects = std::mem::take(&mut page.objects);
        while page.more && objects.len() < CLEANUP_OBJECTS_MAX {
            page = store.list_versions(dir, objects.last().map(|last| last.key.as_str()), VERSION_BATCH_MAX).await?;
            objects.append(&mut page.objects);
        }
        if objects.is_empty() {
            return Ok(());
        }
        // In reverse key order, a directory follows its contents.
        objects.reverse();
        delete_error = store.delete_versions(&objects).await?.into_iter().find_map(Result::err);
    }
    Err(delete_error.map_or_else(|| anyhow!("the store still lists deleted objects"), anyhow::Error::from))
}

/// Returns each optional capability or defect with its JSON key, its description, and whether the store has it.
fn flags(detected: Capabilities, defects: CopyDefects) -> [(&'static str, &'static str, bool); 10] {
    [
        ("directories", "Real directories", detected.directories),
        ("rename", "Atomic rename", detected.rename),
        ("modes", "Owners and modes", detected.modes),
        ("etags", "ETags", detected.etags),
        ("conditionalRead", "Conditional read", detected.conditional_read),
        ("exclusiveCreate", "Atomic create if absent", detected.exclusive_create),
        ("conditionalWrite", "Atomic replace of a given version", detected.conditional_write),
        ("conditionalDelete", "Atomic delete of a given version", detected.conditional_delete),
        ("copyDamagesGzip", "Its own copy may damage gzip files", defects.damages_gzip),
        ("copyDropsTags", "Its own copy may drop tags", defects.drops_tags),
    ]
}

fn precision(detected: Capabilities) -> &'static str {
    match detected.mtime_precision {
        Precision::Nanosecond => "nanosecond",
        Precision::Millisecond => "millisecond",
        Precision::Second => "second",
    }
}

fn text_report(report: &Report) -> String {
    let Report { ref uri, capabilities: detected, defects, ref fallbacks, ref results, .. } = *report;
    let row = |name: &str, value: &str| vec![format!("  {name}"), value.to_owned()];
    let mut rows: Vec<_> =
        flags(detected, defects).map(|(_, name, has)| row(name, if has { "yes" } else { "no" })).into();
    rows.push(row("Modification time precision", precision(detected)));
    rows.extend(quirk_names(detected).into_iter().map(|name| row("Quirk", name)));
    let mut report = format!("Capabilities of {uri}:\n{}\n", output::columns(&rows));
    let weaker = weaker_guarantees(detected);
    if !weaker.is_empty() {
        report += &format!("Weaker guarantees:\n  {}\n\n", weaker.join("\n  "));
    }
    if let Some(fallbacks) = fallbacks.as_ref().filter(|fallbacks| !fallbacks.is_empty()) {
        report += &format!("Fallbacks:\n  {}\n\n", describe_fallbacks(fallbacks).join("\n  "));
    }
    for (name, failure) in results {
        report += &failure
            .as_ref()
            .map_or_else(|| format_line!("PASS  {name}"), |error| format_line!("FAIL  {name}: {error}"));
    }
    let failed = results.iter().filter(|(_, failure)| failure.is_some()).count();
    report + &format!("\n{} passed, {failed} failed\n", results.len() - failed)
}

fn json_report(report: &Report) -> serde_json::Value {
    let Report { ref uri, capabilities: detected, defects, ref results, .. } = *report;
    let mut capabilities: serde_json::Value =
        flags(detected, defects).into_iter().map(|(key, _, has)| (key, has)).collect();
    capabilities["mtimePrecision"] = precision(detected).into();
    let checks = results.iter().map(|(name, error)| json!({ "name": name, "passed": error.is_none(), "error": error }));
    json!({
        "uri": uri,
        "capabilities": capabilities,
        "quirks": quirk_names(detected),
        "weakerGuarantees": weaker_guarantees(detected),
        "fallbacks": report.fallbacks.iter().flatten().map(|fallback| fallback.name()).collect::<Vec<_>>(),
        "checks": checks.collect::<Vec<_>>(),
    })
}
