//! `goosefs fs distributedLoad`

use super::operands;
use crate::cmd::job::submit::Options;
use crate::cmd::place::{Operands, Place};
use crate::cmd::{CommandResult, Context, PathArg};
use crate::settings::text_file;
use anyhow::{Context as _, anyhow, ensure};
use clap::builder::NonEmptyStringValueParser;
use client::FileSystem;
use client::jobs::{JobKind, NewJob};
use std::path::PathBuf;
use std::time::Duration;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Refreshes the metadata first and skips cached blocks. The job continues if this command exits.\n\n\
                        Examples:\n  goosefs fs distributedLoad /data/sales\n  \
                        goosefs fs distributedLoad -dryrun --list partitions.txt\n  \
                        goosefs fs distributedLoad --bandwidth 200MB --async --json /data"
)]
pub struct Args {
    #[arg(required_unless_present = "list", value_name = "PATH")]
    paths: Vec<Place>,
    /// Local file of up to 16 MiB with one path per line, without wildcards; blank lines and lines that start with # are ignored
    #[arg(long, alias = "index", value_name = "FILE")]
    list: Option<PathBuf>,
    /// Number of workers that cache each block
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    replication: u32,
    /// Load even if the data exceeds the cache capacity, evicting blocks as needed
    #[arg(long = "ignoreCap", alias = "ignore-cap")]
    ignore_cap: bool,
    /// Accepted for compatibility; loads are not atomic
    #[arg(short = 'A')]
    atomic: bool,
    #[command(flatten)]
    zones: Zones,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args, Debug)]
pub(super) struct Zones {
    /// Load a copy into each of these zones, as a job; repeatable, or separated by commas
    #[arg(long = "zone", value_name = "ZONE", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub names: Vec<String>,
}

impl Zones {
    /// Adds the zones to a load. Fails if the leader is of an earlier release, which would ignore them.
    pub(super) async fn apply(&self, fs: &FileSystem, job: NewJob) -> anyhow::Result<NewJob> {
        if !self.names.is_empty() {
            fs.zones(Duration::ZERO).await.context("--zone needs a leader of release 0.5.0 or later")?;
        }
        Ok(NewJob { target: self.names.join(","), ..job })
    }
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    if args.atomic {
        eprintln!("goosefs: -A has no effect: each block is served from the cache as soon as it is loaded");
    }
    let mut context = context.clone();
    let mut paths = Vec::new();
    // Without operands, the paths in the list select the cluster.
    if !args.paths.is_empty() {
        Operands { context, paths, .. } = operands::existing(&args.paths, &context).await?;
    }
    if let Some(file) = &args.list {
        let listed = text_file::read(file, text_file::LIST_BYTES_MAX)
            .map_err(anyhow::Error::from)
            .and_then(|text| parse_list(&text));
        paths.extend(listed.with_context(|| format!("cannot read the path list {}", file.display()))?);
    }
    let fs = context.connect_at(&paths.iter().collect::<Vec<_>>()).await?;
    let paths = paths.iter().map(|path| path.path.to_string()).collect();
    let (kind, replicas) = (JobKind::Load.into(), Some(args.replication));
    let job = NewJob { kind, paths, replicas, force: args.ignore_cap, ..NewJob::default() };
    super::set_replication::warn_if_unattainable(&fs, args.replication).await?;
    args.options.submit(&fs, args.zones.apply(&fs, job).await?).await
}

fn parse_list(text: &str) -> anyhow::Result<Vec<PathArg>> {
    let mut paths = Vec::new();
    for (line, number) in text.lines().map(str::trim).zip(1_u64..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        ensure!(
            paths.len() < types::JOB_PATHS_MAX,
            "a job takes at most {} paths; name their directories, or split the list",
            types::JOB_PATHS_MAX
        );
        // Spreadsheets quote cells, and quotes keep a name's trailing spaces.
        let quoted = line.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        let path = quoted.map_or_else(|| line.to_owned(), |inner| inner.replace("\"\"", "\""));
        paths.push(path.parse::<PathArg>().map_err(|error| anyhow!("line {number}: {error}"))?);
    }
    ensure!(!paths.is_empty(), "it names no path");
    Ok(paths)
}

#[cfg(test)]
mod tests {
    #[test]
    fn fuzz_path_list() {
        testkit::fuzz::fuzz("path_list", &[b"# list\n/a/b\n\n \"/c \"\"d\"\ngfs://h:1/e".to_vec()], |bytes| {
            let Ok(paths) = super::parse_list(&String::from_utf8_lossy(bytes)) else { return };
            assert!(!paths.is_empty() && paths.iter().all(|path| path.path.as_str().starts_with('/')));
        });
    }
}
