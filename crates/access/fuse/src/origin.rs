//! Tells commands which cluster and path a mount shows, through an extended attribute.

use std::collections::BTreeMap;
use types::GfsPath;

/// Every file has it, because any file can be the root of a bind mount.
pub(crate) const ORIGIN_XATTR: &str = "system.goosefs.origin";

/// The source of a mount.
#[derive(PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Origin {
    pub path: GfsPath,
    /// See [`crate::Config::cluster_settings`].
    pub settings: BTreeMap<String, String>,
}

impl Origin {
    /// Returns the path and each `key=value`, separated by NUL.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let settings = self.settings.iter().map(|(key, value)| format!("\0{key}={value}"));
        std::iter::once(self.path.as_str().to_owned()).chain(settings).collect::<String>().into_bytes()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Origin> {
        let mut fields = str::from_utf8(bytes).ok()?.split('\0');
        let path = GfsPath::parse(fields.next()?).ok()?;
        let settings = fields.map(|field| field.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())));
        Some(Origin { path, settings: settings.collect::<Option<_>>()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_mount_origin() {
        testkit::fuzz::fuzz("mount_origin", &[b"/a b\0k=v=w\0empty=".to_vec()], |bytes| {
            if let Some(origin) = Origin::decode(bytes) {
                assert_eq!(Origin::decode(&origin.encode()), Some(origin));
            }
        });
    }
}
