//! Error classification and message formatting.

/// The class of an error, which tells the caller how to react. A [`crate::Reason`] may refine it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ErrorKind {
    /// The request is malformed or breaks a rule. The caller must change it.
    Invalid,
    /// The named entity does not exist.
    NotFound,
    /// The name is already in use.
    AlreadyExists,
    /// The principal lacks the permission, or the namespace is read-only.
    Denied,
    /// The current state forbids the operation: for example, a directory is not empty, a file is incomplete, a parent
    /// is a file, or a rename crosses stores.
    Precondition,
    /// The caller's identity is unknown. The caller must authenticate again.
    Unauthenticated,
    /// A tier, quota or limit is exhausted. Free some space or raise the limit.
    Full,
    /// The node is up but overloaded. Retry on the same node later.
    Busy,
    /// The node is unreachable, starting or no longer the leader. Retry on another node immediately.
    Unavailable,
    /// The outcome is unknown. Retry only with the same operation id.
    Timeout,
    /// A checksum or format is wrong. Try another replica; if none is intact, an operator must intervene.
    Corrupt,
    /// The protocol declares the operation, but the server does not implement it.
    Unimplemented,
    /// A bug in GooseFS.
    Internal,
}

impl ErrorKind {
    /// Returns whether the same request may succeed later without any intervention.
    pub fn is_transient(self) -> bool {
        matches!(self, ErrorKind::Busy | ErrorKind::Unavailable | ErrorKind::Timeout)
    }
}

/// Formats an error and its causes as one sentence. Omits a cause whose message already appears in the text.
pub fn sentence(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let message = error.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        cause = error.source();
    }
    text
}

/// Returns advice for a file system error on a user-chosen path, worded as the last clause of an error message.
pub fn remedy(error: &std::io::Error) -> &'static str {
    use std::io::ErrorKind as Io;
    match error.kind() {
        Io::PermissionDenied => "grant this user access, or choose a writable directory",
        Io::NotADirectory | Io::AlreadyExists | Io::IsADirectory => {
            "another file or directory is in the way: move it away, or choose another directory"
        }
        Io::ReadOnlyFilesystem => "make the disk writable, or choose a writable directory",
        Io::StorageFull | Io::QuotaExceeded => "free space there, or choose another directory",
        _ => "check the disk, or choose a writable directory",
    }
}
