//! Placeholders: the empty, cache-only files with which writers claim new names until their first commit.

use crate::record::{File, Inode};
use crate::session::{SessionId, session};
use crate::store::{Read, StoreError};
use types::PersistenceState;

impl Inode {
    /// Returns the session that has claimed the name, if the inode is still its placeholder.
    pub fn claimant(&self) -> Option<SessionId> {
        self.extension().claimant.filter(|_| self.may_be_placeholder())
    }

    pub(crate) fn may_be_placeholder(&self) -> bool {
        let is_empty =
            |file: &File| file.complete && file.length == 0 && file.persistence == PersistenceState::NotPersisted;
        self.file().is_some_and(is_empty) && !self.is_in_store() && self.extension().symlink.is_none()
    }
}

/// Returns whether an inode is the placeholder of a session that has ended. It must not hide a stored object, because
/// no writer will replace it.
pub fn is_abandoned_placeholder(read: &dyn Read, inode: &Inode) -> Result<bool, StoreError> {
    inode.claimant().map_or(Ok(false), |claimant| Ok(session(read, claimant)?.is_none()))
}
