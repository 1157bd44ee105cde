//! `goosefs fsadmin report zones`

use super::Args;
use super::savings::{DEFAULT_PERIOD, money};
use crate::output::{columns, size};
use client::FileSystem;
use proto::admin::{GetZonesResponse, ZoneRow};
use serde_json::{Value, json};

pub async fn run(fs: &FileSystem, args: &Args) -> anyhow::Result<()> {
    let report = fs.zones(args.period.unwrap_or(DEFAULT_PERIOD)).await?;
    if args.json {
        println!("{}", to_json(&report));
    } else {
        print!("{}", format_text(&report));
    }
    Ok(())
}

/// Describes the bytes that crossed zones, and their cost.
pub(super) fn traffic_line(report: &GetZonesResponse) -> String {
    let GetZonesResponse { cross_zone_bytes, cost, currency, price_per_gib, .. } = report;
    format!("    Crossed Zones: {} ({} {currency} at {price_per_gib} per GiB)\n", size(*cross_zone_bytes), money(*cost))
}

pub(super) fn traffic_to_json(report: &GetZonesResponse) -> Value {
    json!({ "bytes": report.cross_zone_bytes, "cost": report.cost, "pricePerGiB": report.price_per_gib })
}

fn format_text(report: &GetZonesResponse) -> String {
    if report.zones.is_empty() {
        return "No worker has a zone. Set goosefs.zone on workers and clients.\n".to_owned();
    }
    let cache = match report.caches_per_zone {
        true => "one in each zone",
        false => "shared by all zones; goosefs.master.zone.cache.enabled keeps reads in their zone",
    };
    let mut rows = vec![["Zone", "Live Workers", "Capacity", "Used"].map(str::to_owned).to_vec()];
    for zone in &report.zones {
        let name = if zone.name.is_empty() { "(none)" } else { &zone.name };
        rows.push(vec![
            name.to_owned(),
            zone.workers.len().to_string(),
            size(zone.capacity_bytes),
            size(zone.used_bytes),
        ]);
    }
    format!(
        "GooseFS zones:\n    Cache: {cache}\n{}\n{}\nOfficial clients, and clients without goosefs.zone, are not counted.\n",
        traffic_line(report),
        columns(&rows)
    )
}

fn to_json(report: &GetZonesResponse) -> Value {
    let zone = |zone: &ZoneRow| {
        json!({
            "name": zone.name,
            "workers": zone.workers,
            "capacityBytes": zone.capacity_bytes,
            "usedBytes": zone.used_bytes,
        })
    };
    json!({
        "zones": report.zones.iter().map(zone).collect::<Vec<_>>(),
        "cachesPerZone": report.caches_per_zone,
        "crossZone": traffic_to_json(report),
    })
}
