//! `goosefs fsadmin quarantine export`

use super::local_file::LocalFile;
use super::{Selection, index_ranges, print_warnings, warning};
use crate::cmd::CommandResult;
use crate::cmd::format::create_directory;
use crate::{output, progress};
use anyhow::{bail, ensure};
use client::FileSystem;
use indicatif::ProgressBar;
use proto::admin::{ExportBlockResponse, QuarantineHolder};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use types::{BlockId, ContainerId, FileId};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Only a superuser may export them. A file with gaps is written as separate blocks. No local file is \
                        overwritten. Exits with 1 if a file has gaps or failed, or a worker is not live.\n\n\
                        Examples:\n  goosefs fsadmin quarantine export --to /srv/rescued file-83886079\n  \
                        goosefs fsadmin quarantine export --to /srv/rescued --all"
)]
pub struct Args {
    /// The local directory, which is created if necessary
    #[arg(long, value_name = "DIRECTORY")]
    to: PathBuf,
    #[command(flatten)]
    selection: Selection,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, fs: &FileSystem) -> CommandResult {
    let mut files: BTreeSet<FileId> = args.selection.files.iter().copied().collect();
    let mut warnings: BTreeSet<String> = fs.locate_quarantined(None).await?.iter().filter_map(warning).collect();
    if args.selection.all {
        files.extend(fs.quarantined().await?.0.iter().map(|file| ContainerId(file.container).file()));
    }
    create_directory(&args.to)?;
    let exporter = Exporter { fs, directory: &args.to, bar: progress::byte_counter("export") };
    let (mut documents, mut is_complete) = (Vec::new(), true);
    for file in &files {
        let outcome = exporter.export(*file, &mut warnings).await;
        is_complete &= outcome.as_ref().is_ok_and(Exported::is_contiguous);
        match (outcome, args.json) {
            (Ok(exported), true) => documents.push(exported.document(*file)),
            (Ok(exported), false) => exporter.bar.suspend(|| print!("{}", exported.text(*file))),
            (Err(error), true) => documents.push(json!({ "file": file.to_string(), "error": format!("{error:#}") })),
            (Err(error), false) => exporter.bar.suspend(|| eprintln!("goosefs: {file} was not exported: {error:#}")),
        }
    }
    exporter.bar.finish_and_clear();
    is_complete &= warnings.is_empty();
    if args.json {
        println!("{}", json!({ "files": documents, "complete": is_complete, "warnings": warnings }));
    } else {
        if files.is_empty() {
            println!("No block is quarantined");
        }
        print_warnings(&Vec::from_iter(warnings));
    }
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// A block and the workers that can open it.
struct Block<'a> {
    id: BlockId,
    length: u64,
    holders: Vec<&'a QuarantineHolder>,
}

/// The outcome for one file.
#[derive(Default)]
struct Exported {
    paths: Vec<PathBuf>,
    bytes: u64,
    /// The indexes of the blocks that no live worker can open, up to the last block that any of them has.
    missing_blocks: Vec<u64>,
    /// The byte ranges within blocks that are missing or corrupt on every worker, by block index.
    missing_ranges: Vec<(u64, Range<u64>)>,
    /// The length of all blocks but the file's last. It is known only if such a block was found.
    block_bytes: Option<u64>,
    /// Whether the last block is shorter than the others, which proves that none follows.
    has_end: bool,
}

struct Exporter<'a> {
    fs: &'a FileSystem,
    directory: &'a Path,
    bar: ProgressBar,
}

impl Exporter<'_> {
    async fn export(&self, file: FileId, warnings: &mut BTreeSet<String>) -> anyhow::Result<Exported> {
        let holders = self.fs.locate_quarantined(Some(file)).await?;
        warnings.extend(holders.iter().filter_map(warning));
        let (mut blocks, mut last_index) = (BTreeMap::new(), None);
        for holder in holders.iter().filter(|holder| holder.is_live) {
            for found in self.fs.describe_quarantined(holder, &[file]).await? {
                let Some(id) = BlockId::from_wire(found.block.cast_signed()) else { continue };
                last_index = last_index.max(Some(id.index()));
                if found.error.is_empty() {
                    let block = Block { id, length: found.length, holders: Vec::new() };
                    blocks.entry(id.index()).or_insert(block).holders.push(holder);
                }
            }
        }
        let Some(last_index) = last_index.filter(|_| !blocks.is_empty()) else {
            bail!("no live worker has a readable block of it");
        };
        let block_bytes = blocks.range(..last_index).next().map(|(_, block)| block.length);
        let mut exported = Exported {
            missing_blocks: (0..=last_index).filter(|index| !blocks.contains_key(index)).collect(),
            block_bytes,
            has_end: blocks.get(&last_index).is_some_and(|last| Some(last.length) < block_bytes),
            ..Exported::default()
        };
        let joined = if exported.is_contiguous() { self.write_joined(file, &blocks).await? } else { None };
        let written = match joined {
            Some(joined) => vec![joined],
            None => self.write_separately(file, &blocks, &mut exported.missing_ranges).await?,
        };
        for local in written {
            exported.bytes += local.length();
            exported.paths.push(local.publish()?);
        }
        Ok(exported)
    }

    /// Writes the blocks into one file. Returns `None` if one of them has a gap.
    async fn write_joined(&self, file: FileId, blocks: &BTreeMap<u64, Block<'_>>) -> anyhow::Result<Option<LocalFile>> {
        let mut local = LocalFile::create(self.directory, &file.to_string())?;
        for block in blocks.values() {
            let end = local.length() + block.length;
            while local.length() < end {
                let part = self.read(block, block.length - (end - local.length())).await?;
                if part.data.is_empty() {
                    return Ok(None);
                }
                local.append(&part.data)?;
            }
        }
        Ok(Some(local))
    }

    /// Writes each run of intact bytes in a block to a file of its own, and records the rest in `gaps`.
    async fn write_separately(
        &self,
        file: FileId,
        blocks: &BTreeMap<u64, Block<'_>>,
        gaps: &mut Vec<(u64, Range<u64>)>,
    ) -> anyhow::Result<Vec<LocalFile>> {
        let mut written: Vec<LocalFile> = Vec::new();
        for (index, block) in blocks {
            let (mut offset, mut is_in_run) = (0, false);
            while offset < block.length {
                let part = self.read(block, offset).await?;
                let end = offset + part.gap_bytes + u64::try_from(part.data.len())?;
                if part.data.is_empty() {
                    match gaps.last_mut() {
                        Some((last, gap)) if last == index && gap.end == offset => gap.end = end,
                        _ => gaps.push((*index, offset..end)),
                    }
                } else {
                    if !is_in_run {
                        written.last_mut().map(LocalFile::close).transpose()?;
                        let suffix = if offset == 0 { String::new() } else { format!(".offset-{offset}") };
                        written.push(LocalFile::create(self.directory, &format!("{file}.block-{index}{suffix}"))?);
                    }
                    written.last_mut().expect("a run has a file").append(&part.data)?;
                }
                (offset, is_in_run) = (end, !part.data.is_empty());
            }
        }
        Ok(written)
    }

    /// Returns the data at `offset` from any worker that has it intact, or else the gap that all of them have.
    async fn read(&self, block: &Block<'_>, offset: u64) -> anyhow::Result<ExportBlockResponse> {
        let (mut gap_bytes, mut failure) = (block.length - offset, None);
        for holder in &block.holders {
            match self.fs.read_quarantined(holder, block.id, offset).await {
                Ok(part) if part.data.is_empty() => gap_bytes = gap_bytes.min(part.gap_bytes),
                Ok(part) => {
                    let bytes = u64::try_from(part.data.len())?;
                    ensure!(offset + bytes <= block.length, "the copies of {} differ in length", block.id);
                    self.bar.inc(bytes);
                    return Ok(part);
                }
                Err(error) => failure = Some(error),
            }
        }
        // A worker that did not respond may have the data, so that is not a gap.
        failure.map_or(Ok(ExportBlockResponse { gap_bytes, ..Default::default() }), |error| Err(error.into()))
    }
}

impl Exported {
    fn is_contiguous(&self) -> bool {
        self.missing_blocks.is_empty() && self.missing_ranges.is_empty()
    }

    fn text(&self, file: FileId) -> String {
        let size = output::size(self.bytes);
        let mut lines = match self.paths.as_slice() {
            [path] if self.is_contiguous() => vec![format!("{file}: {size} in {}", path.display())],
            paths => std::iter::once(format!("{file} has gaps: {size} in {} separate file(s)", paths.len()))
                .chain(paths.iter().map(|path| path.display().to_string()))
                .chain(self.block_bytes.map(|bytes| format!("The block size is {bytes} bytes.")))
                .collect(),
        };
        if !self.missing_blocks.is_empty() {
            lines.push(format!("Missing blocks: {}", index_ranges(self.missing_blocks.iter().copied())));
        }
        for (index, gap) in &self.missing_ranges {
            lines.push(format!("Missing or corrupt in block {index}: bytes {}-{}", gap.start, gap.end - 1));
        }
        if !self.has_end {
            lines.push("The original length is unknown: further blocks may have followed.".to_owned());
        }
        lines.join("\n    ") + "\n"
    }

    fn document(&self, file: FileId) -> Value {
        let range = |(index, gap): &(u64, Range<u64>)| json!({ "block": index, "offset": gap.start, "bytes": gap.end - gap.start });
        json!({
            "file": file.to_string(), "paths": self.paths.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>(),
            "bytes": self.bytes, "contiguous": self.is_contiguous(), "hasEnd": self.has_end,
            "blockBytes": self.block_bytes, "missingBlocks": self.missing_blocks,
            "missingRanges": self.missing_ranges.iter().map(range).collect::<Vec<_>>(),
        })
    }
}
