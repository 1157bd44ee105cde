//! `goosefs ns stat`: shows one namespace, with the values of its secrets hidden.

use super::freshness::Policies;
use super::ls::to_json;
use super::ttl::DisplayTtl;
use super::{find, rates, read_policy_name, write_policy_name};
use crate::cmd::{CommandResult, Context};
use crate::settings::HIDDEN;
use client::{FileSystem, Namespace};
use proto::admin::{LimitRow, LimitScopeKind};
use std::collections::BTreeMap;
use std::process::ExitCode;
use types::{ErrorKind, FreshnessPolicy};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs ns stat lake\n\nPrints:\n  NamespaceStatus{name=lake, path=/lake, ufsPath=s3://bucket/, ...}"
)]
pub struct Args {
    #[arg(value_name = "NAMESPACE")]
    name: String,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let fs = context.connect().await?;
    let namespace = find(&fs, &args.name).await?;
    let ttl = DisplayTtl::fetch(&fs, &namespace).await?;
    let freshness = Policies::read(&fs).await?.for_namespace(&namespace);
    let rates = rates::fetch(&fs, &namespace).await?;
    let quota = unevictable(&fs, &namespace).await?;
    if args.json {
        let mut document = to_json(&namespace, ttl, freshness);
        if !rates.is_empty() {
            document["rates"] = rates.iter().map(rates::to_json).collect();
        }
        if let Some(quota) = &quota {
            document["unevictable"] = serde_json::json!({"usedBytes": quota.used(), "limitBytes": quota.value});
        }
        println!("{document}");
    } else {
        println!("{}", format_text(&namespace, ttl, freshness));
        if let Some(quota) = &quota {
            let limit = quota.value.map_or_else(|| "none".to_owned(), types::size);
            println!("Unevictable{{used={}, limit={limit}}}", types::size(quota.used()));
        }
        for rate in &rates {
            println!("{}", rates::format_text(rate));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns `None` if the namespace has neither such bytes nor a limit, or if the master does not show them.
async fn unevictable(fs: &FileSystem, namespace: &Namespace) -> client::Result<Option<LimitRow>> {
    let rows = match fs.limits().await {
        Err(error) if error.kind() == ErrorKind::Unimplemented => return Ok(None),
        rows => rows?,
    };
    let mut namespaces = rows.into_iter().filter(|row| row.scope() == LimitScopeKind::Namespace);
    Ok(namespaces.find(|row| row.name == namespace.name && row.limit == "unevictable"))
}

fn format_text(namespace: &Namespace, ttl: DisplayTtl, freshness: FreshnessPolicy) -> String {
    let secrets = namespace.secret_names.iter().map(|name| (name.as_str(), HIDDEN));
    let properties = namespace.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let entries: BTreeMap<&str, &str> = properties.chain(secrets).collect();
    let entries: Vec<String> = entries.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
    format!(
        "NamespaceStatus{{name={}, path={}, ufsPath={}, mountId={}, creationTimeMs={}, wPolicy={}, rPolicy={}, \
         readOnly={}, shared={}, ttl={}, ttlAction={}, freshness={freshness}, properties={{{}}}}}",
        namespace.name,
        namespace.path,
        namespace.ufs_uri,
        namespace.mount_id,
        namespace.created_unix_ms,
        write_policy_name(namespace),
        read_policy_name(namespace.read_policy),
        namespace.read_only,
        namespace.shared,
        ttl.ms,
        ttl.action,
        entries.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cmd::ns::ls::tests::namespace;

    #[test]
    fn layout_hides_secrets() {
        assert_eq!(
            format_text(&namespace(), DisplayTtl::NONE, FreshnessPolicy::Strict),
            "NamespaceStatus{name=lake, path=/lake, ufsPath=s3://bucket/, mountId=2, creationTimeMs=1763838000007, \
             wPolicy=CACHE_THROUGH, rPolicy=CACHE_CONSISTENT, readOnly=false, shared=true, ttl=-1, ttlAction=FREE, \
             freshness=strict, properties={goosefs.underfs.s3.region=r, s3a.secretKey=******}}"
        );
    }
}
