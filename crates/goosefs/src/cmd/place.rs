//! Operands that name data in the user's own terms: a GooseFS path, a local path on a mount, or a store's URI.
//!
//! A path that exists in the configured cluster always means that cluster. Only commands that manage or examine the
//! cache take a [`Place`]. Those that change files take a [`PathArg`], which is never translated.

mod mounts;
mod stores;

pub use mounts::{describe_cluster, on_mount, resolve};

use super::fs::wildcard;
use super::{Context, PathArg};
use crate::settings::{Settings, Source, network, zookeeper};
use anyhow::Context as _;
use client::FileSystem;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::TcpStream;
use ufs::{Scheme, StoreUri};

pub const HELP: &str = "A GooseFS path, a local path on a mount, or the URI of a mounted store";

#[derive(Clone, Debug)]
pub enum Place {
    Cluster(PathArg),
    /// A local path that cannot be a GooseFS path, because it is relative or begins with `file://`.
    Mount(PathBuf),
    /// An absolute path that is also on a mount.
    ClusterOrMount(PathArg),
    Store(StoreUri),
}

/// A GooseFS path, and the context that reaches its cluster.
pub struct Located {
    pub context: Context,
    pub path: PathArg,
    /// The mount through which the path was found.
    pub mount_point: Option<PathBuf>,
}

pub fn is_cluster_uri(text: &str) -> bool {
    text.starts_with("gfs://") || text.starts_with("goosefs://")
}

impl std::str::FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Place, String> {
        if is_cluster_uri(text) {
            return text.parse().map(Place::Cluster);
        }
        if text.contains("://") && !text.starts_with('/') {
            let uri = StoreUri::parse(text).map_err(|error| error.to_string())?;
            let is_on_mount = uri.scheme == Scheme::Local && mounts::contain(uri.base.as_ref());
            return Ok(if is_on_mount { Place::Mount(uri.base.into()) } else { Place::Store(uri) });
        }
        if !mounts::contain(text.as_ref()) {
            return text.parse().map(Place::Cluster);
        }
        Ok(text.parse().map_or_else(|_| Place::Mount(text.into()), Place::ClusterOrMount))
    }
}

impl Place {
    /// Finds the cluster and the path. It leaves `context` unconnected.
    pub async fn locate(&self, context: &Context) -> anyhow::Result<Located> {
        let settings = &context.settings;
        match self {
            Place::Cluster(path) => Ok(Located { context: context.clone(), path: path.clone(), mount_point: None }),
            Place::Mount(local) => translate(local, settings),
            Place::ClusterOrMount(path) => {
                let local = path.path.as_str();
                let remedy = || format!("cannot look for {local} in the cluster (for the mount, write file://{local})");
                if Box::pin(exists_in_cluster(path, settings)).await.with_context(remedy)? {
                    return Ok(Located { context: context.clone(), path: path.clone(), mount_point: None });
                }
                let mut located = translate(local.as_ref(), settings)?;
                located.path.trailing_slash = path.trailing_slash;
                Ok(located)
            }
            Place::Store(uri) => Box::pin(stores::locate(uri, context)).await,
        }
    }
}

/// An existing path, or a pattern without matches, and a connection to its cluster.
pub struct Match {
    pub fs: FileSystem,
    pub path: types::GfsPath,
}

/// Locates all places, and expands their wildcards.
pub async fn expand(places: &[Place], context: &Context) -> anyhow::Result<Vec<Match>> {
    let mut located: Vec<Located> = Vec::new();
    for place in places {
        let mut next = place.locate(context).await?;
        // A shell's wildcard yields many paths on one mount, which share a connection.
        if let Some(last) = located.last().filter(|last| last.context.settings.flags() == next.context.settings.flags())
        {
            next.context = last.context.clone();
        }
        located.push(next);
    }
    // The GooseFS paths choose their cluster together, as in every other command.
    let untranslated = located.iter().filter(|it| Arc::ptr_eq(&it.context.connection, &context.connection));
    let paths: Vec<&PathArg> = untranslated.map(|it| &it.path).collect();
    if !paths.is_empty() {
        context.connect_at(&paths).await?;
    }
    let mut matches = Vec::new();
    for Located { context, path, .. } in &located {
        let fs = context.connect().await?;
        matches.extend(wildcard::existing(&fs, path).await?.into_iter().map(|path| Match { fs: fs.clone(), path }));
    }
    Ok(matches)
}

fn translate(local: &Path, settings: &Settings) -> anyhow::Result<Located> {
    let mount = on_mount(local, settings)?.with_context(|| format!("{} leads out of its mount", local.display()))?;
    let trailing_slash = local.as_os_str().as_encoded_bytes().ends_with(b"/");
    let path = PathArg { trailing_slash, ..mount.path.into() };
    Ok(Located { context: Context::new(mount.settings), path, mount_point: Some(mount.mount_point) })
}

async fn exists_in_cluster(path: &PathArg, settings: &Settings) -> anyhow::Result<bool> {
    let Some(fs) = configured_cluster(settings).await? else { return Ok(false) };
    let matches = wildcard::existing(&fs, path).await?;
    Ok(fs.find(&matches[0]).await?.is_some())
}

/// Connects to the cluster of the settings. Returns `None` if they name none and the default address has none either.
async fn configured_cluster(settings: &Settings) -> anyhow::Result<Option<FileSystem>> {
    let keys =
        [mounts::MASTERS, "goosefs.master.hostname", "goosefs.master.rpc.port", network::GROUP, zookeeper::ENABLED];
    if keys.iter().all(|key| settings.source(key) == Source::Default) {
        // A client would wait for a master to start there.
        for address in network::masters(settings, "goosefs.master.rpc.port") {
            if TcpStream::connect(address).await.is_err() {
                return Ok(None);
            }
        }
    }
    Ok(Some(Context::new(settings.clone()).connect().await?))
}
