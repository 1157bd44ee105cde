//! Object fingerprints, encoded as text in internal messages.

use super::WireError;
use types::Fingerprint;

/// Parses a fingerprint. Returns `None` for an empty string.
pub fn from_wire(text: &str) -> Result<Option<Fingerprint>, WireError> {
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = || WireError::BadText { what: "fingerprint", text: text.chars().take(60).collect() };
    Fingerprint::parse(text).map(Some).ok_or_else(invalid)
}

/// Encodes a fingerprint in the `Display` format of [`Fingerprint`], or `None` as an empty string.
pub fn to_wire(fingerprint: Option<&Fingerprint>) -> String {
    fingerprint.map_or_else(String::new, Fingerprint::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_round_trip() {
        for fingerprint in
            [None, Some(Fingerprint::Etag("9b-2".into())), Some(Fingerprint::Stamp { mtime_ns: 5, length: 7 })]
        {
            assert_eq!(from_wire(&to_wire(fingerprint.as_ref())), Ok(fingerprint));
        }
        assert!(from_wire("md5:1").is_err());
    }
}
