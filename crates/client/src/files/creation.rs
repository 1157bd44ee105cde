//! Chooses how new files and directories get their mode and group.

use super::Files;
use types::Mode;

/// The rules that a [`Files`] handle applies to new entries.
#[derive(Clone, Copy, Default)]
pub(super) struct Creation {
    /// With `None`, the caller has already applied its umask.
    umask: Option<u16>,
    takes_directory_group: bool,
}

impl Files {
    /// Returns a handle that clears the bits of `umask` from the modes of new files and directories, except in a
    /// directory that has a default ACL. Give its calls the modes before the umask, such as 0666.
    pub fn with_umask(&self, umask: u16) -> Files {
        Files { creation: Creation { umask: Some(umask), ..self.creation }, ..self.clone() }
    }

    /// Returns a handle whose new files and directories take the group of their directory, as on HDFS. It has no effect
    /// below feature level 18.
    pub fn with_directory_group(&self) -> Files {
        Files { creation: Creation { takes_directory_group: true, ..self.creation }, ..self.clone() }
    }
}

impl Creation {
    /// Returns the `mode` field of a request.
    pub(super) fn masked(self, mode: Mode) -> u32 {
        u32::from(mode.bits() & !self.umask.unwrap_or(0))
    }

    /// Returns the `creation` field of a request.
    pub(super) fn to_wire(self, mode: Mode) -> Option<proto::admin::Creation> {
        let Creation { umask, takes_directory_group } = self;
        let unmasked_mode = umask.map(|_| u32::from(mode.bits()));
        (umask.is_some() || takes_directory_group)
            .then_some(proto::admin::Creation { unmasked_mode, takes_directory_group })
    }
}
