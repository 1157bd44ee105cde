//! Operands that name data in the user's own terms: a GooseFS path, a local path on a mount, or a store's URI.
//!
//! Every operand is parsed as a [`Place`], and [`Place::locate`] finds its cluster and its GooseFS path.
//!
//! A path that exists in the configured cluster always means that cluster. Commands that change files take a mount's
//! path only as an explicit `file:///PATH`, so that no script begins to delete from a mount.

mod changes;
mod mounts;
mod stores;

pub use changes::{Changes, check_write_type, prepare_change};
pub use mounts::{OnMount, describe_cluster, mount_at, on_mount, resolve};
pub use stores::find_store;

use super::fs::wildcard;
use super::{Context, PathArg};
use crate::settings::{Settings, Source, network, zookeeper};
use ::fuse::Mounted;
use anyhow::{Context as _, ensure};
use client::FileSystem;
use rustix::fs::{StatVfsMountFlags, statvfs};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tokio::net::TcpStream;
use types::GfsPath;
use ufs::{Scheme, StoreUri};

pub const HELP: &str = "A GooseFS path, a local path on a mount, or the URI of a mounted store";

/// The mount through which this command has reached its cluster.
static MOUNT_POINT: OnceLock<PathBuf> = OnceLock::new();

/// An operand as the user has typed it. Commands that change no file parse it with `FromStr`.
#[derive(Clone, Debug)]
pub struct Place {
    kind: Kind,
    trailing_slash: bool,
    /// Whether the command may change the files there.
    is_changed: bool,
}

#[derive(Clone, Debug)]
enum Kind {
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
}

/// A located operand, and the connection to its cluster.
pub struct Operand {
    pub fs: FileSystem,
    pub path: PathArg,
}

/// The located operands of a command that works on one cluster.
pub struct Operands {
    pub context: Context,
    pub fs: FileSystem,
    pub paths: Vec<PathArg>,
}

pub fn is_cluster_uri(text: &str) -> bool {
    text.starts_with("gfs://") || text.starts_with("goosefs://")
}

/// Makes [`program`] name a mount. Only the first call counts.
pub fn advise_through(mount_point: &Path) {
    MOUNT_POINT.get_or_init(|| mount_point.to_owned());
}

/// Returns the beginning of an advised command, so that it reaches the same cluster as this one.
pub fn program() -> String {
    match MOUNT_POINT.get() {
        Some(mount_point) => format!("goosefs --mount {}", types::shell_word(mount_point)),
        None => "goosefs".to_owned(),
    }
}

impl std::str::FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Place, String> {
        let kind = if is_cluster_uri(text) {
            Kind::Cluster(text.parse()?)
        } else if text.contains("://") && !text.starts_with('/') {
            let uri = StoreUri::parse(text).map_err(|error| error.to_string())?;
            let is_on_mount = uri.scheme == Scheme::Local && mounts::contain(uri.base.as_ref());
            if is_on_mount { Kind::Mount(uri.base.into()) } else { Kind::Store(uri) }
        } else if mounts::contain(text.as_ref()) {
            text.parse().map_or_else(|_| Kind::Mount(text.into()), Kind::ClusterOrMount)
        } else {
            Kind::Cluster(text.parse()?)
        };
        Ok(Place::new(kind, text))
    }
}

/// Parses the operand of a command whose answer decides whether a script changes a path. An absolute path then has the
/// same meaning in both commands.
pub fn any_but_absolute(text: &str) -> Result<Place, String> {
    if text.starts_with('/') { Ok(Place::new(Kind::Cluster(text.parse()?), text)) } else { text.parse() }
}

/// Parses the operand of a command that changes files.
pub fn explicit(text: &str) -> Result<Place, String> {
    let kind =
        if text.starts_with("file://") { Kind::Entry(writable_entry(text)?) } else { Kind::Cluster(text.parse()?) };
    Ok(Place { is_changed: true, ..Place::new(kind, text) })
}

fn writable_entry(uri: &str) -> Result<PathBuf, String> {
    let local = PathBuf::from(StoreUri::parse(uri).map_err(|error| error.to_string())?.base);
    let directory = resolve(local.parent().unwrap_or(&local)).map_err(|error| error.to_string())?;
    let entry = directory.join(local.file_name().unwrap_or_default());
    let mounted = Mounted::containing(&entry).ok_or("it is not on a GooseFS mount; `goosefs fuse stat` lists them")?;
    // The command bypasses the kernel, which would refuse the change.
    let usage = statvfs(&mounted.mount_point).map_err(|error| format!("its mount does not respond: {error}"))?;
    if usage.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Err("it is on a read-only mount".to_owned());
    }
    Ok(entry)
}

impl Place {
    fn new(kind: Kind, text: &str) -> Place {
        Place { kind, trailing_slash: text.ends_with('/'), is_changed: false }
    }

    /// Returns the URI if the user has named a store.
    pub fn store_uri(&self) -> Option<&StoreUri> {
        let Kind::Store(uri) = &self.kind else { return None };
        Some(uri)
    }

    /// Finds the cluster and the path. It leaves `context` unconnected.
    pub async fn locate(&self, context: &Context) -> anyhow::Result<Located> {
        let mut located = Box::pin(self.kind.locate(context)).await?;
        located.path.trailing_slash = self.trailing_slash;
        if let Some(mount_point) = &located.context.mount_point {
            advise_through(mount_point);
        }
        if self.is_changed {
            prepare_change(&located.path.path, &located.context)?;
        }
        Ok(located)
    }

    /// Locates the only operand of a command, and connects to its cluster.
    pub async fn connect(&self, context: &Context) -> anyhow::Result<Operand> {
        let Located { context, path } = self.locate(context).await?;
        let fs = context.connect_at(&[&path]).await?;
        Ok(Operand { fs, path })
    }
}

impl Kind {
    async fn locate(&self, context: &Context) -> anyhow::Result<Located> {
        match self {
            Kind::Cluster(path) => Ok(Located { context: context.clone(), path: path.clone() }),
            Kind::Mount(local) => through_mount(local, &resolve(local)?, context),
            Kind::Entry(local) => through_mount(local, local, context),
            Kind::ClusterOrMount(path) => {
                let local = path.path.as_str();
                let remedy = || format!("cannot look for {local} in the cluster (for the mount, write file://{local})");
                if Box::pin(exists_in_cluster(path, &context.settings)).await.with_context(remedy)? {
                    return Ok(Located { context: context.clone(), path: path.clone() });
                }
                through_mount(local.as_ref(), &resolve(local.as_ref())?, context)
            }
            Kind::Store(uri) => {
                let found = Box::pin(find_store(uri, context)).await?;
                found.with_context(|| {
                    format!("{uri} is not mounted; see `goosefs ns ls`, or mount it with `goosefs mount`")
                })
            }
        }
    }
}

/// Locates all places, and connects to their cluster. Errors: they are in different clusters.
pub async fn connect(places: &[Place], context: &Context) -> anyhow::Result<Operands> {
    let located = locate_all(places, context).await?;
    let context = located.first().map_or(context, |first| &first.context).clone();
    let mut paths = Vec::new();
    for next in located {
        ensure!(
            shares_connection(&next.context, &context),
            "{} is not in the same cluster as the first path; on a mount, write each path as file:///PATH",
            next.path.path
        );
        paths.push(next.path);
    }
    let fs = context.connect_at(&paths.iter().collect::<Vec<_>>()).await?;
    Ok(Operands { context, fs, paths })
}

/// An existing path, or a pattern without matches, and a connection to its cluster.
pub struct Match {
    pub fs: FileSystem,
    pub path: GfsPath,
}

/// Locates all places, which may be on several mounts, and expands their wildcards.
pub async fn expand(places: &[Place], context: &Context) -> anyhow::Result<Vec<Match>> {
    let located = locate_all(places, context).await?;
    // The GooseFS paths choose their cluster together, as in every other command.
    let in_cluster = located.iter().filter(|it| shares_connection(&it.context, context));
    let paths: Vec<&PathArg> = in_cluster.map(|it| &it.path).collect();
    if !paths.is_empty() {
        context.connect_at(&paths).await?;
    }
    let mut matches = Vec::new();
    for Located { context, path } in &located {
        let fs = context.connect().await?;
        matches.extend(wildcard::existing(&fs, path).await?.into_iter().map(|path| Match { fs: fs.clone(), path }));
    }
    Ok(matches)
}

async fn locate_all(places: &[Place], context: &Context) -> anyhow::Result<Vec<Located>> {
    let mut located: Vec<Located> = Vec::new();
    for place in places {
        let mut next = place.locate(context).await?;
        // A shell's wildcard yields many paths on one mount, which share a connection.
        if let Some(last) = located.last().filter(|last| last.context.settings.flags() == next.context.settings.flags())
        {
            next.context.connection = last.context.connection.clone();
        }
        located.push(next);
    }
    Ok(located)
}

fn shares_connection(first: &Context, second: &Context) -> bool {
    Arc::ptr_eq(&first.connection, &second.connection)
}

fn through_mount(local: &Path, resolved: &Path, context: &Context) -> anyhow::Result<Located> {
    let mount = on_mount(resolved, &context.settings)?;
    let mount = mount.with_context(|| format!("{} leads out of its mount", local.display()))?;
    Ok(Located { context: context.through(&mount), path: mount.path.into() })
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
