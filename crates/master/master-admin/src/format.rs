//! Formats a master's directories, for a new cluster or to join a group.

use journal::disk::RealDisk;
use journal::{SegmentLog, SegmentOptions};
use master_ha::install;
use master_ha::peers::{Founders, Group};
use master_shared::config::MasterConfig;
use master_shared::error::Error;
use master_shared::storage::{create_dir, format_state, make_directories_private};
use rpc::ClusterKey;
use std::path::Path;
use types::{ClusterId, Entropy};

/// Writes an empty log, an empty metastore and, if there is none, the cluster key. Returns the id that the log is bound
/// to: the new cluster's id, or the id that all masters of a group derive from their key. The namespace itself is
/// created at the first start.
///
/// Fails with a one-sentence error if a directory is not writable, is on a full disk, or is not empty. With `force`, an
/// existing log and metastore are removed instead.
pub fn format(config: &MasterConfig, entropy: &dyn Entropy, force: bool) -> Result<ClusterId, Error> {
    format_directories(config, entropy, force, false)
}

/// Like [`format()`], but for a master that will join an existing group. The group's leader assigns its member id
/// later.
///
/// Also fails if `goosefs.master.embedded.journal.addresses` is not set or the group's key file is missing.
pub fn format_to_join(config: &MasterConfig, entropy: &dyn Entropy, force: bool) -> Result<ClusterId, Error> {
    if config.group.is_none() {
        return Err(Error::Start(
            "goosefs.master.embedded.journal.addresses lists no group to join; set it to the existing masters and this one"
                .to_owned(),
        ));
    }
    if !config.key_file.exists() {
        return Err(Error::Start(format!(
            "{} is missing; copy goosefs.security.secret.key.file from a master of the group to be joined",
            config.key_file.display()
        )));
    }
    format_directories(config, entropy, force, true)
}

/// Removes the contents of a directory. The directory and its `lost+found` are kept, because it may be a mount point.
fn clear_dir(dir: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name() == store::LOST_FOUND {
            continue;
        }
        match entry.file_type()?.is_dir() {
            true => std::fs::remove_dir_all(entry.path())?,
            false => std::fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}

fn format_directories(
    config: &MasterConfig,
    entropy: &dyn Entropy,
    force: bool,
    join: bool,
) -> Result<ClusterId, Error> {
    let key_error = |err| start_error("create the cluster key", &err);
    let key = match config.key_file.exists() {
        // The key is loaded below only for a group, whose id derives from it. A single master need not be able to read
        // it yet.
        true => None,
        false => {
            config.key_file.parent().map_or(Ok(()), create_dir)?;
            Some(ClusterKey::create(&config.key_file).map_err(key_error)?)
        }
    };
    let group = match &config.group {
        None => None,
        Some(group) => {
            let members = Founders::new(&group.members).map_err(Error::Start)?;
            let own_id =
                members.id(&group.own).ok_or_else(|| Error::Start(format!("{} is not in its own group", group.own)))?;
            let key = key
                .map_or_else(|| ClusterKey::load(&config.key_file), Ok)
                .map_err(|err| start_error("read the cluster key", &err))?;
            Some((own_id, members, key.group_id()))
        }
    };
    let cluster = group.as_ref().map_or_else(|| ClusterId(entropy.next_u128()), |(_, _, id)| *id);
    format_log(config, cluster, force)?;
    format_state(config, &config.metastore_dir, cluster)?;
    // The group file is written last. A journal without it belongs to a single master, and a group refuses to start on
    // it.
    if let Some((own_id, members, _)) = group {
        let disk = entropy.next_u128();
        let written = match join {
            true => Group::create_waiting(&config.journal_dir, disk),
            false => Group::create(&config.journal_dir, own_id, members, disk),
        };
        written.map_err(|err| start_error("format the journal", &err))?;
    }
    make_work_dir(config)?;
    Ok(cluster)
}

fn start_error(action: &str, err: &dyn std::error::Error) -> Error {
    Error::Start(format!("{action}: {}", types::sentence(err)))
}

/// Creates an empty log. With `force`, first removes any existing log, group file and metastore.
pub fn format_log(config: &MasterConfig, cluster: ClusterId, force: bool) -> Result<(), Error> {
    if force {
        Group::remove(&config.journal_dir).map_err(|err| start_error("format the journal", &err))?;
        install::remove_record(&config.journal_dir).map_err(|err| start_error("format the journal", &err))?;
    }
    if force && config.metastore_dir.exists() {
        clear_dir(&config.metastore_dir)
            .map_err(|err| start_error(&format!("empty {}", config.metastore_dir.display()), &err))?;
    }
    let options = SegmentOptions { segment_bytes: config.segment_bytes };
    SegmentLog::format(&RealDisk, &config.journal_dir, cluster, options, force)
        .map_err(|err| start_error("format the journal", &err))
}

pub fn make_work_dir(config: &MasterConfig) -> Result<(), Error> {
    create_dir(&config.work_dir)?;
    make_directories_private(config);
    Ok(())
}
