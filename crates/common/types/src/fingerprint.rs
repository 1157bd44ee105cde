//! Fingerprints, which detect that an under-store object has changed.

use serde::{Deserialize, Serialize};
use std::fmt;

/// One version of one object in an under store. Equal fingerprints mean equal content as far as the store can tell.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Fingerprint {
    /// The store's entity tag, without quotes.
    Etag(String),
    /// The store's version id.
    Version(String),
    /// The modification time and length, for stores that offer nothing better. `mtime_ns` counts nanoseconds since
    /// 1970.
    Stamp { mtime_ns: i128, length: u64 },
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fingerprint::Etag(tag) => write!(f, "etag:{tag}"),
            Fingerprint::Version(id) => write!(f, "version:{id}"),
            Fingerprint::Stamp { mtime_ns, length } => write!(f, "stamp:{mtime_ns}:{length}"),
        }
    }
}

/// The prefix of a provisional fingerprint's version id.
const PROVISIONAL_PREFIX: &str = "provisional:";

impl Fingerprint {
    /// Identifies a file that another program may still be writing, so that its length may not be final.
    pub fn provisional(mtime_ns: i128, length: u64) -> Fingerprint {
        Fingerprint::Version(format!("{PROVISIONAL_PREFIX}{mtime_ns}:{length}"))
    }

    /// Returns whether metadata with this fingerprint must be checked against the store before each use.
    pub fn is_provisional(&self) -> bool {
        matches!(self, Fingerprint::Version(id) if id.starts_with(PROVISIONAL_PREFIX))
    }

    /// Parses the `Display` format. Returns `None` for any other text.
    pub fn parse(text: &str) -> Option<Fingerprint> {
        let (kind, value) = text.split_once(':')?;
        match kind {
            "etag" => Some(Fingerprint::Etag(value.to_owned())),
            "version" => Some(Fingerprint::Version(value.to_owned())),
            "stamp" => {
                let (mtime_ns, length) = value.split_once(':')?;
                Some(Fingerprint::Stamp { mtime_ns: mtime_ns.parse().ok()?, length: length.parse().ok()? })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_round_trips() {
        for fingerprint in [
            Fingerprint::Etag("9b2c-3".into()),
            Fingerprint::Version("a:b".into()),
            Fingerprint::Stamp { mtime_ns: -5, length: 17 },
        ] {
            assert_eq!(Fingerprint::parse(&fingerprint.to_string()), Some(fingerprint));
        }
        assert_eq!(Fingerprint::parse("md5:x"), None);
    }
}
