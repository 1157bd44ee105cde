//! `goosefs fs du`

use super::unreadable::Unreadable;
use super::{walk, wildcard};
use crate::cmd::place::{self, Operand, Place};
use crate::cmd::which_worker::address;
use crate::cmd::{CommandResult, Context};
use crate::output;
use client::{FileStatus, FileSystem};
use futures::TryStreamExt;
use serde_json::json;
use std::collections::BTreeMap;
use std::pin::pin;
use types::{BlockId, GfsPath, WorkerId};

/// The tier that `-m` counts, as workers name it.
const MEMORY_TIER: &str = "MEM";

#[derive(clap::Args, Debug)]
#[command(
    disable_help_flag = true,
    after_help = "Examples:\n  goosefs fs du -h /data\n  goosefs fs du -g -m /data        per worker, with bytes in memory\n\nPrints:\n  File Size     In GooseFS       Path\n  10.00MB       5.00MB (50%)     /data/f\n\nWith -m:\n  File Size     In GooseFS       In Memory        Path\n  10.00MB       10.00MB (100%)   5.00MB (50%)     /data/f"
)]
pub struct Args {
    #[arg(value_name = "PATH", help = place::HELP)]
    path: Place,
    /// Show human-readable sizes
    #[arg(short = 'h')]
    human: bool,
    /// Show only a total for each path
    #[arg(short = 's')]
    summary: bool,
    /// Query the workers and show cached bytes per worker
    #[arg(short = 'g')]
    group: bool,
    /// Query the workers and show bytes cached in MEM tiers
    #[arg(short = 'm')]
    memory: bool,
    /// Print one JSON document per line
    #[arg(long)]
    json: bool,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
}

/// The usage of one file or tree.
#[derive(Default)]
struct Row {
    path: String,
    bytes: u64,
    cached: CachedBytes,
    /// Cached bytes by worker address. Empty without `-g`.
    by_worker: BTreeMap<String, CachedBytes>,
}

/// Cached bytes, and the part of them in memory. `memory_bytes` is known only if the workers were queried.
#[derive(Clone, Copy, Default)]
struct CachedBytes {
    bytes: u64,
    memory_bytes: u64,
}

impl std::ops::AddAssign for CachedBytes {
    fn add_assign(&mut self, other: CachedBytes) {
        self.bytes += other.bytes;
        self.memory_bytes += other.memory_bytes;
    }
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operand { fs, path } = args.path.connect(context).await?;
    let workers = if args.group { worker_addresses(&fs).await? } else { BTreeMap::new() };
    if !args.json {
        println!("{}", header(args.memory));
    }
    let unreadable = Unreadable::default();
    for root in wildcard::existing(&fs, &path).await? {
        print_tree(args, &fs, root, &workers, &unreadable).await?;
    }
    Ok(unreadable.exit_code())
}

async fn print_tree(
    args: &Args,
    fs: &FileSystem,
    root: GfsPath,
    workers: &BTreeMap<WorkerId, String>,
    unreadable: &Unreadable,
) -> client::Result<()> {
    let queries_workers = args.group || args.memory;
    let mut total = Row { path: root.to_string(), ..Row::default() };
    let mut entries = pin!(unreadable.skip(walk::below(fs, root, walk::OnVanished::Skip)));
    while let Some(status) = entries.try_next().await? {
        if status.folder {
            continue;
        }
        let mut row = if queries_workers { row_from_workers(fs, &status, workers).await? } else { row(&status) };
        if !args.group {
            row.by_worker.clear();
        }
        if args.summary {
            total.bytes += row.bytes;
            total.cached += row.cached;
            for (worker, cached) in row.by_worker {
                *total.by_worker.entry(worker).or_default() += cached;
            }
        } else {
            print(args, &row);
        }
    }
    if args.summary {
        print(args, &total);
    }
    Ok(())
}

async fn worker_addresses(fs: &FileSystem) -> client::Result<BTreeMap<WorkerId, String>> {
    Ok(fs.workers().await?.into_iter().map(|worker| (worker.worker, address(&worker))).collect())
}

fn row(status: &FileStatus) -> Row {
    let cached_bytes = u128::from(status.length) * u128::from(status.cached_percent.min(100)) / 100;
    let cached =
        CachedBytes { bytes: u64::try_from(cached_bytes).expect("a fraction of a u64 fits in a u64"), memory_bytes: 0 };
    Row { path: status.path.to_string(), bytes: status.length, cached, by_worker: BTreeMap::new() }
}

/// Builds a row by querying the workers. A block that is cached on several workers counts once, with the size of its
/// most complete copy.
async fn row_from_workers(
    fs: &FileSystem,
    status: &FileStatus,
    worker_addresses: &BTreeMap<WorkerId, String>,
) -> client::Result<Row> {
    let blocks: Vec<BlockId> = status.blocks.iter().map(|block| block.block).collect();
    let copies = fs.cached_blocks(&blocks).await?;
    let mut row = Row { cached: CachedBytes::default(), ..row(status) };
    for block in &status.blocks {
        let mut fullest = CachedBytes::default();
        for copy in copies.get(&block.block).map_or(&[][..], Vec::as_slice) {
            let memory_bytes = if copy.tier == MEMORY_TIER { copy.bytes } else { 0 };
            let host = worker_addresses.get(&copy.worker).cloned().unwrap_or_else(|| copy.worker.to_string());
            *row.by_worker.entry(host).or_default() += CachedBytes { bytes: copy.bytes, memory_bytes };
            fullest.bytes = fullest.bytes.max(copy.bytes.min(block.length));
            fullest.memory_bytes = fullest.memory_bytes.max(memory_bytes.min(block.length));
        }
        row.cached += fullest;
    }
    Ok(row)
}

fn header(memory: bool) -> String {
    let memory = if memory { format!("{:<16} ", "In Memory") } else { String::new() };
    format!("{:<13} {:<16} {memory}Path", "File Size", "In GooseFS")
}

fn print(args: &Args, row: &Row) {
    if args.json {
        println!("{}", to_json(row, args.memory));
    } else {
        print!("{}", format_text(row, args.human, args.memory));
    }
}

fn to_json(row: &Row, memory: bool) -> serde_json::Value {
    let by_worker = |field: fn(&CachedBytes) -> u64| -> BTreeMap<&String, u64> {
        row.by_worker.iter().map(|(worker, cached)| (worker, field(cached))).collect()
    };
    let workers = by_worker(|cached| cached.bytes);
    let mut out = json!({ "path": row.path, "bytes": row.bytes, "cachedBytes": row.cached.bytes, "workers": workers });
    if memory {
        out["memoryBytes"] = json!(row.cached.memory_bytes);
        out["workersMemory"] = json!(by_worker(|cached| cached.memory_bytes));
    }
    out
}

fn format_text(row: &Row, human: bool, memory: bool) -> String {
    let size = |bytes| output::size_or_bytes(bytes, human);
    let share = |bytes| format!("{} ({}%)", size(bytes), output::percent(bytes, row.bytes));
    let columns = |cached: String, in_memory: String| match memory {
        true => format!("{cached:<16} {in_memory:<16} "),
        false => format!("{cached:<16} "),
    };
    let cached = columns(share(row.cached.bytes), share(row.cached.memory_bytes));
    let mut out = format_line!("{:<13} {cached}{}", size(row.bytes), row.path);
    for (worker, cached) in &row.by_worker {
        let cached = columns(size(cached.bytes), size(cached.memory_bytes));
        out.push_str(&format_line!("{:<13} {cached}  {worker}", ""));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cmd::fs::ls::tests::file;

    #[test]
    fn text_layout() {
        let half = row(&FileStatus { cached_percent: 50, ..file("/data/f", 10 << 20) });
        assert_eq!(header(false), "File Size     In GooseFS       Path");
        assert_eq!(format_text(&half, false, false), "10485760      5242880 (50%)    /data/f\n");
        let by_worker = BTreeMap::from([("h1:9203".to_owned(), CachedBytes { bytes: 5242880, memory_bytes: 0 })]);
        let grouped = Row { by_worker, ..half };
        assert_eq!(
            format_text(&grouped, true, false),
            "10.00MB       5.00MB (50%)     /data/f\n              5.00MB             h1:9203\n"
        );
    }

    #[test]
    fn layout_with_memory_column() {
        let cached_bytes = |bytes, memory_bytes| CachedBytes { bytes, memory_bytes };
        let by_worker = [("h1:9203", cached_bytes(10 << 20, 5 << 20)), ("h2:9203", cached_bytes(1000, 0))];
        let row = Row {
            path: "/data/f".into(),
            bytes: 10 << 20,
            cached: cached_bytes(10 << 20, 5 << 20),
            by_worker: by_worker.map(|(worker, cached)| (worker.to_owned(), cached)).into(),
        };
        assert_eq!(
            format!("{}\n{}", header(true), format_text(&row, true, true)),
            "File Size     In GooseFS       In Memory        Path\n\
             10.00MB       10.00MB (100%)   5.00MB (50%)     /data/f\n\
             \x20             10.00MB          5.00MB             h1:9203\n\
             \x20             1000B            0B                 h2:9203\n"
        );
        let ungrouped = Row { by_worker: BTreeMap::new(), ..row };
        assert_eq!(format_text(&ungrouped, false, true), "10485760      10485760 (100%)  5242880 (50%)    /data/f\n");
        assert_eq!(
            to_json(&ungrouped, true).to_string(),
            "{\"bytes\":10485760,\"cachedBytes\":10485760,\"memoryBytes\":5242880,\"path\":\"/data/f\",\"workers\":{},\"workersMemory\":{}}"
        );
    }

    #[test]
    fn empty_file_counts_as_fully_cached() {
        assert_eq!(format_text(&row(&file("/e", 0)), false, false), "0             0 (100%)         /e\n");
    }
}
