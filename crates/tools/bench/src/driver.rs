//! `bench load-generator`: the load generator for rows in which a Python client would be the bottleneck.
//!
//! The process prints `ready`. It then runs each line of standard input as one [`Workload`] against a [`Target`], and
//! prints `ok SECONDS` or `error MESSAGE`. The `workload` module defines the syntax of a line.
//! `tests/python/bench/driver.py` starts the process and sends the lines.

mod native;
mod pattern;
mod posix;
mod s3;
mod workload;

use anyhow::{Context, Result};
use clap::Args;
use pattern::{Content, Pattern};
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::runtime::Runtime;
use types::WriteType;
use workload::Workload;

/// The size of each sequential read and write call.
const CALL_BYTES: usize = 1 << 20;

/// A client of one system. Paths are absolute within that system.
trait Target: Send + Sync + 'static {
    /// Whether calls block their thread. If so, each call in flight gets its own thread.
    const IS_BLOCKING: bool = false;
    /// A file that is open for positioned reads.
    type File: Send;

    fn make_directory(&self, path: &str) -> impl Future<Output = Result<()>> + Send;
    fn write(&self, path: &str, content: &Content) -> impl Future<Output = Result<()>> + Send;
    fn length(&self, path: &str) -> impl Future<Output = Result<u64>> + Send;
    /// Lists a directory with the attributes of its entries, and returns their number.
    fn list(&self, path: &str) -> impl Future<Output = Result<u64>> + Send;
    fn rename(&self, from: &str, to: &str) -> impl Future<Output = Result<()>> + Send;
    fn delete(&self, path: &str) -> impl Future<Output = Result<()>> + Send;
    /// Reads and verifies a whole file, and returns its length.
    fn read(&self, path: &str, content: &Content) -> impl Future<Output = Result<u64>> + Send;
    fn open(&self, path: &str) -> impl Future<Output = Result<Self::File>> + Send;
    /// Reads and verifies a range, and returns the number of bytes received.
    fn read_at(
        &self,
        file: &mut Self::File,
        offset: u64,
        length: u64,
        content: &Content,
    ) -> impl Future<Output = Result<u64>> + Send;
}

/// Run the workloads on standard input against one system, and print their times
#[derive(Args, Debug)]
pub struct BenchClient {
    /// gfs://HOST:PORT, s3://BUCKET or an absolute directory
    target: String,
    /// File with the bytes that all files repeat
    #[arg(long)]
    pattern: PathBuf,
    /// Write type for gfs://
    #[arg(long, default_value = "CACHE_THROUGH", value_parser = write_type)]
    write_type: WriteType,
    /// Number of independent gfs:// clients that share the calls
    #[arg(long, default_value = "1")]
    clients: NonZero<usize>,
    /// URL of the S3 server; the credentials are AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    #[arg(long)]
    endpoint: Option<String>,
    /// Read the files of a directory with O_DIRECT, so that the page cache serves nothing
    #[arg(long)]
    direct: bool,
}

fn write_type(name: &str) -> Result<WriteType> {
    WriteType::from_name(name).context("not a write type")
}

impl BenchClient {
    pub fn run(self) -> Result<()> {
        let (runtime, pattern) = (Runtime::new()?, Pattern::read(&self.pattern)?);
        if let Some(address) = self.target.strip_prefix("gfs://") {
            let connect = |_| runtime.block_on(native::connect(address, self.write_type));
            serve(&runtime, &pattern, (0..self.clients.get()).map(connect).collect::<Result<_>>()?)
        } else if self.target.starts_with("s3://") {
            let endpoint = self.endpoint.context("an s3:// target needs --endpoint")?;
            let _context = runtime.enter();
            serve(&runtime, &pattern, vec![s3::Bucket::open(&self.target, endpoint)?])
        } else {
            serve(&runtime, &pattern, vec![posix::Directory { root: self.target, is_direct: self.direct }])
        }
    }
}

fn serve<T: Target>(runtime: &Runtime, pattern: &Pattern, clients: Vec<T>) -> Result<()> {
    let clients: Arc<[T]> = clients.into();
    println!("ready");
    for line in std::io::stdin().lines() {
        match Workload::parse(&line?).and_then(|workload| runtime.block_on(workload.run(&clients, pattern))) {
            Ok(took) => println!("ok {}", took.as_secs_f64()),
            Err(error) => println!("error {}", format!("{error:#}").escape_debug()),
        }
    }
    Ok(())
}
