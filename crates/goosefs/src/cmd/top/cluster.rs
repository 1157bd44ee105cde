//! The busiest directories and users of a cluster.

use super::screen::{self, Screen, Size};
use super::{Output, REFRESH_INTERVAL, advice};
use crate::cmd::{CommandResult, Context};
use crate::output;
use client::FileSystem;
use proto::admin::{Diagnosis, HitRatioAtSize, NamedActivity};
use proto::convert;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use types::{Activity, ErrorKind, printable};

const LIVE_PERIOD: Duration = Duration::from_secs(10);
const SINGLE_PERIOD: Duration = Duration::from_secs(60);
/// After this time without a response, the live view stops showing old figures.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The lines of the live view that show no directory or user.
const FIXED_LINES: usize = 9;
/// A narrower terminal has no space for the last column, whose total is also in the title.
const ALL_COLUMNS_WIDTH_MIN: usize = 90;
const HEADER: [[&str; 11]; 2] = [
    ["", "READS", "", "CACHE", "PREFETCH", "STORE", "STORE", "RECHECK", "LIMIT", "CACHE", "READS"],
    ["DIRECTORY", "/s", "HITS", "/s", "/s", "/s", "WAIT", "WAIT", "WAIT", "WAIT", "WAITED"],
];

struct Report {
    period_ms: u64,
    only_user: Option<String>,
    total: Activity,
    directories: Vec<Row>,
    users: Vec<Row>,
    diagnoses: Vec<Diagnosis>,
    hit_ratios: Vec<HitRatioAtSize>,
}

/// The activity of a directory or a user.
struct Row {
    name: String,
    activity: Activity,
}

impl Report {
    async fn fetch(fs: &FileSystem, period: Duration) -> client::Result<Report> {
        let response = fs.activity_report(Some(period)).await?;
        let report = response.activity.unwrap_or_default();
        Ok(Report {
            period_ms: report.period_ms,
            only_user: report.only_user,
            total: convert::activity::from_wire(report.total, response.waited_reads),
            directories: rows_from_wire(report.directories, &response.waited_reads_by_directory),
            users: rows_from_wire(report.users, &response.waited_reads_by_user),
            diagnoses: report.diagnoses,
            hit_ratios: report.hit_ratios,
        })
    }
}

fn rows_from_wire(rows: Vec<NamedActivity>, waited_reads: &HashMap<String, u64>) -> Vec<Row> {
    let rows = rows.into_iter().map(|row| {
        let activity = convert::activity::from_wire(row.counts, waited_reads.get(&row.name).copied());
        Row { name: row.name, activity }
    });
    rows.collect()
}

/// Shows the cluster of `context`, which the user may have reached through a `mount_point`.
pub async fn show(
    context: &Context,
    mount_point: Option<&Path>,
    period: Option<Duration>,
    output: &Output,
) -> CommandResult {
    let fs = &context.connect().await?;
    let fetch = async || {
        let mut report = Report::fetch(fs, period.unwrap_or(SINGLE_PERIOD)).await.map_err(explain)?;
        if let Some(mount_point) = mount_point {
            advice::adapt_to_mount(&mut report.diagnoses, mount_point, &context.settings);
        }
        anyhow::Ok(report)
    };
    let text = match output {
        Output::Live(screen) => return show_live(fs, period.unwrap_or(LIVE_PERIOD), screen).await,
        Output::Json => to_json(&fetch().await?).to_string(),
        Output::Text => {
            let report = fetch().await?;
            format!("{}\n{}", to_text(&report, Size::UNLIMITED), advice::to_text(&report.diagnoses))
        }
    };
    writeln!(crate::streams::stdout(), "{}", text.trim_end())?;
    Ok(ExitCode::SUCCESS)
}

async fn show_live(fs: &FileSystem, period: Duration, screen: &Screen) -> CommandResult {
    loop {
        let view = match timeout(RESPONSE_TIMEOUT, Report::fetch(fs, period)).await {
            Ok(Ok(report)) => to_text(&report, screen.size()) + &advice_line(&report),
            Ok(Err(error)) if !error.kind().is_transient() => return Err(explain(error)),
            Ok(Err(_)) | Err(_) => "No leader responds; retrying.".to_owned(),
        };
        screen.draw(&view)?;
        sleep(REFRESH_INTERVAL).await;
    }
}

fn explain(error: client::Error) -> anyhow::Error {
    if error.kind() == ErrorKind::Unimplemented {
        return anyhow::anyhow!("the leader does not count reads by directory; upgrade it to 0.5.0 or later");
    }
    error.into()
}

fn advice_line(report: &Report) -> String {
    let mut causes: Vec<&str> = report.diagnoses.iter().map(|diagnosis| diagnosis.cause.as_str()).collect();
    causes.sort_unstable();
    causes.dedup();
    if causes.is_empty() {
        String::new()
    } else {
        format!("\nSlow reads: {}. --once shows the remedy.", causes.join(", "))
    }
}

fn to_text(report: &Report, size: Size) -> String {
    let seconds = report.period_ms as f64 / 1_000.0;
    let users = report.only_user.as_deref().map_or_else(|| "all users".to_owned(), printable);
    let title = format!("Reads of {users} in the last {seconds:.0} s");
    if report.directories.is_empty() {
        return format!("{title}: none.\n");
    }
    let line_count = size.height.saturating_sub(FIXED_LINES).max(2);
    let user_count = report.users.len().min(line_count.div_ceil(3));
    let named = |it: &Row| row(&it.name, it.activity, seconds);
    let mut rows = HEADER.map(|line| line.map(str::to_owned).to_vec()).to_vec();
    rows.extend(report.directories.iter().take(line_count - user_count).map(named));
    rows.push(row("(total)", report.total, seconds));
    rows.extend([vec![String::new()], vec!["USER".to_owned()]]);
    rows.extend(report.users.iter().take(user_count).map(named));
    if size.width < ALL_COLUMNS_WIDTH_MIN {
        rows.iter_mut().for_each(|row| row.truncate(HEADER[0].len() - 1));
    }
    let waited =
        report.total.waited_share().map(|share| format!("; {} waited for the store", output::ratio(Some(share))));
    format!("{title}{}\n\n{}", waited.unwrap_or_default(), screen::table(rows, size.width))
}

fn row(name: &str, activity: Activity, seconds: f64) -> Vec<String> {
    let rate = |bytes: u64| output::size((bytes as f64 / seconds) as u64);
    let wait = |micros: u64| format!("{:.1}s", micros as f64 / 1e6);
    vec![
        if name.is_empty() { "(others)" } else { name }.to_owned(),
        format!("{:.0}", (activity.reads as f64 / seconds).ceil()),
        output::ratio(activity.hit_ratio()),
        rate(activity.cache_bytes),
        rate(activity.prefetched_bytes),
        rate(activity.missed_bytes()),
        wait(activity.store_wait_us),
        wait(activity.recheck_wait_us),
        wait(activity.limit_wait_us),
        wait(activity.cache_wait_us),
        output::ratio(activity.waited_share()),
    ]
}

fn activity_to_json(activity: &Activity) -> Value {
    let mut document = json!(activity);
    document["waitedReads"] = json!(activity.known_waited_reads());
    document["waitedShare"] = json!(activity.waited_share());
    document
}

fn to_json(report: &Report) -> Value {
    let named = |key: &str, row: &Row| {
        let mut document = activity_to_json(&row.activity);
        document[key] = json!(row.name);
        document
    };
    let hit_ratios = report.hit_ratios.iter().map(|it| {
        json!({ "capacityPercent": it.capacity_percent, "capacityBytes": it.capacity_bytes, "hitRatio": it.hit_ratio })
    });
    json!({
        "periodMs": report.period_ms,
        "onlyUser": report.only_user,
        "total": activity_to_json(&report.total),
        "directories": report.directories.iter().map(|row| named("path", row)).collect::<Value>(),
        "users": report.users.iter().map(|row| named("user", row)).collect::<Value>(),
        "advice": advice::to_json(&report.diagnoses),
        "hitRatios": hit_ratios.collect::<Value>(),
    })
}
