//! Chooses the modes of copies, so that the copy of a private file or directory is private too. ACLs are not copied.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use types::{Acl, AclEntry, AclScope, Mode};

/// Holds a local ACL of 500 entries.
const LOCAL_ACL_BYTES_MAX: usize = 4096;

/// Returns the permission bits of a copy before the umask. Its owner can always write it, and a file is not executable.
pub(super) fn of_copy(mode: Mode, acl: &Acl, is_directory: bool) -> u16 {
    let bits = 0o700 | (acl.mode_of_copy(mode).bits() & 0o077);
    if is_directory { bits } else { bits & 0o666 }
}

/// Like [`of_copy`], for a local source.
pub(super) fn of_local_copy(path: &Path, metadata: &Metadata) -> u16 {
    let mode = Mode::new(u16::try_from(metadata.mode() & 0o777).expect("nine bits fit"));
    let mut buffer = [0_u8; LOCAL_ACL_BYTES_MAX];
    let name = |id: u32| id.to_string();
    let entries = match rustix::fs::getxattr(path, "system.posix_acl_access", &mut buffer[..]) {
        Ok(length) => AclEntry::from_xattr(&buffer[..length], AclScope::Access, name, name).ok(),
        Err(rustix::io::Errno::NODATA | rustix::io::Errno::OPNOTSUPP) => Some(Vec::new()),
        Err(_) => None,
    };
    match entries {
        Some(entries) => of_copy(mode, &Acl::from_entries(entries), metadata.is_dir()),
        // An ACL that cannot be read may exclude anyone.
        None => of_copy(Mode::new(0o700), &Acl::EMPTY, metadata.is_dir()),
    }
}
