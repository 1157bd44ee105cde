//! Makes a command that changes files on a mount act as a call on that mount would.
//!
//! The command talks to the master, so neither the mount's settings nor its kernel take part.

use crate::cmd::fs::wildcard;
use crate::cmd::{Context, mount};
use crate::settings::{Settings, Source};
use ::fuse::Mounted;
use anyhow::ensure;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use types::{GfsPath, WriteType};

const WRITE_TYPE: &str = "goosefs.user.file.writetype.default";
/// Each tree costs the daemon a pass over all of its nodes. Beyond this many, one pass forgets the whole mount.
const TREES_MAX: usize = 64;

/// The trees that a command may have changed, by mount point.
#[derive(Default)]
pub struct Changes(Mutex<BTreeMap<PathBuf, BTreeSet<GfsPath>>>);

impl Changes {
    /// Makes each mount's kernel forget the trees. The changes have been made, so a failure is only a warning.
    pub fn forget(&self) {
        let changes = std::mem::take(&mut *self.0.lock());
        for (mount_point, trees) in changes {
            let Ok(mounted) = Mounted::at_resolved(mount_point) else { continue };
            let trees = if trees.len() > TREES_MAX { vec![GfsPath::root()] } else { Vec::from_iter(trees) };
            if let Err(error) = mounted.forget(&trees) {
                eprintln!(
                    "goosefs: warning: the mount at {} may use the old names until its cache expires: {error}",
                    mounted.mount_point.display()
                );
            }
        }
    }
}

/// Checks that a command may change `path`, and remembers the path if the command has reached it through a mount.
pub fn prepare_change(path: &GfsPath, context: &Context) -> anyhow::Result<()> {
    let settings = &context.settings;
    // A type from the site file or from a variable is meant for another cluster. The connection ignores it.
    if settings.source(WRITE_TYPE) == Source::Flag {
        let typed = settings.word_if_set(WRITE_TYPE).and_then(|name| WriteType::from_name(&name));
        check_write_type(typed, settings)?;
    }
    if let Some(mount_point) = &context.mount_point {
        let tree = wildcard::above_patterns(path);
        context.changes.0.lock().entry(mount_point.clone()).or_default().insert(tree);
    }
    Ok(())
}

/// Fails if `settings` belong to the mount of a store, and the write type would keep files from that store.
pub fn check_write_type(write_type: Option<WriteType>, settings: &Settings) -> anyhow::Result<()> {
    let Some(write_type) = write_type.filter(|write_type| !write_type.is_through()) else { return Ok(()) };
    ensure!(
        !mount::is_private(settings),
        "the mount of a store always writes through, so it refuses {}; run a cluster with `goosefs local` for that",
        write_type.name()
    );
    Ok(())
}
