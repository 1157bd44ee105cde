//! Writes certificates, keys and tokens. A process that reloads such a file never sees a part of it.

use anyhow::anyhow;
use durable::{Durability, Os};
use rpc::SystemEntropy;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;
use types::Entropy;

pub const PRIVATE: u32 = 0o600;
pub const PUBLIC: u32 = 0o644;
const GROUP_READ: u32 = 0o040;

/// Writes a new file. Fails if the name exists.
pub fn create(path: &Path, contents: &[u8], mode: u32) -> anyhow::Result<()> {
    with_temporary(path, contents, mode, |file, temporary| {
        file.sync_all()?;
        fs::hard_link(temporary, path)?;
        durable::sync_parent(path)
    })
}

/// Creates or replaces a file. It keeps the old file's owner and group access, so that its readers can reload it.
pub fn replace(path: &Path, contents: &[u8], mode: u32) -> anyhow::Result<()> {
    let Ok(target) = path.canonicalize() else { return create(path, contents, mode) };
    with_temporary(&target, contents, mode, |file, temporary| {
        let old = regular_file(&target)?;
        fchown(file, Some(old.uid()), Some(old.gid()))?;
        file.set_permissions(Permissions::from_mode(mode | (old.mode() & GROUP_READ)))?;
        durable::commit(&Os, file, temporary, &target, Durability::Full)
    })
}

pub fn read(path: &Path) -> anyhow::Result<String> {
    use crate::settings::text_file::{self, CONFIG_BYTES_MAX};
    let text = regular_file(path).and_then(|_| text_file::read(path, CONFIG_BYTES_MAX));
    text.map_err(|error| anyhow!("cannot read {}: {error}", path.display()))
}

fn regular_file(path: &Path) -> io::Result<fs::Metadata> {
    Some(path.metadata()?).filter(fs::Metadata::is_file).ok_or_else(|| io::Error::other("it is not a regular file"))
}

fn with_temporary(
    path: &Path,
    contents: &[u8],
    mode: u32,
    publish: impl FnOnce(&File, &Path) -> io::Result<()>,
) -> anyhow::Result<()> {
    let temporary = durable::partial(&path.with_file_name(format!(".{:x}", SystemEntropy.next_u64())));
    let written = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary).and_then(|mut file| {
        file.write_all(contents)?;
        publish(&file, &temporary)
    });
    // The name is already gone after a rename.
    let _ = fs::remove_file(&temporary);
    written.map_err(|error| anyhow!("cannot write {}: {error}", path.display()))
}
