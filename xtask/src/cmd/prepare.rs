//! `cargo xtask prepare`: the prerequisites of `./x prepare` that are builds of `goosefs`.

use crate::cmd::test::FEATURE_PACKAGES;
use crate::{previous_release, side_build, tree};
use anyhow::Result;
use clap::Subcommand;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The exit code of `./x prepare` if this machine cannot provide the prerequisite.
const EXIT_UNAVAILABLE: i32 = 69;

/// Build a binary that some tests need, and print its path
#[derive(Subcommand, Debug)]
pub enum Prepare {
    /// The latest release
    PreviousRelease,
    /// Release 0.6.0
    SixthRelease,
    /// Release 0.5.0
    FifthRelease,
    /// Release 0.4.0
    FourthRelease,
    /// Release 0.3.0
    ThirdRelease,
    /// Release 0.2.0
    SecondRelease,
    /// Release 0.1.0
    FirstRelease,
    /// The test build, linked against the static RocksDB in this directory
    StaticBinary { rocksdb: PathBuf },
}

impl Prepare {
    pub fn run(self) -> Result<()> {
        let root = tree::root()?;
        let binary = match self {
            Prepare::PreviousRelease => previous_release::PREVIOUS.binary(&root)?,
            Prepare::SixthRelease => previous_release::SIXTH.binary(&root)?,
            Prepare::FifthRelease => previous_release::FIFTH.binary(&root)?,
            Prepare::FourthRelease => previous_release::FOURTH.binary(&root)?,
            Prepare::ThirdRelease => previous_release::THIRD.binary(&root)?,
            Prepare::SecondRelease => previous_release::SECOND.binary(&root)?,
            Prepare::FirstRelease => previous_release::FIRST.binary(&root)?,
            Prepare::StaticBinary { rocksdb } => Some(static_binary(&root, &rocksdb)?),
        };
        let Some(binary) = binary else { std::process::exit(EXIT_UNAVAILABLE) };
        println!("{}", binary.display());
        Ok(())
    }
}

/// Recompiles only the `goosefs` crate. Changing `ROCKSDB_LIB_DIR` would recompile every crate above RocksDB.
fn static_binary(root: &Path, rocksdb: &Path) -> Result<PathBuf> {
    let target = tree::target(root);
    let binary = target.join("goosefs-static");
    let mut cargo = Command::new("cargo");
    cargo
        .args(["build", "--locked", "--bin=goosefs", "--examples"])
        .args(FEATURE_PACKAGES)
        .env("RUSTC_WRAPPER", root.join("tools/link-static-rocksdb"))
        .env("STATIC_ROCKSDB_DIR", rocksdb)
        .current_dir(root);
    side_build::run(&mut cargo, side_build::copy_libraries(root, &target)?.path(), &binary)?;
    Ok(binary)
}
