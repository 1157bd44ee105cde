//! Key files: one line, `<magic> <64 hex digits> <crc32c>`, readable only by the owner.
//!
//! The checksum is 8 hex digits over the preceding text. It is optional, because the first release wrote none.

use super::{KEY_BYTES, Key};
use crate::error::Error;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Maximum bytes read. It exceeds the size of any valid key file, so a longer file fails to parse.
const MAX_FILE_BYTES: u64 = 1024;
const OWNER_ONLY: u32 = 0o600;
/// Kubernetes mounts a Secret read-only and owned by root, so a non-root server can read it only through its group.
const SECRET_VOLUME_MODE: u32 = 0o440;

/// A type of key file.
pub(super) struct KeyFileKind {
    pub(super) description: &'static str,
    pub(super) magic: &'static str,
    /// The advice in the error for a missing file.
    pub(super) hint: &'static str,
}

impl KeyFileKind {
    pub(super) fn write(&self, path: &Path, key: &Key) -> Result<(), Error> {
        let io_error = |verb| move |source| self.io_error(verb, path, source);
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(OWNER_ONLY);
        let mut file = options.open(path).map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists => Error::KeyExists { what: self.description, path: path.to_owned(), source },
            _ => self.io_error("create", path, source),
        })?;
        let mut line = format!("{} ", self.magic);
        for byte in key.0 {
            line.push_str(&format!("{byte:02x}"));
        }
        let checksum = crc32c::crc32c(line.as_bytes());
        line.push_str(&format!(" {checksum:08x}\n"));
        file.write_all(line.as_bytes()).map_err(io_error("write"))?;
        file.sync_all().map_err(io_error("write"))?;
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(directory).and_then(|directory| directory.sync_all()).map_err(io_error("write"))
    }

    pub(super) fn read(&self, path: &Path) -> Result<Key, Error> {
        let line = self.read_text(path)?;
        match line.split_once(' ') {
            Some((magic, hex)) if magic == self.magic => self.parse(path, hex),
            Some(_) | None => Err(self.damaged(path, format!("it does not begin with {}", self.magic))),
        }
    }

    /// Like [`KeyFileKind::read`], but returns `None` for a file with a different magic word.
    pub(super) fn read_if_matching(&self, path: &Path) -> Result<Option<Key>, Error> {
        let line = self.read_text(path)?;
        match line.split_once(' ') {
            Some((magic, hex)) if magic == self.magic => self.parse(path, hex).map(Some),
            Some(_) | None => Ok(None),
        }
    }

    /// Returns the file's content, after the checks that apply to every kind of key file.
    fn read_text(&self, path: &Path) -> Result<String, Error> {
        let io_error = |verb| move |source| self.io_error(verb, path, source);
        let file = File::open(path).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => {
                Error::KeyMissing { what: self.description, path: path.to_owned(), hint: self.hint, source }
            }
            _ => self.io_error("open", path, source),
        })?;
        // Check the open file rather than the path, so that it cannot be swapped after the check.
        let metadata: fs::Metadata = file.metadata().map_err(io_error("inspect"))?;
        let mode = metadata.permissions().mode() & 0o7777;
        if mode & 0o077 != 0 && !(mode == SECRET_VOLUME_MODE && is_on_read_only_mount(&file)) {
            return Err(Error::KeyNotPrivate { what: self.description, path: path.to_owned(), mode });
        }
        let mut text = String::new();
        file.take(MAX_FILE_BYTES).read_to_string(&mut text).map_err(|source| match source.kind() {
            io::ErrorKind::InvalidData => self.damaged(path, "it is not valid text".to_owned()),
            _ => self.io_error("read", path, source),
        })?;
        Ok(text)
    }

    /// Parses the key from `rest`, the part of the line after the magic word.
    fn parse(&self, path: &Path, rest: &str) -> Result<Key, Error> {
        let rest = rest.trim_end();
        let (hex, checksum) = rest.split_once(' ').map_or((rest, None), |(hex, checksum)| (hex, Some(checksum)));
        let checksum_matches = |checksum: &str| {
            let body = format!("{} {hex}", self.magic);
            checksum == format!("{:08x}", crc32c::crc32c(body.as_bytes()))
        };
        if !checksum.is_none_or(checksum_matches) {
            return Err(self.damaged(path, "its checksum is wrong".to_owned()));
        }
        let digits = hex.as_bytes();
        if digits.len() != 2 * KEY_BYTES {
            let why = format!("its key has {} digits instead of {}", digits.len(), 2 * KEY_BYTES);
            return Err(self.damaged(path, why));
        }
        let mut key = Key([0; KEY_BYTES]);
        for (byte, pair) in key.0.iter_mut().zip(digits.as_chunks::<2>().0) {
            let pair =
                std::str::from_utf8(pair).ok().filter(|pair| pair.bytes().all(|digit| digit.is_ascii_hexdigit()));
            *byte = pair
                .and_then(|pair| u8::from_str_radix(pair, 16).ok())
                .ok_or_else(|| self.damaged(path, "its key is not hexadecimal".to_owned()))?;
        }
        Ok(key)
    }

    fn damaged(&self, path: &Path, why: String) -> Error {
        Error::KeyDamaged { what: self.description, path: path.to_owned(), why }
    }

    fn io_error(&self, verb: &'static str, path: &Path, source: io::Error) -> Error {
        Error::KeyIo { verb, what: self.description, path: path.to_owned(), source }
    }
}

fn is_on_read_only_mount(file: &File) -> bool {
    rustix::fs::fstatvfs(file).is_ok_and(|stats| stats.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::keys::CLUSTER_KEY;

    #[test]
    fn group_readable_key_is_refused_on_a_writable_mount() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("key");
        CLUSTER_KEY.write(&path, &Key([7; KEY_BYTES])).expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(SECRET_VOLUME_MODE)).expect("changed");
        assert!(matches!(CLUSTER_KEY.read(&path), Err(Error::KeyNotPrivate { .. })));
    }

    #[test]
    fn fuzz_key_file() {
        let digits = "0123456789abcdef".repeat(4);
        let body = format!("{} {digits}", CLUSTER_KEY.magic);
        let with_checksum = format!("{digits} {:08x}\n", crc32c::crc32c(body.as_bytes()));
        let key = CLUSTER_KEY.parse(Path::new("key"), &digits).expect("the key is valid").0;
        testkit::fuzz::fuzz("key_file", &[with_checksum.into_bytes()], |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let Ok(parsed) = CLUSTER_KEY.parse(Path::new("key"), &text) else { return };
            let has_checksum = text.trim_end().contains(' ');
            assert!(parsed.0 == key || !has_checksum, "the checksum must not match a different key");
        });
    }
}
