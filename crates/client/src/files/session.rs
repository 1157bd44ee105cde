//! Sessions, which own cluster-wide locks and keep open generations readable after other clients replace them.

use super::{Entry, FileError, Files, Lookup, Reason, Result};
use bytes::Bytes;
use proto::Unary;
use proto::admin::{CloseSessionRequest, HoldEntryRequest, OpenSessionRequest, RenewSessionRequest};
use rpc::SystemEntropy;
use std::time::Duration;
use types::{Entropy, ErrorKind, FileId, GfsPath};

/// The number of open generations that one renewal can list.
const OPEN_GENERATIONS_MAX: usize = 200_000;
const SUBJECT: &str = "the session";

/// The id of a session. Any user who knows it can use the session, so keep it secret.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct SessionId(pub u128);

impl SessionId {
    /// Generates an id. Never reuse the id of a session that has ended.
    pub fn random() -> SessionId {
        SessionId(SystemEntropy.next_u128())
    }

    pub(super) fn to_wire(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }
}

/// A handle to a session, which acts as the user of its [`Files`]. Cheap to clone. It has no background task: the
/// caller renews the session, and dropping the handle does not close it.
///
/// Every method except [`Session::hold_entry`] fails with `Unsupported` if the masters have no sessions.
#[derive(Clone)]
pub struct Session {
    pub(super) files: Files,
    pub(super) id: SessionId,
}

impl Files {
    /// Returns a handle to the session `id`, without contacting a master.
    pub fn session(&self, id: SessionId) -> Session {
        Session { files: self.clone(), id }
    }
}

impl Session {
    /// Opens the session, unless it is open. Success gives the same guarantee as a renewal.
    ///
    /// - `description`: identifies the client to operators. At most 256 bytes, without control characters.
    /// - `timeout`: from 2 seconds to 10 minutes.
    /// - Errors: `TooLarge` if the cluster has 10,000 sessions.
    pub async fn open(&self, description: &str, timeout: Duration) -> Result<()> {
        let request = OpenSessionRequest {
            operation: self.files.fs.new_operation(),
            session: self.id.to_wire(),
            description: description.to_owned(),
            timeout_ms: u64::try_from(timeout.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX),
        };
        FileError::check("open", SUBJECT, self.call("open", SUBJECT, request).await?.failure)
    }

    /// Renews the session. On success, no master expires it within its timeout from the start of this call.
    ///
    /// The cached blocks of `open_generations` stay readable until a later renewal omits them, even if their files are
    /// replaced or removed. Only the first 200,000 count.
    ///
    /// Errors: `SessionEnded`.
    pub async fn renew(&self, open_generations: &[FileId]) -> Result<()> {
        let open_files = open_generations.iter().take(OPEN_GENERATIONS_MAX).map(|file| file.to_wire()).collect();
        let request = RenewSessionRequest { session: self.id.to_wire(), open_files };
        FileError::check("renew", SUBJECT, self.call("renew", SUBJECT, request).await?.failure)
    }

    /// Ends the session, and releases its locks and generations. Succeeds if it has already ended.
    pub async fn close(&self) -> Result<()> {
        let request = CloseSessionRequest { session: self.id.to_wire() };
        FileError::check("close", SUBJECT, self.call("close", SUBJECT, request).await?.failure)
    }

    /// Like [`Files::entry_with`], but also holds the returned generation until the second renewal from now. Never
    /// fails because of the session: without one, the generation is not held.
    pub async fn hold_entry(&self, path: &GfsPath, options: Lookup) -> Result<Entry> {
        self.hold(path, options, false).await
    }

    /// Like [`Session::hold_entry`], but first waits for a rename or delete that may take the file from its path.
    #[doc(hidden)]
    pub async fn hold_entry_for_writing(&self, path: &GfsPath, options: Lookup) -> Result<Entry> {
        self.hold(path, options, true).await
    }

    async fn hold(&self, path: &GfsPath, options: Lookup, will_write: bool) -> Result<Entry> {
        let lookup =
            Some(proto::admin::LookupRequest { wants_grant: true, ..self.files.lookup_request(path, options) });
        let request = HoldEntryRequest { session: self.id.to_wire(), lookup, will_write };
        match self.files.request_entry("look up", path.as_str(), request).await {
            Err(error) if error.kind() == ErrorKind::Unimplemented => self.files.entry_with(path, options).await,
            result => result,
        }
    }

    pub(super) async fn call<M: Unary>(&self, verb: &'static str, subject: &str, request: M) -> Result<M::Answer> {
        self.files.fs.shared.master.call(verb, subject, request).await.map_err(|error| match error.kind() {
            ErrorKind::Unimplemented => FileError::new(Reason::Unsupported, error),
            _ => error.into(),
        })
    }
}
