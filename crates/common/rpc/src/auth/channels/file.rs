//! The channel file: a header followed by append-only records.
//!
//! ```text
//! record = crc32c of the rest (u32 LE) | id length (u8) | user length (u16 LE) | id | user
//! ```
//! Each handshake appends without fsync. Records survive a process crash; a power cut may lose the tail, and those
//! clients authenticate again. The file is rewritten atomically when half of it is obsolete.
//!
//! If the user has asserted groups, a space follows the id. An earlier release then does not know the channel, instead
//! of taking the groups for a part of the user's name.

use super::{MAX_ID_BYTES, MAX_USER_BYTES};
use crate::auth::assertion::MAX_ASSERTED_BYTES;
use crate::error::Error;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const HEADER: &[u8] = b"goosefs channels 1\n";
const FIXED_BYTES: usize = 4 + 1 + 2;
/// Upper bound on the file's size before it is rewritten. This server never writes more, so any excess is not read.
const MAX_FILE_BYTES: u64 = 128 << 20;
const _: () = assert!(2 * super::MAX_KNOWN * (FIXED_BYTES + MAX_ID_BYTES + MAX_USER_BYTES) < 128 << 20);
const _: () = assert!(MAX_ID_BYTES < 0xff && MAX_USER_BYTES + MAX_ASSERTED_BYTES < 0xffff);
/// Follows the id in a record with asserted groups. No id contains it.
const GROUPS_SUFFIX: &str = " ";

#[derive(Debug)]
pub(super) struct ChannelFile {
    path: PathBuf,
    file: File,
    records: usize,
    /// The length of the intact records, including the header. A failed append is truncated back to it.
    bytes: u64,
}

impl ChannelFile {
    /// Opens or creates the file, and calls `on_record` with each id and user, oldest first.
    pub(super) fn open(path: &Path, mut on_record: impl FnMut(&str, &str) -> bool) -> Result<ChannelFile, Error> {
        let io_error = |verb| move |source| Error::ChannelFile { verb, path: path.to_owned(), source };
        let mut file = private_file_options().create(true).open(path).map_err(io_error("open"))?;
        let mut bytes = Vec::new();
        (&mut file).take(MAX_FILE_BYTES).read_to_end(&mut bytes).map_err(io_error("read"))?;
        if bytes.len() < HEADER.len() && HEADER.starts_with(&bytes) {
            // The file is new, or a crash interrupted its creation.
            file.set_len(0).map_err(io_error("begin"))?;
            file.write_all(HEADER).map_err(io_error("begin"))?;
            return Ok(ChannelFile { path: path.to_owned(), file, records: 0, bytes: length(HEADER) });
        }
        let Some(mut rest) = bytes.strip_prefix(HEADER) else {
            return Err(Error::ChannelFileForeign { path: path.to_owned() });
        };
        let mut records = 0;
        while let Some((id, user, after)) = parse(rest) {
            on_record(id, user);
            records += weight(user);
            rest = after;
        }
        if !rest.is_empty() {
            tracing::warn!(path = %path.display(), bytes = rest.len(), "dropped the torn tail of the channel file");
        }
        let bytes = length(&bytes) - length(rest);
        file.set_len(bytes).map_err(io_error("cut"))?;
        Ok(ChannelFile { path: path.to_owned(), file, records, bytes })
    }

    /// Returns the total [`weight`] of the records in the file, including obsolete ones.
    pub(super) fn records(&self) -> usize {
        self.records
    }

    pub(super) fn append(&mut self, id: &str, user: &str) -> Result<(), Error> {
        let record = encode_record(id, user);
        // Use a single write, so that only a power cut or a full disk can tear the record, but not a process crash.
        if let Err(source) = self.file.write_all(&record) {
            self.file.set_len(self.bytes).map_err(|source| self.io_error("cut", source))?;
            return Err(self.io_error("append to", source));
        }
        self.records += weight(user);
        self.bytes += length(&record);
        Ok(())
    }

    /// Atomically replaces the file with one that holds only `pairs`.
    pub(super) fn rewrite(&mut self, pairs: &[(Arc<str>, Arc<str>)]) -> Result<(), Error> {
        let mut bytes = HEADER.to_vec();
        for (id, user) in pairs {
            bytes.extend_from_slice(&encode_record(id, user));
        }
        let temp_path = self.path.with_extension("new");
        let replace = || -> io::Result<File> {
            let mut file = private_file_options().create(true).open(&temp_path)?;
            file.set_len(0)?;
            file.write_all(&bytes)?;
            durable::commit(&durable::Os, &file, &temp_path, &self.path, durable::Durability::Contents)?;
            Ok(file)
        };
        self.file = replace().map_err(|source| self.io_error("rewrite", source))?;
        self.records = pairs.iter().map(|(_, user)| weight(user)).sum();
        self.bytes = length(&bytes);
        Ok(())
    }

    fn io_error(&self, verb: &'static str, source: io::Error) -> Error {
        Error::ChannelFile { verb, path: self.path.clone(), source }
    }
}

/// Returns the number of ordinary entries that an entry for this user counts as.
pub(super) fn weight(user: &str) -> usize {
    user.len().div_ceil(MAX_USER_BYTES).max(1)
}

fn private_file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).append(true).mode(0o600);
    options
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).expect("a slice length fits u64")
}

fn encode_record(id: &str, user: &str) -> Vec<u8> {
    let id = [id, suffix_for(user)].concat();
    let mut bytes = vec![0; 4];
    bytes.push(u8::try_from(id.len()).expect("the caller validated the id length"));
    let user_bytes = u16::try_from(user.len()).expect("the caller validated the user length");
    bytes.extend_from_slice(&user_bytes.to_le_bytes());
    bytes.extend_from_slice(id.as_bytes());
    bytes.extend_from_slice(user.as_bytes());
    let crc = crc32c::crc32c(&bytes[4..]);
    bytes[..4].copy_from_slice(&crc.to_le_bytes());
    bytes
}

fn suffix_for(user: &str) -> &'static str {
    if user.contains('\0') { GROUPS_SUFFIX } else { "" }
}

/// Parses the first record into its id and user, and also returns the remaining bytes. Returns `None` if the record is
/// torn or corrupt.
fn parse(bytes: &[u8]) -> Option<(&str, &str, &[u8])> {
    let (fixed, rest) = bytes.split_at_checked(FIXED_BYTES)?;
    let crc = u32::from_le_bytes(fixed[..4].try_into().expect("four bytes"));
    let id_bytes = usize::from(fixed[4]);
    let user_bytes = usize::from(u16::from_le_bytes([fixed[5], fixed[6]]));
    let (body, after) = rest.split_at_checked(id_bytes + user_bytes)?;
    if crc32c::crc32c_append(crc32c::crc32c(&fixed[4..]), body) != crc {
        return None;
    }
    let (id, user) = body.split_at(id_bytes);
    let (id, user) = (std::str::from_utf8(id).ok()?, std::str::from_utf8(user).ok()?);
    Some((id.strip_suffix(suffix_for(user))?, user, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_channel_records() {
        let pairs = [("0c3e8b1e-3f62-4d5c", "ann"), ("1", "j\u{fc}rgen"), ("2", "7\0staff\n34567\n")];
        let sample: Vec<u8> = pairs.iter().flat_map(|(id, user)| encode_record(id, user)).collect();
        testkit::fuzz::fuzz("channel_records", &[sample], |bytes| {
            let mut rest = bytes;
            while let Some((id, user, after)) = parse(rest) {
                assert_eq!(
                    encode_record(id, user),
                    rest[..rest.len() - after.len()],
                    "a parsed record re-encodes to its input"
                );
                rest = after;
            }
        });
    }
}
