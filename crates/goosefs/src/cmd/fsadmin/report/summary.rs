//! `goosefs fsadmin report summary`

use super::{fetch_servers, servers};
use crate::cmd::fsadmin::doctor::{self, Finding};
use crate::output;
use client::{FileSystem, MasterInfo};
use jiff::tz::TimeZone;
use proto::admin::{ListServersResponse, Server};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use types::UnixMs;

pub async fn run(fs: &FileSystem, json: bool) -> anyhow::Result<()> {
    let info = fs.master_info().await?;
    let listed = fetch_servers(fs).await?;
    if !json {
        // Print this part before the checks, which wait for stores that hang.
        print!(
            "{}{}",
            format_text(&info, &TimeZone::system()),
            listed.as_ref().map(format_servers).unwrap_or_default()
        );
    }
    let findings = doctor::routine_checks(fs).await;
    if json {
        let mut document = to_json(&info);
        if let Some(listed) = &listed {
            document["featureLevel"] = json!(listed.feature_level);
            document["gateways"] = json!(gateways(listed));
            document["workerStates"] = json!(count(listed, "worker", |worker| &worker.state));
            let versions = ROLES.map(|(role, _)| (role, count(listed, role, servers::version)));
            document["versions"] = json!(BTreeMap::from(versions));
        }
        document["problems"] = json!(findings.as_ref().ok().map(|findings| categories(findings, false)));
        document["warnings"] = json!(findings.as_ref().ok().map(|findings| categories(findings, true)));
        println!("{document}");
    } else {
        println!("    Health: {}", findings.map_or_else(|error| format!("not checked ({error})"), |all| verdict(&all)));
    }
    Ok(())
}

const ROLES: [(&str, &str); 3] = [("master", "Master"), ("worker", "Worker"), ("gateway", "Gateway")];

/// Counts the servers of one role by `property`.
fn count<'a>(listed: &'a ListServersResponse, role: &str, property: fn(&Server) -> &str) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    for server in listed.servers.iter().filter(|server| server.role == role) {
        *counts.entry(property(server)).or_default() += 1;
    }
    counts
}

fn gateways(listed: &ListServersResponse) -> Vec<&str> {
    listed.servers.iter().filter(|server| server.role == "gateway").map(|server| server.address.as_str()).collect()
}

fn format_servers(listed: &ListServersResponse) -> String {
    let mut out = format!("    Feature Level: {}\n", servers::feature_level(listed));
    let mut field = |name: &str, counts: BTreeMap<&str, usize>| {
        let counts: Vec<String> = counts.iter().map(|(value, count)| format!("{value} ({count})")).collect();
        if !counts.is_empty() {
            out.push_str(&format!("    {name}: {}\n", counts.join(", ")));
        }
    };
    field("Worker States", count(listed, "worker", |worker| &worker.state));
    for (role, name) in ROLES {
        field(&format!("{name} Versions"), count(listed, role, servers::version));
    }
    let gateways = gateways(listed).join(", ");
    out + &format!("    S3 Gateways: {}\n", if gateways.is_empty() { "none" } else { &gateways })
}

/// Returns the doctor's categories that have only warnings, or those that have problems.
fn categories(findings: &[(&'static str, Finding)], only_warnings: bool) -> Vec<&'static str> {
    let reported = findings.iter().filter(|(_, finding)| !finding.text.is_empty());
    reported.filter(|(_, finding)| finding.is_healthy == only_warnings).map(|(category, _)| *category).collect()
}

fn verdict(findings: &[(&'static str, Finding)]) -> String {
    let groups = [("problems", categories(findings, false)), ("warnings", categories(findings, true))];
    let reported = groups.iter().filter(|(_, categories)| !categories.is_empty());
    let parts: Vec<String> =
        reported.map(|(name, categories)| format!("{name} in {}", categories.join(", "))).collect();
    if parts.is_empty() { "nothing is wrong".to_owned() } else { parts.join("; ") + "; run goosefs fsadmin doctor" }
}

/// Returns the capacity and the used bytes, summed over all tiers.
fn totals(info: &MasterInfo) -> (u64, u64) {
    let sum = |field: fn(&proto::admin::TierUse) -> u64| info.tiers.iter().map(field).sum();
    (sum(|tier| tier.capacity_bytes), sum(|tier| tier.used_bytes))
}

fn format_text(info: &MasterInfo, zone: &TimeZone) -> String {
    let (capacity, used) = totals(info);
    let mut out = String::from("GooseFS cluster summary:\n");
    let mut field = |name: &str, value: String| out.push_str(&format!("    {name}: {value}\n"));
    field("Master Address", info.rpc_address.clone());
    field("Web Port", info.web_port.to_string());
    field("Rpc Port", info.rpc_port.to_string());
    field("Started", output::time(UnixMs(info.started_unix_ms), zone));
    let uptime = Duration::from_millis(u64::try_from(info.uptime_ms).unwrap_or(0));
    field("Uptime", output::uptime(uptime));
    for member in &info.members {
        let state = if member.leads {
            "leader"
        } else if member.active {
            "follower"
        } else {
            "unavailable"
        };
        field("Journal Member", format!("{} ({state})", member.address));
    }
    for low_space in &info.short_of_room {
        for (disk, _) in
            [("journal", low_space.journal), ("metadata", low_space.metastore)].iter().filter(|(_, is_low)| *is_low)
        {
            field("Low Disk Space", format!("{}: {disk} disk", low_space.master));
        }
    }
    field("Version", info.version.clone());
    field("Safe Mode", info.safe_mode.to_string());
    field("Zookeeper Enabled", info.zookeeper_enabled.to_string());
    field("Live Workers", info.live_workers.to_string());
    field("Lost Workers", info.lost_workers.to_string());
    field("Total Capacity", output::size(capacity));
    for tier in &info.tiers {
        field("    Tier", format!("{}  Size: {}", tier.alias, output::size(tier.capacity_bytes)));
    }
    field("Used Capacity", output::size(used));
    for tier in &info.tiers {
        field("    Tier", format!("{}  Size: {}", tier.alias, output::size(tier.used_bytes)));
    }
    field("Free Capacity", output::size(capacity.saturating_sub(used)));
    out
}

fn to_json(info: &MasterInfo) -> serde_json::Value {
    let (capacity, used) = totals(info);
    let tier = |t: &proto::admin::TierUse| json!({ "alias": t.alias, "capacityBytes": t.capacity_bytes, "usedBytes": t.used_bytes });
    let low_space =
        |s: &proto::admin::ShortOfRoom| json!({ "master": s.master, "journal": s.journal, "metastore": s.metastore });
    json!({
        "shortOfRoom": info.short_of_room.iter().map(low_space).collect::<Vec<_>>(),
        "masterAddress": info.rpc_address,
        "webPort": info.web_port,
        "rpcPort": info.rpc_port,
        "startedMs": info.started_unix_ms,
        "uptimeMs": info.uptime_ms,
        "version": info.version,
        "safeMode": info.safe_mode,
        "zookeeperEnabled": info.zookeeper_enabled,
        "liveWorkers": info.live_workers,
        "lostWorkers": info.lost_workers,
        "capacityBytes": capacity,
        "usedBytes": used,
        "freeBytes": capacity.saturating_sub(used),
        "tiers": info.tiers.iter().map(tier).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::{ShortOfRoom, TierUse};

    #[test]
    fn layout_of_the_summary() {
        let info = MasterInfo {
            rpc_address: "localhost:9200".into(),
            rpc_port: 9200,
            web_port: 9201,
            started_unix_ms: 1_763_838_000_007,
            uptime_ms: 62_000,
            version: "0.1.0".into(),
            live_workers: 1,
            tiers: vec![TierUse { alias: "SSD".into(), capacity_bytes: 10 << 30, used_bytes: 64 << 20 }],
            ..MasterInfo::default()
        };
        assert_eq!(
            format_text(&info, &TimeZone::UTC),
            "GooseFS cluster summary:
    Master Address: localhost:9200
    Web Port: 9201
    Rpc Port: 9200
    Started: 11-22-2025 19:00:00:007
    Uptime: 0 day(s), 0 hour(s), 1 minute(s), and 2 second(s)
    Version: 0.1.0
    Safe Mode: false
    Zookeeper Enabled: false
    Live Workers: 1
    Lost Workers: 0
    Total Capacity: 10.00GB
        Tier: SSD  Size: 10.00GB
    Used Capacity: 64.00MB
        Tier: SSD  Size: 64.00MB
    Free Capacity: 9.94GB
"
        );
    }

    #[test]
    fn masters_with_low_disk_space_are_listed() {
        let low_space =
            |master: &str, journal, metastore| ShortOfRoom { master: master.to_owned(), journal, metastore };
        let short_of_room = vec![
            low_space("m1:9202", true, false),
            low_space("m2:9202", false, true),
            low_space("m3:9202", true, true),
        ];
        let info = MasterInfo { short_of_room, ..MasterInfo::default() };
        let text = format_text(&info, &TimeZone::UTC);
        for line in [
            "    Low Disk Space: m1:9202: journal disk\n",
            "    Low Disk Space: m2:9202: metadata disk\n",
            "    Low Disk Space: m3:9202: journal disk\n    Low Disk Space: m3:9202: metadata disk\n",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        assert_eq!(
            to_json(&info)["shortOfRoom"][1],
            json!({ "master": "m2:9202", "journal": false, "metastore": true })
        );
    }
}
