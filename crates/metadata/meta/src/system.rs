//! Hidden directories for files that have no name of their own.
//!
//! Their files are ordinary inodes, so block reports, audits, snapshots and backups need no special cases. Nothing in
//! them is ever looked up in, or written to, the root store.

use crate::key::ROOT;
use crate::record::{Directory, Node};
use crate::reject::Reject;
use crate::step::Step;
use crate::walk::{OpError, Resolved, ResolvedInode};
use types::{ContainerId, GfsPath, InodeId, Mode, Name};

/// The reserved name in `/` of the parent of all system directories.
const PARENT: &str = ".goosefs.system";
const PARENT_MODE: Mode = Mode::new(0o711);

/// A hidden directory, which is created on first use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SystemDirectory {
    /// Uncommitted generations.
    Drafts,
    /// Replaced generations.
    Retired,
    /// Temporary files of gateways, such as the parts of multipart uploads.
    Staging,
}

impl SystemDirectory {
    pub fn path(self) -> GfsPath {
        let name = match self {
            SystemDirectory::Drafts => "drafts",
            SystemDirectory::Retired => "retired",
            SystemDirectory::Staging => "staging",
        };
        GfsPath::parse(&format!("/{PARENT}/{name}")).expect("a valid constant")
    }

    /// Returns whether `path` has the reserved top-level name.
    pub fn contains(path: &GfsPath) -> bool {
        path.names().next() == Some(PARENT)
    }

    fn mode(self) -> Mode {
        Mode::new(if self == SystemDirectory::Staging { 0o1777 } else { 0o700 })
    }
}

/// Returns whether an entry of this name belongs to GooseFS, regardless of the contents of the root store.
pub fn is_reserved_name(parent: InodeId, name: &Name) -> bool {
    parent == ROOT && name.as_str() == PARENT
}

/// Returns the name of a generation in a system directory.
pub(crate) fn hidden_name(container: ContainerId) -> Name {
    Name::new(&container.0.to_string()).expect("digits are a valid name")
}

impl Resolved {
    /// Returns whether the path is in a system directory.
    pub fn is_hidden(&self) -> bool {
        self.spots.get(1).is_some_and(|top| top.inode.extension().hidden)
    }
}

impl Step<'_, '_> {
    /// Finds a system directory, and creates it if necessary.
    pub fn system_directory(&mut self, directory: SystemDirectory) -> Result<ResolvedInode, OpError> {
        let path = directory.path();
        let resolved = self.walk_unchecked(&path)?;
        if resolved.spots.len() > 1 && !resolved.is_hidden() {
            return Err(Reject::Refused(format!("GooseFS needs the name /{PARENT}; rename that directory")).into());
        }
        let mut current = resolved.last().clone();
        for name in &resolved.missing {
            let mode = if current.inode.id == ROOT { PARENT_MODE } else { directory.mode() };
            let node = Node::Directory(Directory { loaded: true, ..self.empty_directory() });
            let ids = self.take_ids()?;
            // No user owns it, so only a superuser can change it.
            let mut inode = self.build_inode(ids, ("", ""), mode, node);
            inode.extend(|extension| extension.hidden = true);
            self.edit_directory(&current, |parent| parent.add_entries(1, true))?;
            current = self.link(&current, name, inode);
        }
        Ok(current)
    }

    /// Refuses to give the reserved name to a user's file or directory.
    pub fn check_unreserved(&self, parent: InodeId, name: &Name) -> Result<(), Reject> {
        if is_reserved_name(parent, name) && self.has_native_service() {
            return Err(Reject::Reserved(format!("the name /{PARENT} is reserved; choose another")));
        }
        Ok(())
    }
}
