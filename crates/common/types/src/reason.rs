//! The reasons of errors, and their numbers on the wire and in the journal (`design/protocols.md`).

mod phrases;

/// The cause of an error, in the detail that an errno, a Java exception or an S3 code needs.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Reason {
    /// The path or inode does not exist.
    NotFound,
    /// The path or extended attribute already exists.
    AlreadyExists,
    /// The caller lacks a permission (`EACCES`).
    Denied,
    /// Only the owner, a member of the new group or a superuser may do this (`EPERM`).
    NotOwner,
    /// The namespace is read-only.
    ReadOnly,
    /// The directory has entries.
    NotEmpty,
    /// The operation needs a file.
    IsDirectory,
    /// The path, or one of its parents, is not a directory.
    NotDirectory,
    /// The path is a symbolic link, which cannot be written.
    IsSymlink,
    /// The name or the entry belongs to GooseFS, or the under store cannot hold the name.
    Reserved,
    /// The under store refuses its credential, or the request.
    StoreDenied,
    /// The cache or the under store is full, or the under store's quota is exhausted.
    NoSpace,
    /// The path was locked by another operation, or a server was overloaded, for as long as the client retried.
    Busy,
    /// The draft was discarded, or its namespace has changed. A new draft may succeed.
    WriteExpired,
    /// The source and the target are in different namespaces.
    CrossMount,
    /// The root of a namespace cannot be removed, renamed or replaced.
    MountRoot,
    /// The target of a rename is inside its source.
    IntoItself,
    /// The file is still being written.
    Incomplete,
    /// The file is not the generation that the caller expected.
    ConditionFailed,
    /// The generation being read has been replaced or removed.
    Stale,
    /// The extended attribute does not exist.
    NoAttribute,
    /// A name, the path, its key in the under store or the target of a link exceeds its limit.
    NameTooLong,
    /// A file or an attribute exceeds its limit.
    TooLarge,
    /// The session has expired or was closed. Its locks are released, and its fenced drafts cannot be committed.
    SessionEnded,
    /// The masters have no sessions: they run an older release, or the cluster's feature level is too low.
    Unsupported,
    /// Any other cause; the error's [`crate::ErrorKind`] is all that is known.
    Other,
    /// The under store is still working on a rename or delete. Repeating the call waits for its outcome.
    InProgress,
    /// The under store rejects a tag.
    InvalidTag,
    /// The under store lacks a part of a multipart upload, or has another version of it.
    InvalidPart,
    /// A user or a namespace has reached a limit on unevictable bytes or on jobs (`EDQUOT`).
    QuotaExceeded,
}

impl Reason {
    /// Returns the reason's permanent number, as in `Failure.Reason` of `files.proto`. It is never 0.
    #[doc(hidden)]
    pub fn to_wire(self) -> u8 {
        match self {
            Reason::NotOwner => 1,
            Reason::ReadOnly => 2,
            Reason::NotEmpty => 3,
            Reason::IsDirectory => 4,
            Reason::NotDirectory => 5,
            Reason::CrossMount => 6,
            Reason::MountRoot => 7,
            Reason::IntoItself => 8,
            Reason::Incomplete => 9,
            Reason::ConditionFailed => 10,
            Reason::NoAttribute => 11,
            Reason::NameTooLong => 12,
            Reason::TooLarge => 13,
            Reason::SessionEnded => 14,
            Reason::Reserved => 20,
            Reason::IsSymlink => 21,
            Reason::WriteExpired => 22,
            Reason::StoreDenied => 24,
            Reason::NoSpace => 25,
            Reason::Stale => 26,
            Reason::InProgress => 27,
            Reason::InvalidTag => 28,
            Reason::InvalidPart => 29,
            Reason::QuotaExceeded => 30,
            // The client derives these from the error's kind.
            Reason::Other
            | Reason::NotFound
            | Reason::AlreadyExists
            | Reason::Denied
            | Reason::Busy
            | Reason::Unsupported => 23,
        }
    }

    /// Returns `None` for 0, which means that the sender gave no reason, and `Other` for an unknown number.
    #[doc(hidden)]
    pub fn from_wire(number: i32) -> Option<Reason> {
        Some(match number {
            0 => return None,
            1 => Reason::NotOwner,
            2 => Reason::ReadOnly,
            3 => Reason::NotEmpty,
            4 => Reason::IsDirectory,
            5 => Reason::NotDirectory,
            6 => Reason::CrossMount,
            7 => Reason::MountRoot,
            8 => Reason::IntoItself,
            9 => Reason::Incomplete,
            10 => Reason::ConditionFailed,
            11 => Reason::NoAttribute,
            12 => Reason::NameTooLong,
            13 => Reason::TooLarge,
            14 => Reason::SessionEnded,
            20 => Reason::Reserved,
            21 => Reason::IsSymlink,
            22 => Reason::WriteExpired,
            24 => Reason::StoreDenied,
            25 => Reason::NoSpace,
            26 => Reason::Stale,
            27 => Reason::InProgress,
            28 => Reason::InvalidTag,
            29 => Reason::InvalidPart,
            30 => Reason::QuotaExceeded,
            _ => Reason::Other,
        })
    }
}
