//! Operands that name data in the user's own terms: a GooseFS path, a local path on a mount, or a store's URI.
//!
//! A path that exists in the configured cluster always means that cluster. Commands that change files translate only an
//! explicit `file:///PATH`, so that no script begins to delete from a mount.

mod mounts;
mod stores;

pub use mounts::{describe_cluster, mount_at, on_mount, resolve};
pub use stores::find_store;

use super::fs::wildcard;
use super::{Context, PathArg};
use crate::settings::{Settings, Source, network, zookeeper};
use ::fuse::Mounted;
use anyhow::{Context as _, ensure};
use client::FileSystem;
use rustix::fs::{StatVfsMountFlags, statvfs};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::TcpStream;
use types::GfsPath;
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
    /// A local path that is to be changed. Its directories are resolved, but its last name may be a symbolic link.
    Entry(PathBuf),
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

/// Parses the operand of a command that changes no file. The command must call [`translate`].
pub fn any(text: &str) -> Result<PathArg, String> {
    Ok(match text.parse()? {
        Place::Cluster(path) => path,
        place => untranslated(place, text),
    })
}

/// Like [`any`], for a command whose answer decides whether a script changes a path. An absolute path then has the
/// same meaning in both commands.
pub fn any_but_absolute(text: &str) -> Result<PathArg, String> {
    if text.starts_with('/') { text.parse() } else { any(text) }
}

/// Parses the operand of a command that changes files. The command must call [`translate`].
pub fn explicit(text: &str) -> Result<PathArg, String> {
    if !text.starts_with("file://") {
        return text.parse();
    }
    let local = PathBuf::from(StoreUri::parse(text).map_err(|error| error.to_string())?.base);
    let directory = resolve(local.parent().unwrap_or(&local)).map_err(|error| error.to_string())?;
    let entry = directory.join(local.file_name().unwrap_or_default());
    let mounted = Mounted::containing(&entry).ok_or("it is not on a GooseFS mount; `goosefs fuse stat` lists them")?;
    // The command bypasses the kernel, which would refuse the change.
    let usage = statvfs(&mounted.mount_point).map_err(|error| format!("its mount does not respond: {error}"))?;
    if usage.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Err("it is on a read-only mount".to_owned());
    }
    Ok(untranslated(Place::Entry(entry), text))
}

fn untranslated(place: Place, text: &str) -> PathArg {
    PathArg { place: Some(Box::new(place)), trailing_slash: text.ends_with('/'), ..GfsPath::root().into() }
}

/// Replaces each operand by its GooseFS path, and returns the context that reaches their one cluster.
pub async fn translate(operands: Vec<&mut PathArg>, context: &Context) -> anyhow::Result<Context> {
    let mut chosen: Option<Context> = None;
    for operand in operands {
        let mut own = context.clone();
        if let Some(place) = operand.place.take() {
            let located = Box::pin(place.locate(context)).await?;
            *operand = PathArg { trailing_slash: operand.trailing_slash, ..located.path };
            own = located.context;
        }
        let first = chosen.get_or_insert_with(|| own.clone());
        ensure!(
            first.settings.flags() == own.settings.flags(),
            "{} is not in the same cluster as the first path; on a mount, write each path as file:///PATH",
            operand.path
        );
    }
    Ok(chosen.unwrap_or_else(|| context.clone()))
}

impl Place {
    /// Finds the cluster and the path. It leaves `context` unconnected.
    pub async fn locate(&self, context: &Context) -> anyhow::Result<Located> {
        let settings = &context.settings;
        match self {
            Place::Cluster(path) => Ok(Located { context: context.clone(), path: path.clone(), mount_point: None }),
            Place::Mount(local) => through_mount(local, &resolve(local)?, settings),
            Place::Entry(local) => through_mount(local, local, settings),
            Place::ClusterOrMount(path) => {
                let local = path.path.as_str();
                let remedy = || format!("cannot look for {local} in the cluster (for the mount, write file://{local})");
                if Box::pin(exists_in_cluster(path, settings)).await.with_context(remedy)? {
                    return Ok(Located { context: context.clone(), path: path.clone(), mount_point: None });
                }
                let mut located = through_mount(local.as_ref(), &resolve(local.as_ref())?, settings)?;
                located.path.trailing_slash = path.trailing_slash;
                Ok(located)
            }
            Place::Store(uri) => {
                let found = Box::pin(find_store(uri, context)).await?;
                found.with_context(|| {
                    format!("{uri} is not mounted; see `goosefs ns ls`, or mount it with `goosefs mount`")
                })
            }
        }
    }
}

/// An existing path, or a pattern without matches, and a connection to its cluster.
pub struct Match {
    pub fs: FileSystem,
    pub path: GfsPath,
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

fn through_mount(local: &Path, resolved: &Path, settings: &Settings) -> anyhow::Result<Located> {
    let mount = on_mount(resolved, settings)?.with_context(|| format!("{} leads out of its mount", local.display()))?;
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
    let is_default = keys.iter().all(|key| settings.source(key) == Source::Default);
    if is_default && !are_listening(&network::masters(settings, "goosefs.master.rpc.port")).await {
        return Ok(None);
    }
    Ok(Some(Context::new(settings.clone()).connect().await?))
}

/// Returns whether every master accepts a connection. A client would wait for one to start.
async fn are_listening(masters: &[(String, u16)]) -> bool {
    for (host, port) in masters {
        if TcpStream::connect((host.as_str(), *port)).await.is_err() {
            return false;
        }
    }
    true
}
