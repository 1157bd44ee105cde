//! `goosefs fsadmin quarantine ls`

use super::{address, index_ranges, print_warnings, warning};
use crate::cmd::CommandResult;
use crate::output;
use client::{FileSystem, Namespace, QuarantinedFile};
use proto::admin::BlockDescription;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::ExitCode;
use types::{BlockId, ContainerId, FileId};

/// The mount id of the root store, which is not a listed namespace.
const ROOT_MOUNT: u64 = 1;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Only a superuser may list them. See docs/reference/backup.md.\n\nExample:\n  goosefs fsadmin quarantine ls"
)]
pub struct Args {
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// One file on one worker.
struct Entry<'a> {
    file: &'a QuarantinedFile,
    /// The worker's blocks by index. It is empty if the worker did not respond.
    blocks: BTreeMap<u64, BlockDescription>,
}

pub async fn run(args: &Args, fs: &FileSystem) -> CommandResult {
    // This comes first, so that a worker that registers in between is not omitted without a warning.
    let holders = fs.locate_quarantined(None).await?;
    let (files, _) = fs.quarantined().await?;
    let namespaces = fs.namespaces().await?;
    let mut warnings: Vec<String> = holders.iter().filter_map(warning).collect();
    let mut entries: BTreeMap<(u64, FileId), Entry<'_>> = BTreeMap::new();
    for file in &files {
        let entry = Entry { file, blocks: BTreeMap::new() };
        entries.insert((file.worker, entry.id()), entry);
    }
    for holder in holders.iter().filter(|holder| holder.is_live) {
        let ids: Vec<FileId> = entries.keys().filter(|(worker, _)| *worker == holder.worker).map(|key| key.1).collect();
        let blocks = fs.describe_quarantined(holder, &ids).await.unwrap_or_else(|error| {
            warnings.push(format!("the details of worker {} are missing: {error}", address(holder)));
            Vec::new()
        });
        for block in blocks {
            if let Some(id) = BlockId::from_wire(block.block.cast_signed())
                && let Some(entry) = entries.get_mut(&(holder.worker, id.container().file()))
            {
                entry.blocks.insert(id.index(), block);
            }
        }
    }
    if args.json {
        let files: Vec<Value> = entries.values().map(|entry| entry.document(&namespaces)).collect();
        println!("{}", json!({ "files": files, "warnings": warnings }));
        return Ok(ExitCode::SUCCESS);
    }
    if entries.is_empty() {
        println!("No block is quarantined");
    } else {
        let header = ["WORKER", "FILE", "BLOCKS", "SIZE", "STATE", "NAMESPACE", "STORE KEY"].map(String::from).to_vec();
        let rows: Vec<_> = std::iter::once(header).chain(entries.values().map(|it| it.row(&namespaces))).collect();
        print!("{}", output::columns(&rows));
    }
    print_warnings(&warnings);
    Ok(ExitCode::SUCCESS)
}

impl Entry<'_> {
    fn id(&self) -> FileId {
        ContainerId(self.file.container).file()
    }

    fn worker(&self) -> String {
        format!("{}:{}", self.file.host, self.file.rpc_port)
    }

    fn readable_blocks(&self) -> impl Iterator<Item = &BlockDescription> {
        self.blocks.values().filter(|block| block.error.is_empty())
    }

    fn state(&self) -> &'static str {
        match self.readable_blocks().map(|block| block.unpersisted).max() {
            Some(true) => "cache-only",
            Some(false) => "cached",
            None => "unknown",
        }
    }

    /// Returns `None` if the worker did not record the namespace, or the restored metadata lacks it.
    fn namespace<'n>(&self, namespaces: &'n [Namespace]) -> Option<&'n str> {
        let mount = self.readable_blocks().map(|block| block.mount_id).find(|mount| *mount != 0)?;
        let namespace = namespaces.iter().find(|namespace| namespace.mount_id == mount);
        namespace.map(|namespace| namespace.path.as_str()).or((mount == ROOT_MOUNT).then_some("/"))
    }

    fn key(&self) -> Option<&str> {
        self.readable_blocks().map(|block| block.key.as_str()).find(|key| !key.is_empty())
    }

    fn row(&self, namespaces: &[Namespace]) -> Vec<String> {
        let indexes = if self.blocks.is_empty() { "?".to_owned() } else { index_ranges(self.blocks.keys().copied()) };
        let known = |text: Option<&str>| text.unwrap_or("-").replace(char::is_control, "?");
        vec![
            self.worker(),
            self.id().to_string(),
            indexes,
            output::size(self.file.bytes),
            self.state().to_owned(),
            known(self.namespace(namespaces)),
            known(self.key()),
        ]
    }

    /// The id is a string, because many JSON tools round large numbers.
    fn document(&self, namespaces: &[Namespace]) -> Value {
        json!({
            "worker": self.worker(), "file": self.id().to_string(), "blocks": self.file.blocks, "bytes": self.file.bytes,
            "blockIndexes": self.blocks.keys().collect::<Vec<_>>(), "state": self.state(),
            "namespace": self.namespace(namespaces), "storeKey": self.key(),
        })
    }
}
