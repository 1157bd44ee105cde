//! Small checksummed text files that are replaced atomically.

use std::io;
use std::path::Path;

/// Replaces `path` with `text` and a checksum line. The replacement is atomic, and durable on return.
pub fn replace(path: &Path, text: &str) -> io::Result<()> {
    replace_checksummed(path, &with_checksum(text))
}

/// Returns `text` followed by a checksum line.
pub fn with_checksum(text: &str) -> String {
    format!("{text}crc32c {:08x}\n", crc32c::crc32c(text.as_bytes()))
}

/// Like [`replace`], for contents that already end in their checksum line.
pub fn replace_checksummed(path: &Path, contents: &str) -> io::Result<()> {
    durable::replace(&path.with_extension("tmp"), path, &[contents.as_bytes()])
}

/// Removes `path` durably. Succeeds if the file does not exist.
pub fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(()) => durable::sync_parent(path),
    }
}

/// Returns the text before the checksum line, or None if the checksum is missing or wrong.
pub fn verify(text: &str) -> Option<&str> {
    let offset = text.rfind("crc32c ")?;
    let checksum = u32::from_str_radix(text[offset + 7..].trim_end(), 16).ok()?;
    (checksum == crc32c::crc32c(&text.as_bytes()[..offset])).then_some(&text[..offset])
}
