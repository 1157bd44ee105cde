//! Bytes fetched for random cold reads, against earlier releases. Prefetching must not add to them.

use super::AREA;
use super::cluster::{Client, Cluster, path};
use super::minio::{Minio, content};
use crate::parts::{Figure, Setup};
use anyhow::{Result, ensure};
use std::path::Path;
use testkit::TestRng;
use xtask::{previous_release, tree};

const READ_BYTES: u64 = 4 << 10;

pub async fn measure(setup: &Setup, store: &Minio, mib: usize, count: usize) -> Result<Vec<Figure>> {
    let workload = format!("{count} random cold reads of 4 KiB in {mib} MiB");
    let mut baselines = Vec::new();
    for (name, release) in
        [("release 0.2.0", previous_release::SECOND), ("the previous release", previous_release::PREVIOUS)]
    {
        let Some(binary) = release.binary(&tree::root()?)? else {
            return Ok(vec![Figure::new(AREA, workload, format!("skipped: this clone lacks {name}"))]);
        };
        baselines.push((name, binary));
    }
    store.seed("large", 1, mib << 20)?;
    let expected = content(0, mib << 20);
    let (mut rng, slots) = (TestRng::new(1), u64::try_from(expected.len())? / READ_BYTES);
    let offsets: Vec<u64> = (0..count).map(|_| rng.next_u64() % slots * READ_BYTES).collect();
    let fetched_bytes = async |binary: &Path, client| {
        let cluster = Cluster::start_binary(binary, setup, store).await?;
        // Load the metadata first, so that only object data is counted.
        cluster.fs.status(&path("large/0")?).await?;
        let (sample, chunks) = store.sample(Box::pin(cluster.read_at(client, "large/0", &offsets, READ_BYTES))).await?;
        for (&offset, chunk) in offsets.iter().zip(chunks) {
            let range = usize::try_from(offset)?..usize::try_from(offset + READ_BYTES)?;
            ensure!(chunk == expected[range], "a read of large/0 at {offset} returned the wrong bytes");
        }
        Ok(sample.stats.down_bytes)
    };
    let mut figures = Vec::new();
    for client in Client::ALL {
        let new = Box::pin(fetched_bytes(&setup.binary, client)).await?;
        for (name, binary) in &baselines {
            let old = Box::pin(fetched_bytes(binary, client)).await?;
            let measured = format!("{} KiB fetched; baseline: {} KiB", new >> 10, old >> 10);
            let figure = Figure::new(AREA, format!("{workload}, {client}, against {name}"), measured);
            figures.push(figure.with_target("≤ baseline", new <= old));
        }
    }
    Ok(figures)
}
