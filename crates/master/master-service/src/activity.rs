//! Builds the report behind `goosefs top`, the UI's activity page and the doctor's advice on slow jobs.

mod diagnosis;

use crate::background::Services;
use master_shared::activity::HISTORY;
use master_shared::error::Error;
use master_ufs::ledger::Advice;
use meta::Caller;
use proto::admin::{GetActivityReportResponse, GetActivityResponse, HitRatioAtSize, NamedActivity};
use proto::convert;
use std::collections::HashMap;
use std::time::Duration;
use types::{Activity, ActivityRow, ActivityTable, GfsPath};

/// Among many directories, one is listed by itself if it has 1/N of the bytes, the reads or the waits.
const RESOLUTION: usize = 32;
/// Maximum number of directories, and of users, in a report.
const ROWS_MAX: usize = 100;
/// Workers report once a second, so a shorter period would overstate the rates.
const PERIOD_MIN: Duration = Duration::from_secs(1);

pub(crate) fn report(services: &Services, caller: &Caller, period_ms: u64) -> Result<GetActivityReportResponse, Error> {
    let period = if period_ms == 0 { HISTORY } else { Duration::from_millis(period_ms) };
    if period > HISTORY {
        let message = "the history covers 5 minutes; `goosefs fsadmin report savings` covers longer periods";
        return Err(Error::Invalid(message.to_owned()));
    }
    let shared = services.shared();
    let now = shared.clock.monotonic();
    let only_user = (!caller.superuser).then_some(caller.user.as_str());
    let recent = shared.activity.sum(now, period, only_user);
    let history = shared.activity.sum(now, HISTORY, only_user);
    let estimates = services.savings.ledger.advice(shared).filter(|estimates| estimates.capacity_bytes > 0);

    let mut directories = ActivityTable::default();
    let mut users = ActivityTable::default();
    for row in recent.table.rows().iter().filter(|row| row.activity != Activity::default()) {
        directories.add("", &row.directory, row.activity);
        users.add(&row.user, &GfsPath::root(), row.activity);
    }
    directories.summarize(RESOLUTION);
    let directories = Listing::of(&directories, |row| row.directory.as_str());
    let users = Listing::of(&users, |row| row.user.as_str());
    let total = recent.table.total();
    let activity = GetActivityResponse {
        period_ms: Activity::micros((now - recent.start).max(PERIOD_MIN)) / 1_000,
        only_user: only_user.map(str::to_owned),
        total: Some(convert::activity::to_wire(total)),
        directories: directories.rows,
        users: users.rows,
        diagnoses: diagnosis::diagnose(shared, &history, &services.savings.ledger, estimates)?,
        hit_ratios: estimates.into_iter().flat_map(hit_ratios).collect(),
    };
    Ok(GetActivityReportResponse {
        activity: Some(activity),
        waited_reads: total.known_waited_reads(),
        waited_reads_by_directory: directories.waited_reads,
        waited_reads_by_user: users.waited_reads,
    })
}

/// The busiest rows of a table, as a report lists them.
#[derive(Default)]
struct Listing {
    rows: Vec<NamedActivity>,
    waited_reads: HashMap<String, u64>,
}

impl Listing {
    fn of(table: &ActivityTable, name_of: fn(&ActivityRow) -> &str) -> Listing {
        let mut listing = Listing::default();
        for row in table.rows().iter().take(ROWS_MAX) {
            let name = name_of(row).to_owned();
            if let Some(waited_reads) = row.activity.known_waited_reads() {
                listing.waited_reads.insert(name.clone(), waited_reads);
            }
            listing.rows.push(NamedActivity { name, counts: Some(convert::activity::to_wire(row.activity)) });
        }
        listing
    }
}

fn hit_ratios(estimates: Advice) -> [HitRatioAtSize; 4] {
    let at = |capacity_percent: u32, hit_ratio| {
        let capacity_bytes = estimates.capacity_bytes.saturating_mul(capacity_percent.into()) / 100;
        HitRatioAtSize { capacity_percent, capacity_bytes, hit_ratio }
    };
    [at(50, estimates.half), at(100, estimates.current), at(200, estimates.double), at(400, estimates.quadruple)]
}
