//! One timed batch of calls, given as `OPERATION PATH FILES BYTES CALLS IN_FLIGHT SIZE`.
//!
//! `IN_FLIGHT` tasks take call numbers from one counter. Call `i` uses the file `PATH/n`, where `n` is `i % FILES`.

use super::{Pattern, Target};
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::ValueEnum;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// A prime that scatters the offsets of random reads.
const SCATTER: u64 = 2_654_435_761;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Operation {
    /// Creates `PATH` and its parents.
    Mkdir,
    /// Creates the file with `BYTES` bytes.
    Write,
    Stat,
    /// Lists `PATH`, which must have `FILES` entries.
    List,
    /// Moves the file into `PATH.moved`.
    Rename,
    Delete,
    Read,
    /// Reads `SIZE` bytes of `PATH/0`, which each task opens once.
    Random,
    /// Like `Random`, but repeats one unaligned range in each stripe of four times `SIZE` bytes. The ranges have from
    /// a quarter of `SIZE` to all of it, like the columns that a query reads.
    Columns,
    /// Renames `PATH` to `PATH.moved`.
    Move,
}

pub struct Workload {
    operation: Operation,
    path: String,
    files: u64,
    bytes: u64,
    calls: u64,
    in_flight: u64,
    size: u64,
    next_call: AtomicU64,
}

impl Workload {
    pub fn parse(line: &str) -> Result<Workload> {
        let [operation, path, files, bytes, calls, in_flight, size] = line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            bail!("expected OPERATION PATH FILES BYTES CALLS IN_FLIGHT SIZE, found {line:?}");
        };
        let number = |text: &str| text.parse::<u64>().with_context(|| format!("{text:?} is not a count"));
        Ok(Workload {
            operation: Operation::from_str(operation, false).map_err(|error| anyhow!(error))?,
            path: path.to_owned(),
            files: number(files)?,
            bytes: number(bytes)?,
            calls: number(calls)?,
            in_flight: number(in_flight)?,
            size: number(size)?,
            next_call: AtomicU64::new(0),
        })
    }

    /// Makes all calls, spread over `clients`, and returns the time that they took.
    pub async fn run<T: Target>(self, clients: &Arc<[T]>, pattern: &Pattern) -> Result<Duration> {
        ensure!(self.in_flight > 0, "IN_FLIGHT must be at least 1");
        let (workload, mut tasks, began) = (Arc::new(self), JoinSet::new(), Instant::now());
        for _ in 0..workload.in_flight {
            let (workload, clients, pattern) = (workload.clone(), clients.clone(), pattern.clone());
            let task = Box::pin(async move { workload.task(&clients, &pattern).await });
            if T::IS_BLOCKING {
                tasks.spawn_blocking(|| futures::executor::block_on(task));
            } else {
                tasks.spawn(task);
            }
        }
        tasks.join_all().await.into_iter().collect::<Result<()>>()?;
        Ok(began.elapsed())
    }

    async fn task<T: Target>(&self, clients: &[T], pattern: &Pattern) -> Result<()> {
        let mut open = None;
        loop {
            let call = self.next_call.fetch_add(1, Ordering::Relaxed);
            if call >= self.calls {
                return Ok(());
            }
            let client = &clients[call as usize % clients.len()];
            let done = self.call(call, client, pattern, &mut open).await;
            done.with_context(|| format!("{:?} in {}, call {call}", self.operation, self.path))?;
        }
    }

    async fn call<T: Target>(
        &self,
        call: u64,
        client: &T,
        pattern: &Pattern,
        open: &mut Option<T::File>,
    ) -> Result<()> {
        let (path, number) = (&self.path, call % self.files.max(1));
        let (file, content) = (format!("{path}/{number}"), pattern.content(number, self.bytes));
        match self.operation {
            Operation::Mkdir => client.make_directory(path).await,
            Operation::Write => client.write(&file, &content).await,
            Operation::Stat => expect(self.bytes, client.length(&file).await?, "bytes"),
            Operation::List => expect(self.files, client.list(path).await?, "entries"),
            Operation::Rename => client.rename(&file, &format!("{path}.moved/{number}")).await,
            Operation::Delete => client.delete(&file).await,
            Operation::Read => expect(self.bytes, client.read(&file, &content).await?, "bytes"),
            Operation::Move => client.rename(path, &format!("{path}.moved")).await,
            Operation::Random | Operation::Columns => {
                let range = self.range(call)?;
                let file = match open {
                    Some(file) => file,
                    None => open.insert(client.open(&format!("{path}/0")).await?),
                };
                let length = range.end - range.start;
                let content = pattern.content(0, self.bytes);
                expect(length, client.read_at(file, range.start, length, &content).await?, "bytes")
            }
        }
    }

    fn range(&self, call: u64) -> Result<Range<u64>> {
        let is_columns = matches!(self.operation, Operation::Columns);
        let stripe_bytes = if is_columns { 4 * self.size } else { self.size };
        ensure!((1..=self.bytes).contains(&stripe_bytes), "SIZE must be at least 1, and a stripe must fit into BYTES");
        let stripe = call * SCATTER % (self.bytes / stripe_bytes);
        let start = stripe * stripe_bytes;
        if !is_columns {
            return Ok(start..start + self.size);
        }
        let scattered = (stripe + 1) * SCATTER;
        let start = start + self.size + scattered % self.size;
        Ok(start..start + self.size - scattered % (self.size * 3).div_ceil(4))
    }
}

fn expect(expected: u64, found: u64, unit: &str) -> Result<()> {
    ensure!(found == expected, "expected {expected} {unit}, found {found}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::posix::Directory;

    #[tokio::test]
    async fn workloads_verify_contents_lengths_and_listings() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_str().unwrap().to_owned();
        let clients: Arc<[_]> = Arc::new([Directory { root, is_direct: false }]);
        let pattern = Pattern::new(b"seven b").unwrap();
        let run = async |line: &str| Workload::parse(line)?.run(&clients, &pattern).await;
        for line in [
            "mkdir /d 1 0 1 1 0",
            "mkdir /d.moved 1 0 1 1 0",
            "write /d 3 1500000 3 2 0",
            "stat /d 3 1500000 6 2 0",
            "read /d 3 1500000 3 2 0",
            "random /d 1 1500000 20 2 4096",
            "columns /d 1 1500000 20 2 40000",
            "rename /d 3 0 3 2 0",
            "delete /d.moved 3 0 1 1 0",
            "move /d.moved 1 0 1 1 0",
            "list /d.moved.moved 2 0 1 1 0",
        ] {
            run(line).await.unwrap();
        }
        std::fs::rename(dir.path().join("d.moved.moved/1"), dir.path().join("d/0")).unwrap();
        for (line, cause) in [
            ("read /d 1 1500000 1 1 0", "wrong data"),
            ("random /d 1 1500000 1 1 4096", "wrong data"),
            ("stat /d 1 5 1 1 0", "expected 5 bytes, found 1500000"),
            ("list /d 2 0 1 1 0", "expected 2 entries, found 1"),
            ("read /d", "expected OPERATION"),
        ] {
            let error = format!("{:#}", run(line).await.unwrap_err());
            assert!(error.contains(cause), "{line}: {error}");
        }
    }
}
