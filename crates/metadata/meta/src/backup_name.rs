//! Recognises metadata backups by the file name that every release gives them.

use crate::walk::ResolvedInode;
use types::Mode;

/// The mode with which a backup is written, shown and copied.
pub const BACKUP_MODE: Mode = Mode::new(0o600);

/// Returns whether `name` is `goosefs-backup-TIME-INDEX.bak`, or that with a suffix such as `.gz`.
pub fn is_backup_name(name: &str) -> bool {
    name.strip_prefix("goosefs-backup-")
        .is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()) && rest.contains(".bak"))
}

impl ResolvedInode {
    /// Returns the mode that clients see and that a copy receives.
    pub fn shown_mode(&self) -> Mode {
        let is_backup = is_backup_name(self.path.file_name()) && !self.inode.is_directory();
        if is_backup { BACKUP_MODE } else { self.inode.mode }
    }
}
