//! Finds where a store's URI is mounted: in the configured cluster, or by the user's own `goosefs mount`.

use super::{Located, are_listening, configured_cluster, on_mount};
use crate::cmd::{Context, mount};
use anyhow::ensure;
use client::{FileSystem, Namespace};
use std::path::Path;
use types::GfsPath;
use ufs::StoreUri;

/// Fails if several namespaces contain `uri`. A URI has no endpoint, so it cannot choose among them.
pub async fn find_store(uri: &StoreUri, context: &Context) -> anyhow::Result<Option<Located>> {
    let mut found = Vec::new();
    let mut names = Vec::new();
    if let Some(fs) = configured_cluster(&context.settings).await? {
        for path in paths_of(uri, &fs).await? {
            names.push(path.to_string());
            found.push(Located { context: context.clone(), path: path.into() });
        }
    }
    // A bind mount repeats a cluster, and so do settings that point at a private one.
    let mut visited = vec![context.settings.addresses(super::mounts::MASTERS)];
    for mounted in ::fuse::mounts()?.into_iter().filter(::fuse::Mounted::is_own) {
        // A mount that does not respond serves no store.
        let Ok(Some(mount)) = on_mount(&mounted.mount_point, &context.settings) else { continue };
        let masters = mount.settings.addresses(super::mounts::MASTERS);
        let is_of_bucket = mount.path.names().next() == Some(&mount::namespace_name(uri));
        if !mount::is_private(&mount.settings) || !is_of_bucket || visited.contains(&masters) {
            continue;
        }
        // The mount may be ending, or its servers may be in another network namespace.
        if !are_listening(&masters).await {
            continue;
        }
        visited.push(masters);
        let context = context.through(&mount);
        for path in paths_of(uri, &context.connect().await?).await? {
            names.push(mount.mount_point.join(path.below(&mount.path).unwrap_or_default()).display().to_string());
            found.push(Located { context: context.clone(), path: path.into() });
        }
    }
    ensure!(found.len() <= 1, "{uri} is mounted more than once; name one of these paths: {}", names.join(", "));
    Ok(found.pop())
}

async fn paths_of(uri: &StoreUri, fs: &FileSystem) -> client::Result<Vec<GfsPath>> {
    Ok(fs.namespaces().await?.iter().filter_map(|namespace| path_in(namespace, uri)).collect())
}

fn path_in(namespace: &Namespace, uri: &StoreUri) -> Option<GfsPath> {
    let store =
        StoreUri::parse(&namespace.ufs_uri).ok().filter(|it| it.scheme == uri.scheme && it.bucket == uri.bucket)?;
    let rest = Path::new(&uri.base).strip_prefix(&store.base).ok()?;
    GfsPath::parse(&format!("{}/{}", namespace.path, rest.display())).ok()
}
