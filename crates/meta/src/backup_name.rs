//! Recognises metadata backups by the file name that every release gives them.

use types::Mode;

/// The mode of a backup, in stores that have modes and after a load.
pub const BACKUP_MODE: Mode = Mode::new(0o600);

/// Returns whether `name` is `goosefs-backup-TIME-INDEX.bak`, or that with a suffix such as `.gz`.
pub fn is_backup_name(name: &str) -> bool {
    name.strip_prefix("goosefs-backup-")
        .is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()) && rest.contains(".bak"))
}
