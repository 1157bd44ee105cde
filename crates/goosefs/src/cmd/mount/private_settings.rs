//! The settings of a private cluster.
//!
//! The site file and the `GOOSEFS_*` variables describe another cluster, so they are ignored. `-D` and `-o` can tune
//! the servers, but cannot open them to other accounts or keep writes from the store.

use super::private_files::write_private;
use super::state::State;
use super::store::Store;
use crate::cmd::cert::directory::{Properties, site_text};
use crate::cmd::local;
use crate::settings::{Inputs, Settings, table};
use anyhow::{bail, ensure};
use std::net::SocketAddr;
use std::path::Path;

const COMMAND: &str = "goosefs mount";
const CACHE_PATH: &str = "goosefs.worker.tieredstore.level0.dirs.path";
const CACHE_QUOTA: &str = "goosefs.worker.tieredstore.level0.dirs.quota";
const MASTERS: &str = "goosefs.master.rpc.addresses";
const PORTS: [&str; 5] = ["master.rpc", "master.web", "master.internal.rpc", "worker.rpc", "worker.web"];
/// The prefixes of the settings that the user cannot change.
const FIXED: [&str; 13] = [
    "goosefs.fuse.web.",
    "goosefs.master.embedded.",
    "goosefs.master.journal.folder",
    "goosefs.master.metastore.dir",
    "goosefs.master.mount.",
    "goosefs.security.",
    "goosefs.user.file.writetype.",
    "goosefs.work.dir",
    "goosefs.logs.dir",
    "goosefs.worker.tieredstore.levels",
    "goosefs.zookeeper.",
    CACHE_PATH,
    MASTERS,
];
/// The servers have one client, and every thread keeps memory of its own.
const THREADS_MAX: usize = 8;

pub fn thread_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX)
}

/// Fails if a setting from the command line cannot apply to a private cluster.
pub fn check(flags: &Properties) -> anyhow::Result<()> {
    for (key, _) in flags {
        let key = table::find(key).filter(|row| !row.is_pattern()).map_or(key.as_str(), |row| row.key);
        if FIXED.iter().any(|prefix| key.starts_with(prefix)) {
            bail!(
                "the mount of a store chooses {key} itself; remove the setting, or run a cluster with `goosefs local`"
            );
        }
        ensure!(!table::is_secret(key), "every user could read {key} on the mount's command line; use --secret-file");
        let is_store_option = !key.starts_with("goosefs.") || key.starts_with("goosefs.underfs.");
        ensure!(!is_store_option, "{key} is not a setting of the mount; pass a property of the store with --attribute");
    }
    Ok(())
}

/// Fails if a directory cannot be the value of a setting, and names the flags that choose others.
pub fn check_directories(state_parent: &Path, cache_parent: &Path) -> anyhow::Result<()> {
    let mut first_error = None;
    let mut flags = Vec::new();
    for (flag, directory) in [("--state-dir", state_parent), ("--cache-dir", cache_parent)] {
        if let Err(error) = local::path_as_setting(directory) {
            first_error.get_or_insert(error);
            flags.push(flag);
        }
    }
    match first_error {
        Some(error) => bail!("{error}, using {}", flags.join(" and ")),
        None => Ok(()),
    }
}

/// Returns the settings of the master and the worker.
pub fn for_servers(
    flags: Properties,
    state: &State,
    cache: &Path,
    cache_bytes: Option<u64>,
) -> anyhow::Result<Settings> {
    let mut settings = Settings::load(&Inputs { flags, ..Inputs::default() })?;
    local::apply_local_settings(&state.directory, Some("none"), &mut settings)?;
    // As a flag, the path replaces that of `local` without a warning.
    settings = settings.with_flags([(CACHE_PATH.to_owned(), local::path_as_setting(cache)?.to_owned())])?;
    if let Some(bytes) = cache_bytes {
        settings.set_by_option(COMMAND, CACHE_QUOTA, bytes.to_string())?;
    }
    for port in PORTS {
        settings.set_default(&format!("goosefs.{port}.port"), "0")?;
    }
    for key in ["goosefs.master.rpc.executor.core.pool.size", "goosefs.worker.rpc.threads"] {
        settings.set_default(key, thread_count().to_string())?;
    }
    Ok(settings)
}

/// Writes the site file of the daemon, and returns its settings.
pub fn for_clients(
    flags: Properties,
    mut site: Properties,
    state: &State,
    store: &Store,
    master: SocketAddr,
) -> anyhow::Result<Settings> {
    // The name passes through the comma-separated options of the kernel.
    let name = store.uri.to_string().replace(|it: char| !it.is_alphanumeric() && !":/@._-".contains(it), "_");
    site.extend([
        (MASTERS.to_owned(), master.to_string()),
        ("goosefs.fuse.fs.name".to_owned(), name),
        ("goosefs.fuse.spool.dir".to_owned(), state.directory.join("spool").display().to_string()),
    ]);
    write_private(&state.site_file(), site_text(&site).as_bytes())?;
    Ok(Settings::load(&Inputs { flags, file: Some(state.site_file()), ..Inputs::default() })?)
}
