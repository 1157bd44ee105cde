//! The older certificates that a renewed certificate has replaced.
//!
//! A renewal overwrites the old file, so the new file lists them after its PEM sections, where parsers ignore text.

use pki::{Certificate, Role};
use types::UnixMs;

/// Followed by the serial number and the expiry in Unix milliseconds.
const PREFIX: &str = "# Replaces ";
/// Expired certificates are listed too, because the tokens that they created outlive them.
const LISTED_MAX: usize = 400;

#[derive(PartialEq, Eq, Debug)]
pub struct Replaced {
    pub serial: String,
    pub expires: UnixMs,
}

/// Returns the certificates that a file lists, newest first.
pub fn parse(file: &str) -> Vec<Replaced> {
    let parse_line = |line: &str| {
        let (serial, expires) = line.strip_prefix(PREFIX)?.split_once(' ')?;
        Some(Replaced { serial: serial.to_owned(), expires: UnixMs(expires.parse().ok()?) })
    };
    file.lines().filter_map(parse_line).take(LISTED_MAX).collect()
}

/// Returns the lines for the file of `new`. A server's file gets none, because other servers may still use `old`.
pub fn lines(new: &Certificate, old: &Certificate, old_file: &str) -> String {
    let is_client = new.roles().all(|(role, _)| matches!(role, Role::User | Role::Mount));
    if !is_client || new.name != old.name || !new.roles().eq(old.roles()) {
        return String::new();
    }
    let mut replaced = parse(old_file);
    replaced.insert(0, Replaced { serial: old.serial.clone(), expires: old.not_after });
    replaced.iter().take(LISTED_MAX).map(|it| format!("{PREFIX}{} {}\n", it.serial, it.expires.0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_replaced_certificates() {
        let sample = "-----END PRIVATE KEY-----\r\n# Replaces a1f 7\r\n";
        assert_eq!(parse(sample), [Replaced { serial: "a1f".to_owned(), expires: UnixMs(7) }]);
        testkit::fuzz::fuzz("replaced_certificates", &[sample.as_bytes().to_vec()], |bytes| {
            let text = String::from_utf8_lossy(bytes);
            assert!(parse(&text).len() <= text.matches(PREFIX).count());
        });
    }
}
