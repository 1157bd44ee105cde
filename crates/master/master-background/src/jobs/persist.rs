//! Persists a file: schedules its upload with the core and waits for the result.

use super::failure::{Cause, Failure};
use super::runner::{Context, Outcome, is_persisted, length};
use master_shared::damage::missing_block;
use meta::{Op, SchedulePersist, Status};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub async fn file(context: &Context<'_>, status: &Status) -> Result<Outcome, Failure> {
    let (fs, inode) = (context.fs, &status.spot.inode);
    if is_persisted(status) || inode.extension().symlink.is_some() {
        return Ok(Outcome::Skipped);
    }
    while !context.tasks.try_spend(length(status), fs.shared().clock.monotonic()) {
        fs.shared().sleep(CHECK_INTERVAL).await;
    }
    let pending = || fs.handle.read(|read| meta::persist(read, inode.container));
    let failures = pending().await?.map_or(0, |persist| persist.failures);
    let op = SchedulePersist { path: status.spot.path.clone(), after_ms: 0 };
    fs.submit(&context.principal, None, Op::SchedulePersist(op)).await?;
    while let Some(persist) = pending().await? {
        if persist.is_parked() {
            return Err(Failure::new(Cause::Permanent, persist.last_error));
        }
        if persist.failures > failures {
            return Err(Failure::new(Cause::Transient, persist.last_error));
        }
        if let Some(block) = missing_block(fs.shared(), inode) {
            return Err(Failure::new(Cause::Transient, format!("{block} is on no live worker")));
        }
        fs.shared().sleep(CHECK_INTERVAL).await;
    }
    match fs.handle.read(|read| meta::by_container(read, inode.container)).await? {
        Some(current) if is_persisted(&current) => Ok(Outcome::Done),
        _ => Err(Failure::new(Cause::Transient, "the file changed while it was persisted")),
    }
}
