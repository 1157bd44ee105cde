//! `goosefs fs load`

use super::distributed_load::Zones;
use super::unreadable::Unreadable;
use super::{many, walk, wildcard};
use crate::cmd::place::{self, Operand, Place};
use crate::cmd::{CommandResult, Context};
use crate::{output, progress};
use anyhow::bail;
use client::files::Lookup;
use client::jobs::{JobKind, NewJob};
use client::{CacheReport, FileStatus, FileSystem, Freshness, Namespace, WorkerStatus};
use futures::{StreamExt, TryStreamExt};
use placement::{Budget, Room, Shortfall};
use serde_json::json;
use std::pin::pin;
use std::process::ExitCode;
use tokio::sync::Mutex;
use types::{ErrorKind, GfsPath, MountId, PersistenceState, Right};

/// The number of files that are loaded concurrently. Small files need the concurrency because each takes a round trip;
/// large files keep the workers busy by themselves.
const MAX_CONCURRENT_FILES: usize = 32;
/// The maximum number of failed files that the output lists.
const MAX_LISTED_FAILURES: usize = 20;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs load /data/model.bin\n  goosefs fs load /data            load a directory recursively\n  goosefs fs load -dryrun /data    preview the load\n\nCached files are skipped, so running the command again resumes it. If a file fails, the others are still loaded and the exit code is 1."
)]
pub struct Args {
    #[arg(value_name = "PATH", help = place::HELP)]
    path: Place,
    /// Show how much data would be loaded and whether it fits, without loading it
    #[arg(long, alias = "dry-run")]
    dryrun: bool,
    /// Load even if the data exceeds the cache capacity, evicting blocks as needed
    #[arg(long = "ignoreCap", alias = "ignore-cap")]
    ignore_cap: bool,
    #[command(flatten)]
    zones: Zones,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// The paths that the argument names. Only the typed one must exist: a wildcard's matches come from a listing, which
/// may be older than a deletion.
struct Roots {
    typed: GfsPath,
    paths: Vec<GfsPath>,
}

/// A number of files and their total size.
#[derive(Clone, Copy, Default)]
struct FileTotals {
    files: u64,
    bytes: u64,
}

impl FileTotals {
    fn add(&mut self, file: &FileStatus) {
        self.files += 1;
        self.bytes += file.length;
    }

    fn describe(self) -> String {
        let files = if self.files == 1 { "file" } else { "files" };
        format!("{} {files}, {}", self.files, output::size(self.bytes))
    }
}

/// The files that a load covers, and the cache space that they need.
struct LoadPlan {
    missing: FileTotals,
    cached: FileTotals,
    /// Has the blocks of all persisted files. Other blocks are not evictable, and are excluded from the usable capacity.
    all: Budget,
    /// Has only the files that are cached already. The load adds the others as it places them.
    used: Budget,
}

/// Returns an unused budget for the workers that receive blocks, and their total capacity. Falls back to the master's
/// figures for a worker that is unreachable or runs an earlier release.
async fn empty_budget(fs: &FileSystem) -> client::Result<(Budget, u64)> {
    let to_room = |(worker, report): (WorkerStatus, client::Result<CacheReport>)| {
        let evictable_bytes = worker.capacity_bytes.saturating_sub(worker.persist_used_bytes);
        let report = report.unwrap_or_default();
        let directories = report.directories.iter().map(|directory| directory.capacity_bytes);
        let room = Room {
            address: format!("{}:{}", worker.host, worker.port),
            usable_bytes: report.cached_room_bytes.unwrap_or(evictable_bytes),
            evictable_bytes,
            directory_bytes: directories.max().unwrap_or(evictable_bytes),
        };
        (worker.worker, room)
    };
    let to_share = |it: Namespace| Some((MountId(it.mount_id), (it.path, it.cache_share?.most_percent)));
    let mut workers = fs.cache_reports().await?;
    workers.retain(|(worker, _)| worker.virtual_nodes > 0);
    let capacity_bytes = workers.iter().map(|(worker, _)| worker.capacity_bytes).sum();
    let shares = fs.namespaces().await?.into_iter().filter_map(to_share);
    Ok((Budget::new(workers.into_iter().map(to_room), shares), capacity_bytes))
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operand { fs, path: operand } = args.path.connect(context).await?;
    let path = &operand.path;
    let roots = Roots { typed: path.clone(), paths: wildcard::existing(&fs, &operand).await? };
    if !args.zones.names.is_empty() {
        return load_zones(args, &fs, &roots.paths).await;
    }
    let (budget, capacity_bytes) = empty_budget(&fs).await?;
    let unreadable = Unreadable::default();
    let plan = plan_load(&fs, &roots, budget, &unreadable).await?;
    let shortfalls = plan.all.shortfalls();
    if args.dryrun {
        print_plan(args, path, &plan, capacity_bytes, &shortfalls);
        return Ok(unreadable.exit_code());
    }
    if !shortfalls.is_empty() && !args.ignore_cap {
        bail!(
            "cannot load {path}: it is {} in {} files; {}; load fewer files, or pass -ignoreCap to evict blocks as needed",
            output::size(plan.missing.bytes + plan.cached.bytes),
            plan.missing.files + plan.cached.files,
            Shortfall::describe_all(&shortfalls),
        );
    }
    protect_cached_files(&fs, &roots, &plan).await?;
    let (loaded, failed) = load(&fs, &roots, &plan, &unreadable).await?;
    if args.json {
        let document = json!({
            "path": path.as_str(), "files": loaded.files, "bytes": loaded.bytes, "cached_files": plan.cached.files,
            "cached_bytes": plan.cached.bytes, "failed": many::failures_to_json(&failed),
        });
        println!("{document}");
    } else {
        println!("{path} loaded: {}{}", loaded.describe(), already_cached_suffix(&plan));
        failed.iter().take(MAX_LISTED_FAILURES).for_each(|(_, reason)| eprintln!("goosefs: {reason}"));
        if failed.len() > MAX_LISTED_FAILURES {
            eprintln!("goosefs: and {} more files could not be loaded", failed.len() - MAX_LISTED_FAILURES);
        }
    }
    Ok(if failed.is_empty() { unreadable.exit_code() } else { ExitCode::FAILURE })
}

/// Runs the load as a job, because a client places blocks only for its own zone.
async fn load_zones(args: &Args, fs: &FileSystem, roots: &[GfsPath]) -> CommandResult {
    let job = NewJob {
        kind: JobKind::Load.into(),
        paths: roots.iter().map(ToString::to_string).collect(),
        force: args.ignore_cap,
        dry_run: args.dryrun,
        ..NewJob::default()
    };
    let submitted = fs.submit_job(args.zones.apply(fs, job).await?).await?;
    crate::cmd::job::submit::wait(fs, submitted, args.json).await
}

fn already_cached_suffix(plan: &LoadPlan) -> String {
    if plan.cached.files == 0 { String::new() } else { format!("; {} already cached", plan.cached.describe()) }
}

fn print_plan(args: &Args, path: &GfsPath, plan: &LoadPlan, capacity_bytes: u64, shortfalls: &[Shortfall]) {
    let usable_bytes = plan.all.usable_bytes();
    if args.json {
        let to_json = |shortfall: &Shortfall| {
            let Shortfall { address, needed_bytes, usable_bytes, description } = shortfall;
            json!({ "worker": address, "needs_bytes": needed_bytes, "room_bytes": usable_bytes, "why": description })
        };
        let document = json!({
            "path": path.as_str(), "files": plan.missing.files, "bytes": plan.missing.bytes,
            "cached_files": plan.cached.files, "cached_bytes": plan.cached.bytes, "capacity_bytes": capacity_bytes,
            "room_bytes": usable_bytes, "fits": shortfalls.is_empty(), "short": shortfalls.iter().map(to_json).collect::<Vec<_>>(),
        });
        println!("{document}");
    } else {
        let outcome = match (shortfalls.is_empty(), args.ignore_cap) {
            (true, _) => "would be loaded",
            (false, true) => "does not fit, and would stay cached only in part",
            (false, false) => "does not fit, and would be refused",
        };
        println!("{path} {outcome}: {}{}", plan.missing.describe(), already_cached_suffix(plan));
        let verdict = if shortfalls.is_empty() { "it fits".to_owned() } else { Shortfall::describe_all(shortfalls) };
        println!("Usable cache capacity is {}: {verdict}", output::size(usable_bytes));
    }
}

/// Streams the complete files below `roots`. Holds one listing response in memory per directory level.
fn loadable_files(fs: &FileSystem, roots: &Roots) -> impl futures::Stream<Item = client::Result<FileStatus>> + use<> {
    let (client, walker, typed) = (fs.clone(), fs.clone(), roots.typed.clone());
    let below = move |root: GfsPath| {
        let may_be_gone = root != typed;
        // An error for the root itself comes before any entry.
        walk::below(&walker, root, walk::OnVanished::Fail).enumerate().filter_map(move |(position, entry)| {
            let is_gone = position == 0 && entry.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);
            std::future::ready((!(is_gone && may_be_gone)).then_some(entry))
        })
    };
    futures::stream::iter(roots.paths.clone())
        .flat_map(below)
        .try_filter(|file| std::future::ready(!file.folder && file.completed))
        .map_ok(move |file| client.seen_from_zone(&file).into_owned())
}

fn is_missing(file: &FileStatus) -> bool {
    file.cached_percent < 100 && file.length > 0
}

async fn plan_load(
    fs: &FileSystem,
    roots: &Roots,
    budget: Budget,
    unreadable: &Unreadable,
) -> client::Result<LoadPlan> {
    let (missing, cached) = Default::default();
    let mut plan = LoadPlan { missing, cached, all: budget.clone(), used: budget };
    let bar = progress::counter("files");
    let mut entries = pin!(unreadable.skip(loadable_files(fs, roots)));
    while let Some(file) = entries.try_next().await? {
        let totals = if is_missing(&file) { &mut plan.missing } else { &mut plan.cached };
        totals.add(&file);
        if file.persistence == PersistenceState::Persisted {
            fs.place_load(&file, &mut plan.all).await?;
            if !is_missing(&file) {
                fs.place_load(&file, &mut plan.used).await?;
            }
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(plan)
}

/// Tells the workers that the cached files belong to the load, so that the missing ones do not replace them.
async fn protect_cached_files(fs: &FileSystem, roots: &Roots, plan: &LoadPlan) -> client::Result<()> {
    if plan.cached.bytes == 0 {
        return Ok(());
    }
    let may_evict = |it: &WorkerStatus| Budget::may_evict(it.used_bytes + plan.missing.bytes, it.capacity_bytes);
    if fs.workers().await?.iter().any(may_evict) {
        // The load itself meets the same errors, and reports them.
        let protect = async |file: client::Result<FileStatus>| {
            if let Some(file) = file.ok().filter(|file| !is_missing(file)) {
                fs.load(&file, drop).await.ok();
            }
        };
        loadable_files(fs, roots).for_each_concurrent(MAX_CONCURRENT_FILES, protect).await;
    }
    Ok(())
}

/// Loads the files that are not fully cached, and the headers of all files. Returns the totals of the loaded files, and
/// each failed path with its error message.
///
/// Errors: the tree can no longer be listed.
async fn load(
    fs: &FileSystem,
    roots: &Roots,
    plan: &LoadPlan,
    unreadable: &Unreadable,
) -> client::Result<(FileTotals, Vec<(GfsPath, String)>)> {
    let (mut loaded, mut failed) = (FileTotals::default(), Vec::new());
    let (bar, budget) = (progress::bytes(plan.missing.bytes, "load"), Mutex::new(plan.used.clone()));
    let loads = unreadable.skip(loadable_files(fs, roots)).map(|file| async {
        let file = file?;
        if is_missing(&file) {
            let workers = fs.place_load(&file, &mut *budget.lock().await).await?;
            if let Err(error) = fs.load_onto(&file, &workers, |block| bar.inc(block.bytes)).await {
                if file.path != roots.typed && is_deleted_in_store(fs, &file, &error).await {
                    return Ok((file, Ok(None)));
                }
                return Ok((file, Err(types::sentence(&error))));
            }
        }
        let outcome = load_headers(fs, &file).await.map_err(|error| types::sentence(&error));
        Ok::<_, client::Error>((file, outcome))
    });
    let mut loads = pin!(loads.buffer_unordered(MAX_CONCURRENT_FILES));
    while let Some((file, outcome)) = loads.try_next().await? {
        match outcome {
            Ok(Some(current)) if is_missing(&file) => loaded.add(&current),
            Ok(_) => {}
            Err(reason) => failed.push((file.path, reason)),
        }
    }
    bar.finish_and_clear();
    Ok((loaded, failed))
}

/// Returns whether a load failed only because the listing was older than the deletion of the file's object.
async fn is_deleted_in_store(fs: &FileSystem, file: &FileStatus, error: &client::Error) -> bool {
    // The worker that missed the object has refreshed the master before it responded.
    (error.is_stale() || error.kind() == ErrorKind::NotFound) && matches!(fs.find(&file.path).await, Ok(None))
}

/// Makes the master record a file's headers, so that the S3 gateway can serve the file without the store. It
/// also checks the caller's permission, which no worker does for a file that is already cached.
///
/// Returns the current status, because the load may have found a newer version. Returns `None` if the file is gone.
async fn load_headers(fs: &FileSystem, file: &FileStatus) -> client::files::Result<Option<FileStatus>> {
    let lookup = Lookup { freshness: Some(Freshness::KNOWN), headers: true, access: Some(Right::READ) };
    match fs.files().entry_with(&file.path, lookup).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        // The master runs a release that keeps no headers.
        Err(error) if error.kind() == ErrorKind::Unimplemented => Ok(Some(file.clone())),
        found => found.map(|entry| Some(entry.status)),
    }
}
