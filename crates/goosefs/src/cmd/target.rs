//! Selects the cluster that a command's paths name.
//!
//! An address in a path is never ignored: the command uses that cluster, or fails before it changes anything.

use super::{PathArg, mount};
use crate::settings::{Settings, Source, network};
use anyhow::ensure;
use client::{ClientOptions, FileSystem};
use rpc::security::Security;
use types::WriteType;

type Address = (String, u16);

/// Connects to the one cluster that all `paths` belong to.
pub async fn connect(settings: &Settings, security: &Security, paths: &[&PathArg]) -> anyhow::Result<FileSystem> {
    let mut options = crate::settings::client::options(settings)?;
    if mount::is_private(settings) {
        // Nothing would upload a file that stays in the cache of a store's mount.
        let through = options.client.write_type.filter(|write_type| write_type.is_through());
        options.client.write_type = through.or(Some(WriteType::CacheThrough));
    }
    if let Some(named) = paths.iter().find(|path| !path.masters.is_empty()) {
        let configured = match options.zookeeper {
            // The address in the path needs no ZooKeeper, so an outage of it is no reason to fail.
            Some(_) => options.clone().lazy(security).masters().await.unwrap_or_default(),
            None => options.client.masters.clone(),
        };
        if !is_among(&named.masters, &configured) {
            let plain = paths.iter().find(|path| path.masters.is_empty());
            if let Some(plain) = plain.filter(|_| has_cluster(settings, &options)) {
                anyhow::bail!(
                    "{} is on the configured cluster, but {} names another; a command works on one cluster, so give \
                     every path the same address",
                    plain.path,
                    uri(named)
                );
            }
            use_masters(&mut options, &named.masters);
        }
    }
    Ok(Box::pin(options.connect(security)).await?)
}

/// Points `options` at the masters that a path names. A configured master stands for all configured masters.
pub fn use_masters(options: &mut ClientOptions, named: &[Address]) {
    if named.is_empty() {
        return;
    }
    options.zookeeper = None;
    if !is_among(named, &options.client.masters) {
        options.client.masters = named.to_vec();
    }
}

/// Fails if a path names a master outside the cluster of `fs`.
pub async fn check(fs: &FileSystem, paths: &[&PathArg]) -> anyhow::Result<()> {
    if paths.iter().all(|path| path.masters.is_empty()) {
        return Ok(());
    }
    let masters = fs.masters().await?;
    for path in paths {
        ensure!(
            is_among(&path.masters, &masters),
            "{} names another cluster than {}; a command works on one cluster, so give every path the same address",
            uri(path),
            authority(&masters)
        );
    }
    Ok(())
}

/// Returns whether the settings name a cluster. If they do not, a path without an address follows the other paths.
fn has_cluster(settings: &Settings, options: &ClientOptions) -> bool {
    let keys = ["goosefs.master.rpc.addresses", "goosefs.master.hostname", network::GROUP];
    options.zookeeper.is_some() || keys.iter().any(|key| settings.source(key) != Source::Default)
}

fn is_among(named: &[Address], masters: &[Address]) -> bool {
    named.iter().all(|(host, port)| {
        masters.iter().any(|(known_host, known_port)| known_host.eq_ignore_ascii_case(host) && known_port == port)
    })
}

fn uri(path: &PathArg) -> String {
    format!("gfs://{}{}", authority(&path.masters), path.path)
}

fn authority(masters: &[Address]) -> String {
    masters.iter().map(|(host, port)| network::join(host, *port)).collect::<Vec<_>>().join(",")
}
