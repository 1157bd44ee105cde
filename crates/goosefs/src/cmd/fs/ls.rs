//! `goosefs fs ls`

use super::unreadable::Unreadable;
use super::walk::{self, Listed, OnVanished};
use super::wildcard;
use crate::cmd::place::{Operand, Place};
use crate::cmd::{CommandResult, Context};
use crate::output;
use clap::ValueEnum;
use client::files::Dating;
use client::{FileStatus, FileSystem, Freshness};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use jiff::tz::TimeZone;
use serde_json::json;
use std::io::Write;
use std::pin::pin;
use std::time::Instant;
use types::{Acl, GfsPath, UnixMs};

#[derive(clap::Args, Debug)]
#[command(
    disable_help_flag = true,
    after_help = "Examples:\n  goosefs fs ls /data\n  goosefs fs ls -R -h --sort size -r /data\n  goosefs fs ls '/data/part-*'\n\nPrints permissions (+ marks an ACL), owner, group, size (entries of a directory), persistence, modification time, percent cached (DIR for a directory) and path:\n  -rw-r--r--  alice  staff  1048576  PERSISTED 11-22-2026 19:17:39:123 100% /f"
)]
pub struct Args {
    #[arg(value_name = "PATH")]
    path: Place,
    /// List subdirectories recursively
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Show the directory itself instead of its entries
    #[arg(short = 'd')]
    directory: bool,
    /// Refresh metadata from the under store first
    #[arg(short = 'f')]
    force: bool,
    /// Accepted for compatibility; listings are always long and complete
    #[arg(short = 'l', visible_short_alias = 'a', action = clap::ArgAction::Count)]
    _long: u8,
    /// Show human-readable sizes
    #[arg(short = 'h')]
    human: bool,
    /// Sort key (default: the master's listing order)
    #[arg(long, value_enum)]
    sort: Option<Order>,
    /// Reverse the sort order
    #[arg(short = 'r')]
    reverse: bool,
    /// Timestamp to show
    #[arg(long, value_enum, default_value = "lastModificationTime")]
    timestamp: Timestamp,
    /// Print one JSON document per line
    #[arg(long)]
    json: bool,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
}

#[derive(Clone, Copy, ValueEnum, Debug)]
#[value(rename_all = "camelCase")]
enum Order {
    Name,
    Path,
    Size,
    CreationTime,
    LastModificationTime,
    #[value(name = "inGooseFSPercentage")]
    Cached,
}

#[derive(Clone, Copy, ValueEnum, Debug)]
#[value(rename_all = "camelCase")]
enum Timestamp {
    CreationTime,
    LastModificationTime,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operand { fs, path } = args.path.connect(context).await?;
    let paths = wildcard::existing(&fs, &path).await?;
    let fs = &fs;
    let listed = stream::iter(paths).then(|path| Box::pin(entries(args, fs, path))).try_flatten();
    let dated = listed.and_then(|(mut status, acl)| async move {
        date_directory(fs, &mut status).await;
        Ok((status, acl))
    });
    print_entries(args, dated).await
}

/// Replaces the time of a directory that may still have the time of its load. A failed lookup leaves it.
pub(super) async fn date_directory(fs: &FileSystem, status: &mut FileStatus) {
    if status.folder
        && status.modified == status.created
        && let Ok(dated) = Box::pin(fs.files().dated_directory(&status.path, Dating::Objects)).await
    {
        status.modified = dated.status.modified;
    }
}

/// Returns the entries to show for one path.
async fn entries(
    args: &Args,
    fs: &FileSystem,
    path: GfsPath,
) -> client::Result<BoxStream<'static, client::Result<Listed>>> {
    let freshness = args.force.then_some(Freshness::NOW);
    Ok(if args.directory {
        stream::iter([fs.status_with_acl(&path, freshness).await]).boxed()
    } else if args.recursive {
        walk::with_acls(fs, path, args.force.then(Instant::now), OnVanished::Skip)
    } else {
        fs.list_with_acls(&path, freshness).await?
    })
}

/// Prints the entries as they arrive or, if sorting is requested, after all have arrived.
async fn print_entries(args: &Args, entries: impl Stream<Item = client::Result<Listed>>) -> CommandResult {
    let zone = TimeZone::system();
    let mut out = std::io::BufWriter::new(crate::streams::stdout());
    let unreadable = Unreadable::default();
    let mut entries = pin!(unreadable.skip(entries));
    if args.sort.is_some() || args.reverse {
        let mut statuses: Vec<Listed> = entries.try_collect().await?;
        sort(&mut statuses, args.sort.unwrap_or(Order::Path), args.reverse);
        for status in &statuses {
            writeln!(out, "{}", format_entry(args, status, &zone))?;
        }
    } else {
        while let Some(status) = entries.next().await {
            writeln!(out, "{}", format_entry(args, &status?, &zone))?;
        }
    }
    out.flush()?;
    Ok(unreadable.exit_code())
}

fn sort(statuses: &mut [Listed], order: Order, reverse: bool) {
    match order {
        Order::Name => statuses.sort_by(|(a, _), (b, _)| a.path.file_name().cmp(b.path.file_name())),
        Order::Path => statuses.sort_by(|(a, _), (b, _)| a.path.cmp(&b.path)),
        Order::Size => statuses.sort_by_key(|(status, _)| status.length),
        Order::CreationTime => statuses.sort_by_key(|(status, _)| status.created),
        Order::LastModificationTime => statuses.sort_by_key(|(status, _)| status.modified),
        Order::Cached => statuses.sort_by_key(|(status, _)| status.cached_percent),
    }
    if reverse {
        statuses.reverse();
    }
}

fn format_entry(args: &Args, (status, acl): &Listed, zone: &TimeZone) -> String {
    if args.json {
        let mut document = to_json(status);
        if !acl.is_empty() {
            document["hasAcl"] = json!(true);
        }
        return document.to_string();
    }
    let timestamp = match args.timestamp {
        Timestamp::CreationTime => status.created,
        Timestamp::LastModificationTime => status.modified,
    };
    crate::streams::one_line(format_text(status, acl, timestamp, args.human, zone))
}

fn format_text(status: &FileStatus, acl: &Acl, timestamp: UnixMs, human: bool, zone: &TimeZone) -> String {
    let kind = match (status.folder, &status.symlink) {
        (true, _) => 'd',
        (false, Some(_)) => 'l',
        (false, None) => '-',
    };
    let permissions = format!("{kind}{}{}", status.mode, if acl.is_empty() { "" } else { "+" });
    let size = if status.folder { status.length.to_string() } else { output::size_or_bytes(status.length, human) };
    let cached = if status.folder { "DIR".into() } else { format!("{}%", status.cached_percent) };
    let (owner, group, persistence) = (&status.owner, &status.group, status.persistence.name());
    let time = output::time(timestamp, zone);
    format!("{permissions:<12}{owner:<14} {group:<14} {size:>15}{persistence:>16}{time:>24}{cached:>5} {}", status.path)
}

/// Returns the JSON form of an entry, which all commands share.
pub fn to_json(status: &FileStatus) -> serde_json::Value {
    json!({
        "path": status.path.as_str(),
        "folder": status.folder,
        "length": status.length,
        "owner": status.owner,
        "group": status.group,
        "mode": format!("{:03o}", status.mode.bits()),
        "completed": status.completed,
        "persistence": status.persistence.name(),
        "cachedPercent": status.cached_percent,
        "creationTimeMs": status.created.0,
        "lastModificationTimeMs": status.modified.0,
        "fileId": status.file.to_wire(),
        "blockSizeBytes": status.block_bytes,
        "ufsPath": status.ufs_path,
        "mountPoint": status.mount_point,
    })
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use client::BlockStatus;
    use std::collections::BTreeMap;
    use types::{ContainerId, Mode, PersistenceState};

    /// Returns the status of a persisted, fully cached file of `length` bytes.
    pub fn file(path: &str, length: u64) -> FileStatus {
        let container = ContainerId(7);
        let block = container.block(0).expect("a small index");
        FileStatus {
            file: container.file(),
            issuer: None,
            path: GfsPath::parse(path).expect("a path"),
            ufs_path: format!("s3://bucket{path}"),
            length,
            block_bytes: 64 << 20,
            created: UnixMs(1_763_838_000_007),
            modified: UnixMs(1_763_838_001_123),
            completed: true,
            folder: false,
            cacheable: true,
            persistence: PersistenceState::Persisted,
            mount_point: false,
            mount_id: 1,
            owner: "alice".into(),
            group: "staff".into(),
            mode: Mode::new(0o644),
            blocks: vec![BlockStatus { block, offset: 0, length, locations: Vec::new() }],
            cached_percent: 100,
            fingerprint: "etag:9b2c".into(),
            xattr: BTreeMap::new(),
            symlink: None,
        }
    }

    #[test]
    fn layout_of_files_and_directories() {
        let status = file("/data/f", 1 << 20);
        let text = format_text(&status, &Acl::EMPTY, status.modified, false, &TimeZone::UTC);
        assert_eq!(
            text,
            "-rw-r--r--  alice          staff                  1048576       PERSISTED 11-22-2025 19:00:01:123 100% /data/f"
        );
        let directory = FileStatus {
            folder: true,
            length: 3,
            mode: Mode::new(0o1777),
            persistence: PersistenceState::NotPersisted,
            ..file("/data", 0)
        };
        let text = format_text(&directory, &Acl::EMPTY, directory.created, true, &TimeZone::UTC);
        assert_eq!(
            text,
            "drwxrwxrwt  alice          staff                        3   NOT_PERSISTED 11-22-2025 19:00:00:007  DIR /data"
        );
    }

    #[test]
    fn long_owners_and_groups_stay_apart() {
        let owner = "system:serviceaccount:ns:name";
        let group = "system:serviceaccounts";
        let status = FileStatus { owner: owner.into(), group: group.into(), ..file("/f", 100_000_000_000_000) };
        let text = format_text(&status, &Acl::EMPTY, status.modified, false, &TimeZone::UTC);
        let columns: Vec<&str> = text.split_whitespace().collect();
        assert_eq!(columns[1..5], [owner, group, "100000000000000", "PERSISTED"]);
    }

    #[test]
    fn entries_are_sorted_by_the_requested_key() {
        let names = |statuses: &[Listed]| statuses.iter().map(|(s, _)| s.path.to_string()).collect::<Vec<_>>();
        let mut statuses = [file("/b", 1), file("/c", 3), file("/a", 2)].map(|status| (status, Acl::EMPTY));
        sort(&mut statuses, Order::Size, true);
        assert_eq!(names(&statuses), ["/c", "/a", "/b"]);
        sort(&mut statuses, Order::Name, false);
        assert_eq!(names(&statuses), ["/a", "/b", "/c"]);
    }
}
