//! The id of a provisioned volume, such as `retain:/volumes/ml_cache_pvc-1`.
//!
//! `DeleteVolume` receives only the id, so it holds the directory and the class's choice. PersistentVolumes store it.

use std::fmt;
use types::GfsPath;

pub(crate) struct VolumeId {
    pub on_delete: OnDelete,
    pub path: GfsPath,
}

/// The effect of a volume's deletion on its directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDelete {
    Retain,
    Delete,
}

impl VolumeId {
    /// Returns `None` for the id of a static or inline volume.
    pub fn parse(text: &str) -> Option<VolumeId> {
        let (on_delete, path) = text.split_once(':')?;
        let path = GfsPath::parse(path).ok().filter(|path| !path.is_root())?;
        Some(VolumeId { on_delete: OnDelete::parse(on_delete)?, path })
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.on_delete.name(), self.path.as_str())
    }
}

impl OnDelete {
    pub fn parse(text: &str) -> Option<OnDelete> {
        [OnDelete::Retain, OnDelete::Delete].into_iter().find(|choice| choice.name() == text)
    }

    fn name(self) -> &'static str {
        match self {
            OnDelete::Retain => "retain",
            OnDelete::Delete => "delete",
        }
    }
}
