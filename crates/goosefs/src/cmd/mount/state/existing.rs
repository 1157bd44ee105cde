//! Finds the state directories that earlier mounts of a store have left.

use super::choice::Candidate;
use super::record::{self, Record};
use super::{ID_FILE, MOUNT_POINT_FILE, SHARED_FILE, SITE_FILE};
use crate::cmd::mount::identity::{Credentials, Identity};
use crate::cmd::mount::private_files::digest;
use crate::cmd::mount::store::Store;
use crate::cmd::place;
use crate::settings::{Inputs, Settings};
use anyhow::Context as _;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use types::HostMount;

/// File systems that only one host can mount.
const LOCAL_FILE_SYSTEMS: [&str; 12] = [
    "bcachefs",
    "btrfs",
    "ecryptfs",
    "ext2",
    "ext3",
    "ext4",
    "f2fs",
    "fuse.fuse-overlayfs",
    "overlay",
    "tmpfs",
    "xfs",
    "zfs",
];

pub struct Existing {
    /// Free of symbolic links.
    pub directory: PathBuf,
    /// If the directory has none, it is derived from the other files.
    pub record: Record,
    pub candidate: Candidate,
    /// The position of its endpoint in [`Store::addresses`].
    endpoint_rank: usize,
}

/// Returns the store's formatted directories in `parent`. The most recently mounted comes first, and otherwise the one
/// with the lowest number. The user may also have named a state directory itself.
pub fn list(parent: &Path, store: &Store) -> anyhow::Result<Vec<Existing>> {
    let mut paths = vec![parent.to_owned()];
    for entry in fs::read_dir(parent).with_context(|| format!("cannot list {}", parent.display()))? {
        paths.push(entry?.path());
    }
    let mut found: Vec<Existing> = paths.iter().filter_map(|path| describe(path, store)).collect();
    found.sort_by_key(|it| {
        let is_renamed = !it.candidate.has_original_name;
        (Reverse(it.record.mounted_at), it.endpoint_rank, number_of(&it.record.name), is_renamed)
    });
    // A link and its destination may both be in `parent`.
    let mut seen = HashSet::new();
    found.retain(|it| seen.insert(it.directory.clone()));
    Ok(found)
}

/// Returns the start of the names that directories get in `parent`, for one of [`Store::addresses`].
pub fn name_prefix(parent: &Path, store: &Store, address: &str) -> String {
    format!("{}-{}-", store.name, digest(&[&parent.to_string_lossy(), address]))
}

pub fn is_formatted(directory: &Path) -> bool {
    directory.join(ID_FILE).symlink_metadata().is_ok()
}

pub fn is_on_local_disk(directory: &Path) -> bool {
    let mounts = HostMount::parse_table(&fs::read(HostMount::TABLE).unwrap_or_default());
    HostMount::containing(&mounts, directory).is_some_and(|mount| LOCAL_FILE_SYSTEMS.contains(&mount.fs_type.as_str()))
}

/// Returns the settings of the clients of the mount that has used `directory` last.
pub fn client_settings(directory: &Path) -> anyhow::Result<Settings> {
    Ok(Settings::load(&Inputs { file: Some(directory.join(SITE_FILE)), ..Inputs::default() })?)
}

/// Returns `None` unless `path` leads to state of `store`.
fn describe(path: &Path, store: &Store) -> Option<Existing> {
    let directory = path.canonicalize().ok().filter(|directory| is_formatted(directory))?;
    let id = super::read_id(&directory).ok();
    let mut record = match Record::read(&directory) {
        Ok(Some(record)) => record,
        Ok(None) => derive_record(path, id, store)?,
        // The links and modes are intact, but nobody may have the cache.
        Err(_) => {
            let nobody = Identity { uid: None, credentials: Credentials::Profile(String::new()) };
            Record { identity: Some(nobody), ..derive_record(path, id, store)? }
        }
    };
    let endpoint_rank = store.addresses().iter().position(|address| digest(&[address]) == record.store)?;

    // An earlier release may have used the directory since the record was written.
    let last_use = fs::read_to_string(directory.join(MOUNT_POINT_FILE)).unwrap_or_default();
    let mut host = String::new();
    if let Some((last_host, mount_point)) = last_use.strip_suffix('\n').and_then(|line| line.split_once(':')) {
        last_host.clone_into(&mut host);
        record.add_mount_point(mount_point);
    }
    let candidate = Candidate {
        id,
        has_original_name: path.file_name().is_some_and(|name| *name == *record.name),
        host,
        is_shared: directory.join(SHARED_FILE).exists() || !is_on_local_disk(&directory),
        mount_points: record.mount_points.clone(),
        identity: record.identity.clone(),
        holder: None,
    };
    Some(Existing { directory, record, candidate, endpoint_rank })
}

/// Recognises state without a record by its name, which depends on the place where it was created.
fn derive_record(path: &Path, id: Option<u128>, store: &Store) -> Option<Record> {
    let in_default_place = std::env::home_dir().and_then(|home| {
        let home = place::resolve(&home).ok()?;
        Some(home.join(".goosefs/mounts").join(path.file_name()?))
    });
    let spool = client_settings(path).ok().map(|settings| settings.path("goosefs.fuse.spool.dir"));
    let last_used_at = spool.and_then(|spool| spool.parent().map(Path::to_owned));
    [Some(path.to_owned()), last_used_at, in_default_place].into_iter().flatten().find_map(|origin| {
        let parent = origin.parent()?;
        let name = origin.file_name()?.to_str().filter(|name| number_of(name).is_some())?;
        let address = store.addresses().into_iter().find(|it| name.starts_with(&name_prefix(parent, store, it)))?;
        Some(Record {
            name: name.to_owned(),
            store: digest(&[&address]),
            cache_tag: record::first_cache_tag(id.unwrap_or_default()),
            ..Record::default()
        })
    })
}

fn number_of(name: &str) -> Option<usize> {
    name.rsplit('-').next()?.parse().ok()
}
