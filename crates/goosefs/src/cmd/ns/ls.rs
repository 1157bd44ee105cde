//! `goosefs ns ls`

use super::freshness::Policies;
use super::ttl::DisplayTtl;
use super::{read_policy_name, write_policy_name};
use crate::cmd::{CommandResult, Context};
use crate::output;
use client::Namespace;
use jiff::tz::TimeZone;
use serde_json::json;
use std::process::ExitCode;
use types::{FreshnessPolicy, UnixMs};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs ns ls\n\nPrints each namespace's name, mount point, under-store path, creation time, write and read policies, TTL, TTL action and freshness."
)]
pub struct Args {
    /// Reverse the order
    #[arg(short = 'r')]
    reverse: bool,
    /// Sort key
    #[arg(long, value_enum, default_value = "name")]
    sort: Order,
    /// Print times as milliseconds since 1970
    #[arg(long)]
    timestamp: bool,
    /// Print one JSON document per line
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, clap::ValueEnum, Debug)]
#[value(rename_all = "camelCase")]
enum Order {
    Name,
    CreationTime,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let fs = context.connect().await?;
    let mut namespaces = fs.namespaces().await?;
    match args.sort {
        Order::Name => namespaces.sort_by(|a, b| a.name.cmp(&b.name)),
        Order::CreationTime => namespaces.sort_by_key(|namespace| namespace.created_unix_ms),
    }
    if args.reverse {
        namespaces.reverse();
    }
    let ttls =
        futures::future::try_join_all(namespaces.iter().map(|namespace| DisplayTtl::fetch(&fs, namespace))).await?;
    let policies = Policies::read(&fs).await?;
    let rows: Vec<_> = namespaces
        .iter()
        .zip(ttls)
        .map(|(namespace, ttl)| (namespace, ttl, policies.for_namespace(namespace)))
        .collect();
    if args.json {
        rows.into_iter().for_each(|(namespace, ttl, freshness)| println!("{}", to_json(namespace, ttl, freshness)));
    } else {
        print!("{}", table(&rows, args.timestamp, &TimeZone::system()));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the name to display for a namespace. The root store has no name and is displayed as `/`.
pub fn display_name(namespace: &Namespace) -> &str {
    if namespace.name.is_empty() { "/" } else { &namespace.name }
}

fn table(namespaces: &[(&Namespace, DisplayTtl, FreshnessPolicy)], timestamp: bool, zone: &TimeZone) -> String {
    let headers =
        ["namespace", "mountPoint", "ufsPath", "creationTime", "wPolicy", "rPolicy", "TTL", "ttlAction", "freshness"];
    let mut rows = vec![headers.map(str::to_owned).to_vec()];
    rows.extend(namespaces.iter().map(|(namespace, ttl, freshness)| {
        let created = UnixMs(namespace.created_unix_ms);
        vec![
            display_name(namespace).to_owned(),
            namespace.path.clone(),
            namespace.ufs_uri.clone(),
            if timestamp { created.0.to_string() } else { output::time(created, zone) },
            write_policy_name(namespace).to_owned(),
            read_policy_name(namespace.read_policy).to_owned(),
            ttl.ms.to_string(),
            ttl.action.into(),
            freshness.to_string(),
        ]
    }));
    output::columns(&rows)
}

/// Converts a namespace to JSON. Includes the names of its secrets, but not their values.
pub fn to_json(namespace: &Namespace, ttl: DisplayTtl, freshness: FreshnessPolicy) -> serde_json::Value {
    json!({
        "name": display_name(namespace),
        "path": namespace.path,
        "ufsPath": namespace.ufs_uri,
        "mountId": namespace.mount_id,
        "creationTimeMs": namespace.created_unix_ms,
        "wPolicy": write_policy_name(namespace),
        "rPolicy": read_policy_name(namespace.read_policy),
        "readOnly": namespace.read_only,
        "shared": namespace.shared,
        "ttl": ttl.ms,
        "ttlAction": ttl.action,
        "freshness": freshness.to_string(),
        "properties": namespace.properties.iter().collect::<std::collections::BTreeMap<_, _>>(),
        "secrets": namespace.secret_names,
        "cachedPaths": namespace.cached_paths,
        "cacheShare": namespace.cache_share.as_ref().map(|share| json!({
            "minPercent": share.guaranteed_percent,
            "maxPercent": share.most_percent,
            "policy": share.policy,
        })),
    })
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn namespace() -> Namespace {
        Namespace {
            name: "lake".into(),
            path: "/lake".into(),
            ufs_uri: "s3://bucket/".into(),
            mount_id: 2,
            read_only: false,
            shared: true,
            write_policy: 0,
            read_policy: 5,
            created_unix_ms: 1_763_838_000_007,
            properties: [("goosefs.underfs.s3.region".to_owned(), "r".to_owned())].into(),
            secret_names: vec!["s3a.secretKey".into()],
            cached_paths: Vec::new(),
            cache_share: None,
        }
    }

    #[test]
    fn table_layout() {
        let root = Namespace { name: String::new(), path: "/".into(), ufs_uri: "file:///r".into(), ..namespace() };
        assert_eq!(
            table(
                &[
                    (&root, DisplayTtl::NONE, FreshnessPolicy::Strict),
                    (&namespace(), DisplayTtl::NONE, FreshnessPolicy::Strict)
                ],
                false,
                &TimeZone::UTC
            ),
            "namespace  mountPoint  ufsPath       creationTime             wPolicy        rPolicy           TTL  ttlAction  freshness\n\
             /          /           file:///r     11-22-2025 19:00:00:007  UNSET          CACHE_CONSISTENT  -1   FREE       strict\n\
             lake       /lake       s3://bucket/  11-22-2025 19:00:00:007  CACHE_THROUGH  CACHE_CONSISTENT  -1   FREE       strict\n"
        );
    }
}
