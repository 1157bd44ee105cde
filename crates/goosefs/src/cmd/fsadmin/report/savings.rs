//! `goosefs fsadmin report savings`

use super::{Args, zones};
use crate::output::{columns, size, time};
use crate::settings::value::duration;
use client::{FileSystem, Savings, SavingsRow};
use jiff::tz::TimeZone;
use proto::admin::GetZonesResponse;
use proto::convert::usage;
use serde_json::{Value, json};
use std::time::Duration;
use types::{UnixMs, Usage, signed_size};

pub(super) const DEFAULT_PERIOD: Duration = Duration::from_secs(86_400);

pub fn parse_period(text: &str) -> Result<Duration, String> {
    // Elsewhere a bare number means milliseconds, which is never a useful period, so a unit is required.
    let period = duration(text).flatten().filter(|period| !period.is_zero() && text.parse::<f64>().is_err());
    period.ok_or_else(|| "expected a duration with a unit, such as 30min, 12h or 30d".into())
}

pub async fn run(fs: &FileSystem, args: &Args) -> anyhow::Result<()> {
    let period = args.period.unwrap_or(DEFAULT_PERIOD);
    let report = fs.savings(period).await?;
    let has_crossed = report.namespaces.iter().any(|row| row.path == Usage::CROSS_ZONE);
    let crossed = if has_crossed { Some(fs.zones(period).await?) } else { None };
    if args.json {
        let mut document = to_json(&report);
        if let Some(crossed) = &crossed {
            document["crossZone"] = zones::traffic_to_json(crossed);
        }
        println!("{document}");
    } else {
        print!("{}", format_text(&report, crossed.as_ref(), &TimeZone::system()));
    }
    Ok(())
}

fn format_text(report: &Savings, crossed: Option<&GetZonesResponse>, zone: &TimeZone) -> String {
    let (from, to) = (time(UnixMs(report.from_unix_ms), zone), time(UnixMs(report.to_unix_ms), zone));
    let total = SavingsRow { path: "all".to_owned(), ..report.total.clone().unwrap_or_default() };
    let prices = report.prices.clone().unwrap_or_default();
    let mut out = format!("GooseFS savings from {from} to {to}:\n");
    for (name, value) in summary(report, &usage::from_wire(total.usage)) {
        out += &format!("    {name}: {value}\n");
    }
    out.extend(crossed.map(zones::traffic_line));
    out += &format!("    Estimated Saving: {} {}\n", money(total.saved), prices.currency);

    let table = |headers: &[&str], cells: fn(&SavingsRow) -> Vec<String>| {
        let mut rows: Vec<Vec<String>> = vec![headers.iter().map(|header| (*header).to_owned()).collect()];
        rows.extend(std::iter::once(&total).chain(&report.namespaces).map(cells));
        columns(&rows)
    };
    out += "\nTraffic:\n";
    out += &table(&["Namespace", "Read", "From Cache", "Share", "From Store", "To Store", "Store Requests"], |row| {
        let usage = usage::from_wire(row.usage);
        vec![
            row.path.clone(),
            size(usage.read_bytes),
            size(usage.cached_bytes),
            percent(usage.cache_share()),
            size(usage.store_read_bytes),
            size(usage.store_write_bytes),
            usage.store_requests().to_string(),
        ]
    });
    out += &format!("\nEstimated costs in {}:\n", prices.currency);
    out += &table(&["Namespace", "Without Cache", "With Cache", "Cache", "Saved"], |row| {
        let costs = [row.cost_without_cache, row.cost_with_cache, row.cache_cost, row.saved];
        std::iter::once(row.path.clone()).chain(costs.map(money)).collect()
    });
    out += "\nThe costs are estimates, not a bill:\n";
    for line in &report.formula {
        out += &format!("    {line}\n");
    }
    out + &format!(
        "    Prices: {} per 1,000 GETs, {} per 1,000 LISTs, {} per GiB of traffic, {} per GiB-month of cache\n    \
         Set your own with goosefs.master.savings.price.*\n",
        prices.get_per_1000, prices.list_per_1000, prices.traffic_per_gib, prices.cache_per_gib_month
    )
}

fn summary(report: &Savings, usage: &Usage) -> Vec<(&'static str, String)> {
    let requests = format!(
        "{} ({} GET, {} HEAD, {} LIST, {} write, {} DELETE)",
        usage.store_requests(),
        usage.store_get_requests,
        usage.store_head_requests,
        usage.store_list_requests,
        usage.store_write_requests,
        usage.store_delete_requests
    );
    let expected = report.expected.map_or_else(
        || "unknown until the workers have sampled enough reads".to_owned(),
        |ratios| {
            let [half, current, twice] = [ratios.half, ratios.current, ratios.twice].map(|ratio| percent(Some(ratio)));
            format!("{half} at half, {current} at the current and {twice} at twice the capacity (estimates)")
        },
    );
    let read = format!("{} ({} by short-circuit reads)", size(usage.read_bytes), size(usage.short_circuit_bytes));
    let fetched = format!("{} ({} by client fallback)", size(usage.store_read_bytes), size(usage.fallback_bytes));
    vec![
        ("Read By Clients", read),
        ("Served From Cache", size(usage.cached_bytes)),
        ("Cache Share Of Reads", percent(usage.cache_share())),
        ("Read From Stores", fetched),
        ("Written To Stores", size(usage.store_write_bytes)),
        ("Store Requests", requests),
        ("Store Traffic Saved", signed_size(saved_bytes(usage))),
        ("Expected Hit Ratio", expected),
    ]
}

fn saved_bytes(usage: &Usage) -> i64 {
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    signed(usage.direct_bytes) - signed(usage.store_read_bytes)
}

fn percent(ratio: Option<f64>) -> String {
    ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{:.1}%", ratio * 100.0))
}

/// Shows small amounts with more digits, so that a short period does not read as zero.
pub(super) fn money(amount: f64) -> String {
    let amount = if amount.abs() < 0.000_000_5 { 0.0 } else { amount };
    if amount.abs() < 1.0 { format!("{amount:.6}") } else { format!("{amount:.2}") }
}

fn to_json(report: &Savings) -> Value {
    let prices = report.prices.clone().unwrap_or_default();
    let expected = |ratios: proto::admin::ExpectedHitRatios| json!({"50": ratios.half, "100": ratios.current, "200": ratios.twice});
    json!({
        "fromUnixMs": report.from_unix_ms,
        "toUnixMs": report.to_unix_ms,
        "total": row_to_json(&report.total.clone().unwrap_or_default()),
        "namespaces": report.namespaces.iter().map(row_to_json).collect::<Vec<_>>(),
        "expectedHitRatioByCapacityPercent": report.expected.map(expected),
        "prices": {
            "currency": prices.currency,
            "getPer1000": prices.get_per_1000,
            "listPer1000": prices.list_per_1000,
            "trafficPerGiB": prices.traffic_per_gib,
            "cachePerGiBMonth": prices.cache_per_gib_month,
        },
        "formula": report.formula,
    })
}

fn row_to_json(row: &SavingsRow) -> Value {
    let usage = usage::from_wire(row.usage);
    let mut document = json!({
        "cacheShare": usage.cache_share(),
        "storeRequests": usage.store_requests(),
        "savedBytes": saved_bytes(&usage),
        "estimate": {
            "withoutCache": row.cost_without_cache,
            "withCache": row.cost_with_cache,
            "cache": row.cache_cost,
            "saved": row.saved,
        },
    });
    for (field, _, count) in usage.fields() {
        document[camel_case(field)] = count.into();
    }
    if !row.path.is_empty() {
        document["path"] = row.path.clone().into();
    }
    document
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |text, word| text + &word[..1].to_uppercase() + &word[1..])
}
