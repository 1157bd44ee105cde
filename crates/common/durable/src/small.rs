//! Reads the small files that settings name. A mistaken name may be that of a huge file or an endless device.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The limit for a configuration file, a key or a token.
pub const SMALL_FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads a whole file.
///
/// Errors: `FileTooLarge` after `bytes_max` bytes.
pub fn read_small(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let reason = format!("it is larger than the limit of {} MiB", bytes_max >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    Ok(bytes)
}

/// Reads a whole file of UTF-8 text, of at most [`SMALL_FILE_BYTES_MAX`].
pub fn read_small_text(path: &Path) -> io::Result<String> {
    io::read_to_string(read_small(path, SMALL_FILE_BYTES_MAX)?.as_slice())
}
