//! `goosefs fs verify`

use super::checksum::{corruption_message, crc32c_of};
use super::unreadable::Unreadable;
use super::{many, walk, wildcard};
use crate::cmd::place::{Operand, Place};
use crate::cmd::{CommandResult, Context};
use crate::{output, progress};
use client::{FileStatus, FileSystem};
use futures::{StreamExt, TryStreamExt};
use serde_json::json;
use std::pin::pin;
use std::process::ExitCode;

/// The number of files that are read concurrently.
const MAX_CONCURRENT_FILES: usize = 8;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs verify /data/model.bin\n  goosefs fs verify /data            verify a directory recursively\n\nReads each file and compares it with the checksum stored when it was written. Files loaded from an under store have no checksum and are only checked for readability. Exits with 1 if a file is corrupt or unreadable."
)]
pub struct Args {
    #[arg(value_name = "PATH")]
    path: Place,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// The result of verifying one file.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Verdict {
    Intact,
    /// The file was read, but has no stored checksum to compare with.
    Readable,
    /// The stored checksum and the computed checksum, which differ.
    Corrupt(u32, u32),
    Unreadable(String),
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operand { fs, path: operand } = args.path.connect(context).await?;
    let path = &operand.path;
    let bar = progress::byte_counter("verified");
    let unreadable = Unreadable::default();
    let files = unreadable
        .skip(walk::below_all(&fs, wildcard::existing(&fs, &operand).await?, walk::OnVanished::Fail))
        .try_filter(|s| std::future::ready(!s.folder && s.completed));
    let verdicts = files.map(|file| async {
        let file = file?;
        let verdict = verify(&fs, &file, |bytes| bar.inc(bytes)).await;
        Ok::<_, client::Error>((file, verdict))
    });
    let mut verdicts = pin!(verdicts.buffer_unordered(MAX_CONCURRENT_FILES));
    let (mut intact, mut readable, mut bytes, mut failed) = (0_u64, 0_u64, 0, Vec::new());
    while let Some((file, verdict)) = verdicts.try_next().await? {
        bytes += file.length;
        match verdict {
            Verdict::Intact => intact += 1,
            Verdict::Readable => readable += 1,
            Verdict::Corrupt(stored, computed) => {
                failed.push((file.path, corruption_message(stored, computed)));
            }
            Verdict::Unreadable(reason) => failed.push((file.path, reason)),
        }
    }
    bar.finish_and_clear();
    if args.json {
        let failed = many::failures_to_json(&failed);
        println!(
            "{}",
            json!({ "path": path.as_str(), "right": intact, "readable": readable, "bytes": bytes, "bad": failed })
        );
    } else {
        failed.iter().for_each(|(path, reason)| println!("{path}: {reason}"));
        let unverified_suffix =
            if readable == 0 { String::new() } else { format!(", {readable} readable without a checksum") };
        println!(
            "{path} verified: {intact} intact{unverified_suffix}, {} failed; {}",
            failed.len(),
            output::size(bytes)
        );
    }
    Ok(if failed.is_empty() { unreadable.exit_code() } else { ExitCode::FAILURE })
}

/// Reads a file and compares it with its stored checksum. Calls `on_progress` with the length of each chunk.
async fn verify(fs: &FileSystem, file: &FileStatus, on_progress: impl Fn(u64)) -> Verdict {
    let checksums = async {
        let mut reader = fs.open(&file.path).await?;
        Ok::<_, client::Error>((crc32c_of(&mut reader, on_progress).await?, reader.status().crc32c()))
    };
    match checksums.await {
        Ok((computed, Some(stored))) if computed != stored => Verdict::Corrupt(stored, computed),
        Ok((_, Some(_))) => Verdict::Intact,
        Ok((_, None)) => Verdict::Readable,
        Err(error) => Verdict::Unreadable(types::sentence(&error)),
    }
}
