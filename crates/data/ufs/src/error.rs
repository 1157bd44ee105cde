//! Under-store errors and their remedies.

use crate::key::{Key, KeyError};
use std::fmt;
use std::sync::Arc;
use types::ErrorKind;

/// An under-store operation. The variants are in the order of [`Verb::ALL`], which metrics use.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Verb {
    Open,
    Check,
    Stat,
    List,
    Read,
    Write,
    Delete,
    MakeDir,
    Rename,
    Copy,
    SetAttributes,
    Sweep,
}

impl Verb {
    pub const ALL: [Verb; 12] = [
        Verb::Open,
        Verb::Check,
        Verb::Stat,
        Verb::List,
        Verb::Read,
        Verb::Write,
        Verb::Delete,
        Verb::MakeDir,
        Verb::Rename,
        Verb::Copy,
        Verb::SetAttributes,
        Verb::Sweep,
    ];

    /// Returns the name used in messages and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Verb::Open => "open",
            Verb::Check => "check",
            Verb::Stat => "stat",
            Verb::List => "list",
            Verb::Read => "read",
            Verb::Write => "write",
            Verb::Delete => "delete",
            Verb::MakeDir => "make directory",
            Verb::Rename => "rename",
            Verb::Copy => "copy",
            Verb::SetAttributes => "set attributes of",
            Verb::Sweep => "sweep",
        }
    }

    /// Returns whether the operation modifies the store.
    pub fn is_mutation(self) -> bool {
        match self {
            Verb::Open | Verb::Check | Verb::Stat | Verb::List | Verb::Read => false,
            Verb::Write
            | Verb::Delete
            | Verb::MakeDir
            | Verb::Rename
            | Verb::Copy
            | Verb::SetAttributes
            | Verb::Sweep => true,
        }
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The cause of a failed operation. The `words` fields hold the detail message, usually the store's own, with
/// credentials redacted.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    #[error("no such file or object")]
    NotFound,
    #[error("it already exists")]
    AlreadyExists,
    #[error("it is a directory")]
    IsDirectory,
    #[error("it or one of its parents is not a directory")]
    NotDirectory,
    #[error("the directory is not empty")]
    NotEmpty,
    #[error("the store does not exist or is inaccessible: {words}; create it or correct the address")]
    NoStore { words: String },
    #[error("the store does not accept the credential: {words}; correct or renew it")]
    BadCredential { words: String },
    #[error("the store denied access: {words}; grant this permission to the credential or the process")]
    Refused { words: String },
    #[error("the store is at another endpoint: {words}; correct the endpoint and region")]
    WrongPlace { words: String },
    #[error("the store is mounted read-only")]
    ReadOnly,
    #[error("the object has changed: expected {expected}, found {found}")]
    Changed { expected: String, found: String },
    /// A checksum mismatch, which is detected only at the end of a read. Any of the bytes already read may be wrong, so
    /// resuming does not help.
    #[error(
        "the data was corrupted in transit and does not match the store's checksum; read it again from its beginning"
    )]
    Damaged,
    #[error("the store sent {got_bytes} of {expected_bytes} bytes")]
    Short { expected_bytes: u64, got_bytes: u64 },
    #[error("the store is throttling requests: {words}")]
    Busy { words: String },
    #[error("the store cannot be reached or returned an error: {words}")]
    Unreachable { words: String },
    #[error("no response within {after_ms} ms")]
    TimedOut { after_ms: u64 },
    #[error("the outcome is unknown: {words}; check the store before retrying")]
    OutcomeUnknown { words: String },
    #[error("{}", describe_full(words))]
    Full { words: String },
    #[error("this store does not support the operation: {words}")]
    Unsupported { words: String },
    #[error("the key cannot be used: {0}")]
    BadKey(#[from] KeyError),
    #[error("{words}")]
    BadRequest { words: String },
    #[error("{words}")]
    BadSetting { words: String },
    #[error("the store's response is inconsistent: {words}")]
    Contradiction { words: String },
    #[error("unexpected: {words}")]
    Internal { words: String },
}

/// Begins the detail of a [`Failure::Full`] that concerns this host instead of the store.
pub(crate) const LOCAL_DISK_FULL: &str = "the worker's local disk is full";

fn describe_full(words: &str) -> String {
    if words.starts_with(LOCAL_DISK_FULL) {
        return words.to_owned();
    }
    format!("the store is full: {words}; free space or raise its quota")
}

/// A failed call: its operation, object and cause. It is cheap to clone and never contains a credential.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UfsError {
    verb: Verb,
    uri: Arc<str>,
    key: Option<Key>,
    failure: Failure,
}

impl UfsError {
    /// Creates an error. `uri` is the store's base, as returned by [`crate::UnderStore::uri`].
    pub fn new(verb: Verb, uri: impl Into<Arc<str>>, key: Option<&Key>, failure: Failure) -> UfsError {
        UfsError { verb, uri: uri.into(), key: key.cloned(), failure }
    }
    pub fn verb(&self) -> Verb {
        self.verb
    }
    pub fn key(&self) -> Option<&Key> {
        self.key.as_ref()
    }
    pub fn failure(&self) -> &Failure {
        &self.failure
    }

    /// Returns the category that determines how a caller should react.
    pub fn kind(&self) -> ErrorKind {
        match &self.failure {
            Failure::NotFound => ErrorKind::NotFound,
            Failure::AlreadyExists => ErrorKind::AlreadyExists,
            Failure::IsDirectory
            | Failure::NotDirectory
            | Failure::NotEmpty
            | Failure::NoStore { .. }
            | Failure::BadCredential { .. }
            | Failure::Refused { .. }
            | Failure::WrongPlace { .. }
            | Failure::Changed { .. }
            | Failure::Damaged => ErrorKind::Precondition,
            Failure::ReadOnly => ErrorKind::Denied,
            Failure::Short { .. } | Failure::Unreachable { .. } => ErrorKind::Unavailable,
            Failure::Busy { .. } => ErrorKind::Busy,
            Failure::TimedOut { .. } | Failure::OutcomeUnknown { .. } => ErrorKind::Timeout,
            Failure::Full { .. } => ErrorKind::Full,
            Failure::Unsupported { .. } => ErrorKind::Unimplemented,
            Failure::BadKey(_) | Failure::BadRequest { .. } | Failure::BadSetting { .. } => ErrorKind::Invalid,
            Failure::Contradiction { .. } => ErrorKind::Corrupt,
            Failure::Internal { .. } => ErrorKind::Internal,
        }
    }

    /// Converts the failure of a mutation that may still have taken effect to `OutcomeUnknown`.
    pub(crate) fn with_unknown_outcome(self) -> UfsError {
        let message = self.failure.to_string();
        UfsError { failure: Failure::OutcomeUnknown { words: message }, ..self }
    }

    /// Returns whether the object is not the expected version. The caller should then reload its metadata.
    pub fn is_changed(&self) -> bool {
        matches!(self.failure, Failure::Changed { .. })
    }
    /// Returns whether the checksum did not match. The caller must then discard all bytes that it has read.
    pub fn is_damaged(&self) -> bool {
        self.failure == Failure::Damaged
    }
    pub(crate) fn is_unsupported(&self) -> bool {
        matches!(self.failure, Failure::Unsupported { .. })
    }
    pub fn is_not_found(&self) -> bool {
        self.failure == Failure::NotFound
    }
}

impl fmt::Display for UfsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot {} {}", self.verb, self.uri)?;
        if let Some(key) = self.key.as_ref().filter(|key| !key.is_root()) {
            write!(f, "/{}", key.as_str().escape_debug())?;
        }
        write!(f, ": {}", self.failure)
    }
}

impl std::error::Error for UfsError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_message_names_operation_object_and_cause() {
        let key = Key::parse("a/b").expect("a valid key");
        let error = UfsError::new(Verb::Read, "s3://bucket/base", Some(&key), Failure::NotFound);
        assert_eq!(error.to_string(), "cannot read s3://bucket/base/a/b: no such file or object");
        let error = UfsError::new(
            Verb::Check,
            "file:///x",
            None,
            Failure::NoStore { words: "No such file or directory".into() },
        );
        assert_eq!(
            error.to_string(),
            "cannot check file:///x: the store does not exist or is inaccessible: No such file or directory; create it \
             or correct the address"
        );
    }
}
