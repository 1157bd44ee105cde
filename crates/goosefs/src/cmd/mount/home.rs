//! Corrects `HOME` for a mount from fstab. `mount.fuse3` sets it to root's home, whichever account mounts.

use nix::unistd::{AccessFlags, User, access, geteuid};
use std::path::Path;

/// The files in a home directory that choose a mount's cluster or credentials.
const CONFIGURATION_FILES: [&str; 4] = [
    ".goosefs/goosefs-site.properties",
    ".aws/credentials",
    ".aws/config",
    ".config/gcloud/application_default_credentials.json",
];

/// Sets `HOME` to the account's home directory, if only that one is usable.
///
/// # Safety
///
/// The process must have one thread.
pub unsafe fn correct_variable() {
    let Some(home) = std::env::var_os("HOME") else { return };
    if is_usable(home.as_ref()) {
        return;
    }
    if let Ok(Some(account)) = User::from_uid(geteuid())
        && is_usable(&account.dir)
    {
        // SAFETY: no other thread can read the environment.
        unsafe { std::env::set_var("HOME", account.dir) };
    }
}

/// A missing home directory is created. A read-only one may have been chosen for the state or the files in it.
fn is_usable(home: &Path) -> bool {
    let existing = home.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(home);
    access(existing, AccessFlags::W_OK).is_ok()
        || access(&home.join(".goosefs"), AccessFlags::W_OK).is_ok()
        || CONFIGURATION_FILES.iter().any(|file| access(&home.join(file), AccessFlags::R_OK).is_ok())
}
