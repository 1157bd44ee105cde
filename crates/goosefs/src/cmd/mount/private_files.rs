//! Files and directories that only the account of a mount can use.

use crate::cmd::format;
use anyhow::{Context as _, anyhow, ensure};
use md5::{Digest, Md5};
use std::fs::{self, DirBuilder, File, Permissions};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;

const PRIVATE_MODE: u32 = 0o700;

pub fn open_lock(path: &Path) -> anyhow::Result<File> {
    File::options().create(true).append(true).open(path).with_context(|| format!("cannot open {}", path.display()))
}

/// Creates a directory that only this account can enter. Fails if another account has created it first.
pub fn create_private(directory: &Path) -> anyhow::Result<()> {
    let failed = |error| anyhow!("cannot create {}: {error}; {}", directory.display(), types::remedy(&error));
    directory.parent().map(format::create_directory).transpose()?;
    DirBuilder::new().recursive(true).mode(PRIVATE_MODE).create(directory).map_err(failed)?;
    ensure!(is_own_directory(directory), "cannot use {}: it is not a directory of this account", directory.display());
    fs::set_permissions(directory, Permissions::from_mode(PRIVATE_MODE)).map_err(failed)
}

pub fn is_own_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|it| it.is_dir() && it.uid() == rustix::process::geteuid().as_raw())
}

/// Writes a file that every start replaces, and that therefore needs no sync.
pub fn write_private(path: &Path, contents: &[u8]) -> anyhow::Result<()> {
    fs::write(path, contents)
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(crate::cmd::cert::files::PRIVATE)))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Replaces a file that the next mount reads. After a crash or on a full disk, it keeps its old contents.
pub fn write_durably(path: &Path, contents: &[u8]) -> anyhow::Result<()> {
    durable::write(path, &[contents]).with_context(|| format!("cannot write {}", path.display()))
}

/// Returns a short name for `parts` that is the same in every release.
pub fn digest(parts: &[&str]) -> String {
    Md5::digest(parts.join("\0")).iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}
