//! The secret that clients present as their user name. The relay keeps only its digest.

use crate::error::Error;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const SECRET_BYTES_MIN: usize = 16;
const SECRET_BYTES_MAX: usize = 256;
const FILE_BYTES_MAX: u64 = 4096;

/// Reads the secret, and returns its digest. The file's group may have access, so that accounts can share the file.
pub(super) fn read_digest(path: &Path) -> Result<String, Error> {
    let unusable = |why| Err(Error::Secret { path: path.to_owned(), why });
    let file = File::open(path).map_err(Error::file("open the secret file", path))?;
    if file.metadata().map_err(Error::file("inspect", path))?.mode() & 0o007 != 0 {
        return unusable("every account can access it; run `chmod o=` on it".to_owned());
    }
    let mut content = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut content).map_err(Error::file("read", path))?;
    let secret = content.trim_ascii();
    if !(SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&secret.len()) || !secret.iter().all(u8::is_ascii_graphic) {
        return unusable(format!(
            "it must hold {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} visible ASCII characters, such as the output of \
             `openssl rand -hex 32`"
        ));
    }
    Ok(digest(secret))
}

pub(super) fn digest(secret: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, secret))
}
