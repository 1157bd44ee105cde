//! Makes concurrent metadata calls, and creates trees of empty files with the official client.

use anyhow::Result;
use goosefs_sdk::client::MasterClient;
use goosefs_sdk::proto::grpc::file::{CreateFilePOptions, WritePType};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinSet;

/// The number of concurrent requests.
pub const IN_FLIGHT: u64 = 64;
/// The number of files per directory in the layout of [`path`].
pub const PER_DIRECTORY: u64 = 1_000;

/// Runs `request(n)` for every n below `count`, `in_flight` at a time.
pub async fn run_concurrently<F: Future<Output = Result<()>> + Send + 'static>(
    count: u64,
    in_flight: u64,
    request: impl Fn(u64) -> F + Send + Sync + 'static,
) -> Result<()> {
    let next = Arc::new(AtomicU64::new(0));
    let request = Arc::new(request);
    let mut tasks = JoinSet::<Result<()>>::new();
    for _ in 0..in_flight {
        let next = next.clone();
        let request = request.clone();
        tasks.spawn(async move {
            loop {
                let n = next.fetch_add(1, Ordering::Relaxed);
                if n >= count {
                    return Ok(());
                }
                request(n).await?;
            }
        });
    }
    tasks.join_all().await.into_iter().collect()
}

/// Returns the path of file `n` of a tree.
pub fn path(tree: &str, n: u64) -> String {
    format!("/{tree}/{}/file-{n}", n / PER_DIRECTORY)
}

/// Creates files `[0, count)` of a tree, `in_flight` at once, parents included.
pub async fn create(master: &Arc<MasterClient>, tree: &'static str, count: u64, in_flight: u64) -> Result<()> {
    let master = master.clone();
    run_concurrently(count, in_flight, move |n| {
        let master = master.clone();
        async move { create_one(&master, tree, n).await }
    })
    .await
}

/// Creates file `n` of a tree.
async fn create_one(master: &MasterClient, tree: &str, n: u64) -> Result<()> {
    let options = CreateFilePOptions {
        block_size_bytes: Some(64 << 20),
        recursive: Some(true),
        write_type: Some(WritePType::MustCache.into()),
        ..CreateFilePOptions::default()
    };
    master.create_file(&path(tree, n), options).await?;
    Ok(())
}
