//! The native file-system API: typed errors, atomic overwrites, paged listings and POSIX attributes.
//!
//! Get a [`Files`] from [`FileSystem::files`]. Read a file by passing [`Entry::status`] to
//! [`FileSystem::open_pinned`]. Method documentation lists errors by their [`Reason`]; any call can also fail with
//! `NotFound`, `NotDirectory` or `Denied` while its path is resolved. A change whose future is dropped may still
//! take effect.

mod acl;
mod append;
mod attributes;
mod creation;
mod draft;
mod entry;
mod error;
mod kept_headers;
mod list;
mod lock;
mod names;
mod objects;
mod operation;
mod outcome;
mod placeholder;
mod record;
mod restored_directory;
mod session;
mod store_copy;
mod store_upload;

pub use attributes::{Change, Time, XattrMode};
pub use draft::{Begin, Commit, Condition, Draft};
pub use entry::{Dating, Entry, Lookup};
pub use error::FileError;
#[doc(hidden)]
pub use list::SharedPage;
pub use list::{List, Page, Summary};
pub use lock::{ListedLock, Lock, LockConflict, LockKind, LockOutcome, LockOwner, LockedFile};
pub use names::Existing;
pub use objects::{ObjectKey, Opening};
pub use restored_directory::MadeDirectory;
pub use session::{Session, SessionId};
pub use store_copy::CopyDirectives;
pub use store_upload::{HashedPart, PartWriter, StoredPart};
pub use types::{Acl, AclAction, AclChange, AclEntry, AclScope, AclTag, Reason};

use crate::{FileSystem, Freshness};
use proto::admin::{self as wire, DoneResponse, EntryResponse};
use proto::{Unary, convert};

/// The result of a [`Files`] operation.
pub type Result<T> = std::result::Result<T, FileError>;

/// The native file-system operations of a client. Cheap to clone.
#[derive(Clone)]
pub struct Files {
    fs: FileSystem,
    /// The id from which the ids of changes are derived. With `None`, they are random.
    operation: Option<types::OperationId>,
    creation: creation::Creation,
    /// See [`Files::for_reading`].
    will_read: bool,
}

impl FileSystem {
    /// Returns the native file-system API. It shares this client's connections and user.
    pub fn files(&self) -> Files {
        Files { fs: self.clone(), operation: None, creation: creation::Creation::default(), will_read: false }
    }
}

impl Files {
    async fn request_entry<M>(&self, verb: &'static str, subject: &str, request: M) -> Result<Entry>
    where
        M: Unary<Answer = EntryResponse>,
    {
        let response = self.fs.shared.master.call(verb, subject, request).await?;
        FileError::check(verb, subject, response.failure)?;
        let mut entry = response.entry.unwrap_or_default();
        if let Some(info) = &mut entry.info {
            self.fs.shared.grants.extract(info);
        }
        Entry::from_wire(entry)
    }

    async fn request_done<M>(&self, verb: &'static str, subject: &str, request: M) -> Result<()>
    where
        M: Unary<Answer = DoneResponse>,
    {
        FileError::check(verb, subject, self.fs.shared.master.call(verb, subject, request).await?.failure)
    }

    fn freshness(&self, requested: Option<Freshness>) -> Option<wire::Freshness> {
        let freshness = requested.unwrap_or_else(|| Freshness::configured(self.fs.config()));
        let load = convert::load_metadata::to_wire(freshness.load);
        Some(wire::Freshness { load, sync_interval_ms: freshness.sync_interval_ms() })
    }
}
