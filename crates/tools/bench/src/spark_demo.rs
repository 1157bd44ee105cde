//! `bench spark-demo`: starts `tests/python/bench/spark_demo.py`, which needs this program for its remote store.

use anyhow::{Context, Result};
use clap::Args;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use xtask::{python, tree};

/// Run TPC-H queries in Spark, for `./x demo --spark`
#[derive(Args, Debug)]
pub struct SparkDemo {
    /// The goosefs binary to run
    binary: PathBuf,
}

impl SparkDemo {
    pub fn run(self) -> Result<()> {
        let error = python::module("bench.spark_demo")?
            .env("PYTHONPATH", tree::root()?.join("tests/python"))
            .env("GOOSEFS_BIN", self.binary)
            .env("GOOSEFS_BENCH_TOOL", std::env::current_exe()?)
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .exec();
        Err(error).context("start Python")
    }
}
