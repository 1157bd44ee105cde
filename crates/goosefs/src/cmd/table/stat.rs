//! `goosefs table stat`

use super::selector::{Name, Partitions};
use super::{ls, print, row};
use crate::cmd::CommandResult;
use crate::output::{columns, percent, size};
use client::FileSystem;
use proto::admin::{DescribeTableRequest, DescribeTableResponse, PartitionUsage, TableSummary};
use serde_json::{Value, json};

#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    name: Name,
    #[command(flatten)]
    partitions: Partitions,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: Args, fs: &FileSystem) -> CommandResult {
    let selector = Some(args.name.select(args.partitions));
    let table = fs.describe_table(DescribeTableRequest { selector, measure: true }).await?;
    let metadata = PartitionUsage { name: "(metadata)".to_owned(), ..table.metadata.clone().unwrap_or_default() };
    if args.json {
        let mut document = document(&table, table.partitions.iter().map(usage_json).collect());
        document["metadata"] = usage_json(&metadata);
        return print(&format!("{document}\n"));
    }
    let mut rows = vec![row(&["partition", "files", "size", "cached"])];
    let mut total = PartitionUsage { name: "(total)".to_owned(), ..PartitionUsage::default() };
    let has_metadata = metadata.files > 0 || !metadata.problem.is_empty();
    for usage in table.partitions.iter().chain(has_metadata.then_some(&metadata)) {
        total.files += usage.files;
        total.bytes = total.bytes.saturating_add(usage.bytes);
        total.cached_bytes = total.cached_bytes.saturating_add(usage.cached_bytes);
        rows.push(usage_row(usage));
    }
    rows.push(usage_row(&total));
    print(&format!("{}\n{}", heading(&table), columns(&rows)))
}

pub fn heading(table: &DescribeTableResponse) -> String {
    let TableSummary { name, format, path, problem } = table.table.clone().unwrap_or_default();
    let heading =
        format!("{name}: {format} table at {path}, {} of {} partitions", table.partitions.len(), table.partition_count);
    let heading = crate::streams::one_line(heading);
    if problem.is_empty() { heading } else { format!("{heading}\nWarning: {problem}") }
}

pub fn document(table: &DescribeTableResponse, partitions: Value) -> Value {
    let mut document = ls::table_json(&table.table.clone().unwrap_or_default());
    document["partitionCount"] = json!(table.partition_count);
    document["partitions"] = partitions;
    document
}

fn usage_row(usage: &PartitionUsage) -> Vec<String> {
    let name = if usage.name.is_empty() { "(unpartitioned)" } else { &usage.name };
    let share =
        if usage.files == 0 { "-".to_owned() } else { format!("{}%", percent(usage.cached_bytes, usage.bytes)) };
    row(&[name, &usage.files.to_string(), &size(usage.bytes), &share, &usage.problem])
}

fn usage_json(usage: &PartitionUsage) -> Value {
    json!({
        "name": usage.name, "files": usage.files, "bytes": usage.bytes, "cachedBytes": usage.cached_bytes,
        "problem": usage.problem,
    })
}
