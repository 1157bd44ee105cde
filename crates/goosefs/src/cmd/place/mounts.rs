//! Maps a local path on a mount to its cluster and its path there. The mount's daemon supplies both.

use crate::cmd::mount;
use crate::settings::client::ZONE;
use crate::settings::{Settings, network, tls, zookeeper};
use ::fuse::Mounted;
use anyhow::{Context as _, anyhow, ensure};
use client::ClientOptions;
use rpc::security::Role;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use types::GfsPath;

pub(super) const MASTERS: &str = "goosefs.master.rpc.addresses";
/// The settings that say where a cluster is, and where the mount is in it.
const ADDRESS_KEYS: [&str; 5] =
    [MASTERS, ZONE, zookeeper::ENABLED, zookeeper::ADDRESS, "goosefs.zookeeper.election.path"];
/// The settings that say how to log in, apart from the names of files.
const LOGIN_KEYS: [&str; 5] = [
    tls::MODE,
    tls::CLUSTER_NAME,
    "goosefs.network.tls.enabled",
    "goosefs.security.authentication.type",
    "goosefs.security.login.username",
];

/// A path in the cluster of a mount.
pub struct OnMount {
    /// The caller's settings with the mount's masters, and with its credentials if the caller has mounted it.
    pub settings: Settings,
    pub path: GfsPath,
    pub mount_point: PathBuf,
}

/// Returns the settings with which commands can reach the cluster of a mount. They include no secret.
pub fn describe_cluster(settings: &Settings, cluster: &ClientOptions) -> BTreeMap<String, String> {
    let keys = ADDRESS_KEYS.into_iter().chain(LOGIN_KEYS);
    let mut described: BTreeMap<_, _> = keys.map(|key| (key.to_owned(), settings.shown_text(key))).collect();
    let masters: Vec<_> = cluster.client.masters.iter().map(|(host, port)| network::join(host, *port)).collect();
    described.insert(MASTERS.to_owned(), masters.join(","));
    described.insert(zookeeper::ENABLED.to_owned(), cluster.zookeeper.is_some().to_string());
    for key in [tls::CA_FILE, tls::TOKEN_FILE, &tls::certificate_key(Role::User), &tls::private_key_key(Role::User)] {
        described.insert(key.to_owned(), settings.absolute_path_if_set(key).unwrap_or_default().display().to_string());
    }
    if settings.word_if_set(tls::TOKEN).is_none() {
        // The caller's token would take precedence over the files, and may be for another cluster.
        described.insert(tls::TOKEN.to_owned(), String::new());
    }
    described
}

/// Returns `None` if the absolute path `local` is on no GooseFS mount. It need not exist, and no link is followed.
pub fn on_mount(local: &Path, settings: &Settings) -> anyhow::Result<Option<OnMount>> {
    let Some(mounted) = Mounted::containing(local) else { return Ok(None) };
    let not_own = || format!("only the account that mounted {} can run commands here", mounted.mount_point.display());
    let origin = mounted.origin().map_err(|error| match &error {
        ::fuse::Error::System { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => anyhow!(not_own()),
        _ => error.into(),
    })?;
    // The servers of a store's mount accept only its own certificate. Root may have put that into its settings.
    if !mounted.is_own() && !mount::is_private(settings) {
        let cluster_name = origin.settings.get_key_value(tls::CLUSTER_NAME);
        let described = settings.with_flags(cluster_name.map(|(key, name)| (key.clone(), name.clone())))?;
        ensure!(!mount::is_private(&described), not_own());
    }
    let rest = local.strip_prefix(&mounted.mount_point)?;
    let rest = rest.to_str().with_context(|| format!("cannot use {}: the name is not UTF-8", local.display()))?;
    // Another account must not choose the CA that the caller trusts, or the files that the caller sends.
    let is_trusted = |key: &str| mounted.is_own() || ADDRESS_KEYS.contains(&key);
    Ok(Some(OnMount {
        settings: settings.with_flags(origin.settings.into_iter().filter(|(key, _)| is_trusted(key)))?,
        path: GfsPath::parse(&format!("{}/{rest}", origin.path))?,
        mount_point: mounted.mount_point,
    }))
}

/// Like [`on_mount`], for any path that leads to a mount.
pub fn mount_at(local: &Path, settings: &Settings) -> anyhow::Result<OnMount> {
    let mount = on_mount(&resolve(local)?, settings)?;
    mount.with_context(|| format!("{local:?} is not on a GooseFS mount; `goosefs fuse stat` lists them"))
}

/// Returns whether a path is on a mount. If it is spelled with the mount point, a hung mount does not block this.
pub(super) fn contain(path: &Path) -> bool {
    ::fuse::mounts().is_ok_and(|mounts| !mounts.is_empty())
        && (Mounted::containing(path).is_some() || resolve(path).is_ok_and(|path| Mounted::containing(&path).is_some()))
}

/// Makes a path absolute, and resolves the symbolic links in the part of it that exists.
pub fn resolve(path: &Path) -> anyhow::Result<PathBuf> {
    let path = std::path::absolute(path).with_context(|| format!("cannot use {path:?}"))?;
    let through = |ancestor: &Path| Some(ancestor.canonicalize().ok()?.join(path.strip_prefix(ancestor).ok()?));
    Ok(path.ancestors().find_map(through).as_ref().unwrap_or(&path).components().collect())
}
