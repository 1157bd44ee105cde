//! `goosefs fs checksum`

use crate::cmd::CommandResult;
use crate::cmd::place::Place;
use crate::progress;
use anyhow::bail;
use client::{FileSystem, Reader};
use md5::{Digest, Md5};
use std::process::ExitCode;
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs fs checksum /data/part-0\n\nPrints:\n  md5sum: 900150983cd24fb0d6963f7d28e17f72\n  crc32c: 364b3fb7\n\nThe CRC32C is shown if one was stored when the file was written. The command fails if the content does not match it."
)]
pub struct Args {
    #[arg(value_name = "PATH")]
    pub(super) path: Place,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// Reads the rest of a file and returns its CRC32C. Calls `on_progress` with the length of each chunk.
pub async fn crc32c_of(reader: &mut Reader, on_progress: impl Fn(u64)) -> client::Result<u32> {
    let mut checksum = 0;
    while let Some(chunk) = reader.next_chunk().await? {
        checksum = rpc::crc32c_append(checksum, &chunk);
        on_progress(u64::try_from(chunk.len()).expect("a chunk's length fits in a u64"));
    }
    Ok(checksum)
}

/// Returns the error message for a file whose content does not match its stored checksum.
pub fn corruption_message(stored: u32, computed: u32) -> String {
    format!("the file is corrupt: its stored checksum is {stored:08x}, but its content has {computed:08x}")
}

pub async fn run(args: &Args, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    let mut reader = fs.with_read_retries().open(path).await?;
    // The status is final only after the first read, which may switch to a newer version.
    let mut next = reader.next_chunk().await?;
    let (stored, bar) = (reader.status().crc32c(), progress::bytes(reader.status().length, "read"));
    let (mut digest, mut crc) = (Md5::new(), 0);
    while let Some(chunk) = next {
        digest.update(&chunk);
        crc = rpc::crc32c_append(crc, &chunk);
        bar.set_position(reader.position());
        next = reader.next_chunk().await?;
    }
    bar.finish_and_clear();
    if let Some(stored) = stored.filter(|stored| *stored != crc) {
        bail!("checksum mismatch in {path}: {}", corruption_message(stored, crc));
    }
    let stored = stored.map(|stored| format!("{stored:08x}"));
    let md5_hex: String = digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    if args.json {
        println!("{}", serde_json::json!({ "path": path.as_str(), "md5": md5_hex, "crc32c": stored }));
    } else {
        println!("md5sum: {md5_hex}");
        stored.iter().for_each(|stored| println!("crc32c: {stored}"));
    }
    Ok(ExitCode::SUCCESS)
}
