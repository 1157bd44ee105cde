//! Requests per CPU-second: of the master for official clients over gRPC, and of both ends for native clients.

use super::cluster::{MASTERS, client_config, official_config, start_masters};
use super::metadata::{IN_FLIGHT, PER_DIRECTORY, create, path, run_concurrently};
use super::{Figure, Setup, baseline, cpu, float};
use anyhow::{Context, Result, ensure};
use client::{FileSystem, WriteOptions};
use futures::stream::{self, StreamExt};
use goosefs_sdk::client::MasterClient;
use proto::grpc::file::GetStatusPRequest;
use proto::grpc::file::file_system_master_client_service_client::FileSystemMasterClientServiceClient;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use testkit::cluster::Cluster;
use tonic::transport::Endpoint;
use types::{GfsPath, WriteType};

/// The benchmark creates, reads, renames and deletes this fraction of `--files`.
const FILES_DIVISOR: u64 = 25;
/// The serial client makes this fraction of the concurrent client's calls.
const SERIAL_DIVISOR: u64 = 20;
/// The number of `GetStatus` calls per file, and of listings per directory.
const READS_PER_FILE: u64 = 5;

/// An operation, and its target in calls per master CPU-second.
struct Operation {
    workload: &'static str,
    target: f64,
}

const NATIVE_TREE: &str = "own";
const NATIVE_TARGET: f64 = 150_000.0;
const STATUS: Operation = Operation { workload: "GetStatus", target: 45_000.0 };
const LIST: Operation = Operation { workload: "entries of ListStatus", target: 400_000.0 };
const CREATE: Operation = Operation { workload: "durable create", target: 15_000.0 };
const RENAME: Operation = Operation { workload: "rename", target: 15_000.0 };
const DELETE: Operation = Operation { workload: "delete", target: 15_000.0 };

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let cluster = start_masters(setup.cluster("wire", 1)?)?;
    let count = files(setup);
    let mut figures = official_calls(&cluster, count).await?;
    figures.push(bare_status(&setup.dir, count * READS_PER_FILE).await?);
    for (in_flight, reads) in [(IN_FLIGHT, count * READS_PER_FILE), (1, count)] {
        figures.push(native_status(&cluster, in_flight, reads, count).await?);
    }
    Ok(figures)
}

/// Measures the official client's calls on the leader of a group. The targets of a single master do not apply.
pub async fn measure_group(setup: &Setup) -> Result<Vec<Figure>> {
    let cluster = start_masters(setup.cluster("group", MASTERS)?)?;
    let figures = official_calls(&cluster, files(setup)).await?;
    Ok(figures.into_iter().map(|figure| Figure::new(figure.workload, figure.measured)).collect())
}

async fn official_calls(cluster: &Cluster, count: u64) -> Result<Vec<Figure>> {
    let leader = &cluster.masters[cluster.leader()?];
    let master = Arc::new(MasterClient::connect(&official_config(leader)).await?);
    let pid = leader.process().pid();
    create(&master, "warm-up", 2_000, IN_FLIGHT).await?;
    let mut figures = Vec::new();
    for (tree, to, in_flight, count) in
        [("many", "moved", IN_FLIGHT, count), ("alone", "moved-alone", 1, (count / SERIAL_DIVISOR).max(100))]
    {
        let mut record =
            |operation: &Operation, done: u64, cost: Cost| figures.push(figure(operation, in_flight, done, cost));
        for directory in (0..count).step_by(usize::try_from(PER_DIRECTORY)?) {
            for tree in [tree, to] {
                let parent = path(tree, directory);
                let parent = parent.rsplit_once('/').context("a file has a directory")?.0;
                master.create_directory(parent, true).await?;
            }
        }
        let cost = cost_of(pid, create(&master, tree, count, in_flight)).await?;
        record(&CREATE, count, cost);
        let reads = count * READS_PER_FILE;
        let cost = cost_of(
            pid,
            call_each(&master, reads, in_flight, move |master, n| async move {
                master.get_status(&path(tree, n % count)).await.map(drop).map_err(Into::into)
            }),
        );
        record(&STATUS, reads, cost.await?);
        let directories = count.div_ceil(PER_DIRECTORY);
        let cost = cost_of(
            pid,
            call_each(&master, directories * READS_PER_FILE, in_flight, move |master, n| async move {
                let first = n % directories * PER_DIRECTORY;
                let file = path(tree, first);
                let parent = file.rsplit_once('/').context("a file has a directory")?.0;
                let listed = master.list_status(parent, false).await?.len();
                let expected = PER_DIRECTORY.min(count - first);
                ensure!(u64::try_from(listed)? == expected, "{listed} of {expected} entries of {parent} are listed");
                Ok(())
            }),
        );
        record(&LIST, count * READS_PER_FILE, cost.await?);
        let cost = cost_of(
            pid,
            call_each(&master, count, in_flight, move |master, n| async move {
                master.rename(&path(tree, n), &path(to, n)).await.map_err(Into::into)
            }),
        );
        record(&RENAME, count, cost.await?);
        let cost = cost_of(
            pid,
            call_each(&master, count, in_flight, move |master, n| async move {
                master.delete(&path(to, n), false).await.map_err(Into::into)
            }),
        );
        record(&DELETE, count, cost.await?);
    }
    Ok(figures)
}

/// Returns the number of files to create.
fn files(setup: &Setup) -> u64 {
    (setup.files / FILES_DIVISOR).max(PER_DIRECTORY)
}

/// The CPU time and the elapsed time of a workload.
struct Cost {
    cpu: Duration,
    time: Duration,
}

async fn cost_of(pid: u32, work: impl Future<Output = Result<()>>) -> Result<Cost> {
    let (cpu, began) = (cpu::of(pid)?, Instant::now());
    work.await?;
    Ok(Cost { cpu: cpu::of(pid)?.saturating_sub(cpu), time: began.elapsed() })
}

async fn call_each<F: Future<Output = Result<()>> + Send + 'static>(
    master: &Arc<MasterClient>,
    count: u64,
    in_flight: u64,
    call: impl Fn(Arc<MasterClient>, u64) -> F + Send + Sync + 'static,
) -> Result<()> {
    let master = master.clone();
    run_concurrently(count, in_flight, move |n| call(master.clone(), n)).await
}

fn figure(operation: &Operation, in_flight: u64, done: u64, cost: Cost) -> Figure {
    let per_cpu = float(done) / cost.cpu.as_secs_f64();
    let figure = Figure::new(
        format!("{}, official client, {in_flight} in flight: per master CPU-second", operation.workload),
        format!("{per_cpu:.0} ({:.0}/s)", float(done) / cost.time.as_secs_f64()),
    );
    // Serial calls have no target, because each pays for its own sync and wake-ups.
    if in_flight == 1 {
        figure
    } else {
        figure.with_target(format!("≥ {:.0}", operation.target), per_cpu >= operation.target)
    }
}

/// Measures a server with a constant response, which shows the cost of gRPC alone.
async fn bare_status(dir: &Path, reads: u64) -> Result<Figure> {
    let (server, address) = baseline::start(None, dir)?;
    let client = FileSystemMasterClientServiceClient::new(Endpoint::new(format!("http://{address}"))?.connect().await?);
    let cost = cost_of(server.pid(), async {
        let call = move |n| {
            let mut client = client.clone();
            let request = GetStatusPRequest { path: Some(path("many", n)), ..GetStatusPRequest::default() };
            async move { Ok(client.get_status(request).await.map(drop)?) }
        };
        run_concurrently(reads, IN_FLIGHT, call).await
    });
    let cost = cost.await?;
    Ok(Figure::new(
        format!("GetStatus, a bare tonic server, {IN_FLIGHT} in flight: per server CPU-second"),
        format!("{:.0} ({:.0}/s)", float(reads) / cost.cpu.as_secs_f64(), float(reads) / cost.time.as_secs_f64()),
    ))
}

/// Measures `GetStatus` by a single-threaded native client, counting the CPU time of both ends.
async fn native_status(cluster: &Cluster, in_flight: u64, reads: u64, files: u64) -> Result<Figure> {
    let config = client_config(cluster);
    let pid = cluster.masters[0].process().pid();
    let cost = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let fs = FileSystem::connect(config).await?;
            let tree = (0..files).map(|n| Ok(GfsPath::parse(&path(NATIVE_TREE, n))?)).collect::<Result<Vec<_>>>()?;
            let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
            let created = fs.create_many(stream::iter(tree.clone()), options);
            created.for_each(async |(_, created)| drop(created)).await;
            let (total_cpu, began) = (|| Ok::<_, anyhow::Error>(cpu::of(pid)? + cpu::own()), Instant::now());
            let before = total_cpu()?;
            let tree = &tree;
            let callers = (0..in_flight).map(|first| {
                let fs = &fs;
                let step = usize::try_from(in_flight).expect("the concurrency is small");
                async move {
                    for n in (first..reads).step_by(step) {
                        fs.status(&tree[usize::try_from(n % files)?]).await?;
                    }
                    Ok::<_, anyhow::Error>(())
                }
            });
            futures::future::try_join_all(callers).await?;
            Ok::<_, anyhow::Error>(Cost { cpu: total_cpu()?.saturating_sub(before), time: began.elapsed() })
        })
    });
    let cost = cost.await??;
    let per_cpu = float(reads) / cost.cpu.as_secs_f64();
    let figure = Figure::new(
        format!("GetStatus, native client, {in_flight} in flight: per CPU-second of both ends"),
        format!("{per_cpu:.0} ({:.0}/s)", float(reads) / cost.time.as_secs_f64()),
    );
    Ok(if in_flight == 1 {
        figure
    } else {
        figure.with_target(format!("≥ {NATIVE_TARGET:.0}"), per_cpu >= NATIVE_TARGET)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_concurrent_workloads_have_a_target() {
        let cost = |ms| Cost { cpu: Duration::from_millis(ms), time: Duration::from_secs(2) };
        let met = figure(&STATUS, 64, 45_000, cost(1_000));
        assert_eq!(met.measured, "45000 (22500/s)");
        assert_eq!(met.target, "≥ 45000");
        assert!(met.is_met);
        assert!(!figure(&STATUS, 64, 45_000, cost(1_100)).is_met);
        assert!(figure(&STATUS, 1, 45_000, cost(9_000)).target.is_empty());
    }
}
