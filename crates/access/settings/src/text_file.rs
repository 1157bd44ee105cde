//! Reads text files that users write, in the encodings and line endings that editors produce.

use std::io;
use std::path::Path;

/// The maximum size of a configuration file, such as the site file.
pub const CONFIG_BYTES_MAX: u64 = durable::SMALL_FILE_BYTES_MAX;
/// The maximum size of a file that lists paths.
pub const LIST_BYTES_MAX: u64 = 16 << 20;

/// Reads a file as text with `\n` line endings and without byte order marks.
///
/// Accepts UTF-8, and UTF-16 with a byte order mark. A line that is not valid UTF-8 is read as Latin-1, the encoding of
/// Java properties files, so a comment in a legacy encoding does not affect other lines.
///
/// Errors: `FileTooLarge` after `bytes_max` bytes, so an endless device or pipe is refused too.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    decode(&durable::read_small(path, bytes_max)?)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "unsupported text encoding (save the file as UTF-8)"))
}

fn decode(bytes: &[u8]) -> Option<String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        _ => bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')).map(utf8_or_latin1).collect(),
    };
    (!text.contains('\0')).then(|| text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}

fn utf8_or_latin1(line: &[u8]) -> String {
    // Concatenating files leaves byte order marks at the start of later lines too.
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    str::from_utf8(line).map_or_else(|_| line.iter().copied().map(char::from).collect(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undecodable_text_is_rejected() {
        for bytes in [&b"a\0=\0"[..], b"\xff\xfea", b"\xff\xfe\0\xd8", b"\xff\xfe\0\0a\0\0\0"] {
            assert_eq!(decode(bytes), None, "{bytes:?}");
        }
    }

    #[test]
    fn fuzz_text_file() {
        let samples = [&b"\xef\xbb\xbfa=1\r\n"[..], b"\xff\xfea\0\r\0", b"# caf\xe9\rb=2"];
        testkit::fuzz::fuzz("text_file", &samples.map(<[u8]>::to_vec), |bytes| {
            assert!(decode(bytes).is_none_or(|text| !text.contains(['\r', '\0'])));
        });
    }
}
