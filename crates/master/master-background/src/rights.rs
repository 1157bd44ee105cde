//! Maintains remembered rights: journals their limit, drops those below deleted directories, and lets old ones lapse
//! once the store confirms that their object is absent.

use futures::future::join_all;
use master_fs::FileSystem;
use master_shared::error::Error;
use master_shared::timers::yield_now;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{LEVEL_TEAMS, Placement, Remembered, Review, RightsLimit, RightsOp, TableId};
use std::collections::BTreeSet;
use std::time::Duration;
use types::{MountId, Name, Principal};
use ufs::Key;

/// Checks run once per lifetime, within these bounds.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// A new leader runs its first check within this time, so that frequent restarts do not postpone it forever.
const FIRST_CHECK: Duration = Duration::from_secs(300);
/// The delay between attempts to journal the limit.
const LIMIT_RETRY: Duration = Duration::from_millis(200);
/// Maximum concurrent lookups in a store.
const CONCURRENCY: usize = 16;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs for as long as this master leads.
pub async fn run(fs: &FileSystem) {
    let shared = fs.shared();
    while shared.feature_level() < LEVEL_TEAMS || journal_limit(fs).await.is_err() {
        shared.sleep(LIMIT_RETRY).await;
    }
    let interval = shared.config.rights_lifetime.unwrap_or(INTERVAL_MAX).clamp(INTERVAL_MIN, INTERVAL_MAX);
    shared.sleep(interval.min(FIRST_CHECK)).await;
    loop {
        if let Err(error) = check_all(fs).await {
            tracing::warn!(%error, "the check of remembered rights failed and will run again");
        }
        shared.sleep(interval).await;
    }
}

async fn journal_limit(fs: &FileSystem) -> Result<(), Error> {
    let config = &fs.shared().config;
    let limit = RightsLimit { entries: config.rights_limit, is_enforced: config.permission_enabled };
    if fs.handle.read(meta::rights_usage).await?.limit != limit {
        fs.submit(&Principal::system(), None, RightsOp::SetLimit(limit).into()).await?;
    }
    Ok(())
}

async fn check_all(fs: &FileSystem) -> Result<(), Error> {
    let mut unresponsive = BTreeSet::new();
    let mut after = None;
    loop {
        let tables = fs.handle.read(|read| meta::rights_tables(read, after, ENTRIES_PER_STEP)).await?;
        if tables.is_empty() {
            return Ok(());
        }
        for (table, _) in tables {
            after = Some(table);
            check_table(fs, table, &mut unresponsive).await?;
            yield_now().await;
        }
    }
}

/// Checks one table. A store in `unresponsive` is left to the next check, so that it does not hold up the others.
async fn check_table(fs: &FileSystem, table: TableId, unresponsive: &mut BTreeSet<MountId>) -> Result<(), Error> {
    let Some(place) = fs.handle.read(|read| meta::table_place(read, table)).await? else {
        if fs.handle.read(|read| meta::is_abandoned_table(read, table)).await? {
            fs.clear_rights(table).await?;
        }
        return Ok(());
    };
    let Some(lifetime) = fs.shared().config.rights_lifetime else { return Ok(()) };
    let mut after = None;
    while !unresponsive.contains(&place.mount) {
        let mut page = fs.handle.read(|read| meta::remembered(read, table, after.as_ref(), CONCURRENCY)).await?;
        let Some((last, _)) = page.last() else { break };
        after = Some(last.clone());
        let now = fs.shared().clock.unix();
        page.retain(|(_, rights)| rights.is_older_than(lifetime, now));
        let mut lookups = Vec::new();
        for (name, rights) in &page {
            lookups.push(review(fs, &place, name, rights));
        }
        let Some(reviews) = fs.shared().timeout(LOOKUP_TIMEOUT, join_all(lookups)).await else {
            unresponsive.insert(place.mount);
            break;
        };
        let reviews: Vec<Review> = reviews.into_iter().flatten().collect();
        if !reviews.is_empty() {
            let op = RightsOp::Review { table, key: place.key.clone(), reviews };
            fs.submit(&Principal::system(), None, op.into()).await?;
        } else if !page.is_empty() {
            // Every lookup failed.
            break;
        }
        yield_now().await;
    }
    Ok(())
}

/// Looks up a name, as an object and as a directory. Returns `None` if the store fails, which keeps the rights.
async fn review(fs: &FileSystem, directory: &Placement, name: &Name, rights: &Remembered) -> Option<Review> {
    let is_absent = match Key::parse(&format!("{}{name}", directory.key)) {
        Ok(key) => fs.stores.stat(directory.mount, &key).await.ok()?.is_none(),
        Err(_) => true,
    };
    Some(Review { name: name.clone(), since: rights.since, is_absent })
}
