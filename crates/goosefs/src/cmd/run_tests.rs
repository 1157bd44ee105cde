//! `goosefs runTests`: writes, renames, reads and deletes a file with each write type.

use super::checklist::Checklist;
use super::place::{self, Located, Place};
use super::role::StopSignals;
use super::{CommandResult, Context};
use anyhow::{Context as _, ensure};
use client::{FileSystem, MakeDirectory, Remove, WriteOptions};
use rpc::SystemEntropy;
use types::{Entropy, GfsPath, Mode, Name, WriteType};

const FILE_BYTES: u64 = 1 << 20;
const WRITE_TYPES: [WriteType; 3] = [WriteType::MustCache, WriteType::CacheThrough, WriteType::Through];

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs runTests --directory /lake\n\nWrites 3 MB below a new directory, and then deletes that directory. Exits with 1 if a test fails. `goosefs doctor` checks every worker and store."
)]
pub struct Args {
    /// An existing directory to test in
    #[arg(long, value_name = "PATH", default_value = "/", value_parser = place::explicit)]
    directory: Place,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Located { context, path: directory } = args.directory.locate(context).await?;
    let fs = context.connect_at(&[&directory]).await?;
    let is_allowed = |write_type: &WriteType| place::check_write_type(Some(*write_type), &context.settings).is_ok();
    let scratch = directory.path.join(&Name::new(&format!("goosefs-tests-{:016x}", SystemEntropy.next_u64()))?)?;
    let mut stop = StopSignals::listen()?;
    let options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
    fs.make_directory(&scratch, options).await.context("the tests need a writable --directory")?;
    // Nothing is printed before the cleanup, which a closed pipe would prevent.
    let mut outcomes = Vec::new();
    let tests = async {
        for write_type in WRITE_TYPES.into_iter().filter(is_allowed) {
            outcomes.push((write_type, Box::pin(round_trip(&fs, &scratch, write_type)).await));
        }
    };
    let finished = stop.run_until_signal(tests).await;
    let removed = fs.remove(&scratch, Remove { recursive: true, goosefs_only: false, unchecked: true }).await;
    let mut list = Checklist::default();
    for (write_type, outcome) in outcomes {
        list.record(format!("write with {}, rename and read", write_type.name()), outcome);
    }
    list.record(format!("delete {scratch}"), removed);
    finished.context("the tests were interrupted")?;
    Ok(list.exit_code())
}

async fn round_trip(fs: &FileSystem, directory: &GfsPath, write_type: WriteType) -> anyhow::Result<()> {
    let content: Vec<u8> = (0..FILE_BYTES / 8).flat_map(u64::to_le_bytes).collect();
    let written = directory.join(&Name::new(&format!("{}.new", write_type.name()))?)?;
    let renamed = directory.join(&Name::new(write_type.name())?)?;
    let options = WriteOptions { write_type: Some(write_type), ..WriteOptions::default() };
    let mut writer = fs.create(&written, options).await?;
    writer.write(&content).await?;
    writer.close().await?;
    fs.rename(&written, &renamed).await?;
    let read = fs.open(&renamed).await?.read_at(0, FILE_BYTES).await?;
    ensure!(read == content, "{renamed} differs from the data that was written");
    Ok(())
}
