//! The client's error, and the under-store errors that it contains.

use client::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::sync::Arc;
use types::{ErrorKind, GfsPath, Name, PathError};
use ufs::{Failure, Key, KeyError, UfsError, Verb};

enums! {
    Error: std::error::Error, From<PathError> {
        Refused { verb: &'static str, subject: String, kind: ErrorKind, message: String },
        Message { verb: &'static str, subject: String, what: String },
        NoMaster { masters: String, why: String },
        Worker { verb: &'static str, subject: String, address: String, why: String },
        NoWorker { verb: &'static str, subject: String },
        TooFewWorkers { path: String, found: usize, needed: usize },
        Timeout { verb: &'static str, subject: String, seconds: u64, last: Option<String> },
        Path(value: PathError),
        IsDirectory { verb: &'static str, path: String },
        Incomplete { verb: &'static str, path: String },
        OutOfRange { path: String, offset: u64, length: u64 },
        Short { path: String, block: String, got: u64, expected: u64 },
        Store { path: String, source: UfsError },
        WriterBroken { path: String },
        NoStore { path: String, write_type: &'static str },
    }
}

functions! {
    impl Error {
        fn kind(self: &Self) -> ErrorKind;
        fn is_stale(self: &Self) -> bool;
    }
}

aliases! { client::Result<u8> = Result<u8, Error>; }

enums! {
    Verb: Copy, Eq, Hash, Debug, Display {
        Open, Check, Stat, List, Read, Write, Delete, MakeDir, Rename, Copy, SetAttributes, Sweep,
    }
    Failure: std::error::Error, Clone, Eq, From<KeyError> {
        NotFound, AlreadyExists, IsDirectory, NotDirectory, NotEmpty,
        NoStore { words: String },
        BadCredential { words: String },
        Refused { words: String },
        WrongPlace { words: String },
        ReadOnly,
        Changed { expected: String, found: String },
        Damaged,
        Short { expected_bytes: u64, got_bytes: u64 },
        Busy { words: String },
        Unreachable { words: String },
        TimedOut { after_ms: u64 },
        OutcomeUnknown { words: String },
        Full { words: String },
        Unsupported { words: String },
        BadKey(value: KeyError),
        BadRequest { words: String },
        BadSetting { words: String },
        Contradiction { words: String },
        Internal { words: String },
    }
    KeyError: std::error::Error, Clone, Eq, From<PathError> {
        Absolute, Part(value: PathError), Reserved(value: String),
    }
}

traits! {
    UfsError: Clone, Eq, std::error::Error;
    Key: Clone, Hash, Ord, TryFrom<String, Error = KeyError>, Display, Debug;
}

functions! {
    impl Verb {
        fn name(self: Self) -> &'static str;
        fn is_mutation(self: Self) -> bool;
    }
    impl UfsError {
        fn new(verb: Verb, uri: impl Into<Arc<str>>, key: Option<&Key>, failure: Failure) -> UfsError;
        fn verb(self: &Self) -> Verb;
        fn key(self: &Self) -> Option<&Key>;
        fn failure(self: &Self) -> &Failure;
        fn kind(self: &Self) -> ErrorKind;
        fn is_changed(self: &Self) -> bool;
        fn is_damaged(self: &Self) -> bool;
        fn is_not_found(self: &Self) -> bool;
    }
    impl Key {
        fn root() -> Key;
        fn parse(text: &str) -> Result<Key, KeyError>;
        fn of_path(path: &GfsPath, mount: &GfsPath) -> Option<Result<Key, KeyError>>;
        fn as_str(self: &Self) -> &str;
        fn is_root(self: &Self) -> bool;
        fn is_dir(self: &Self) -> bool;
        fn name(self: &Self) -> &str;
        fn parent(self: &Self) -> Option<Key>;
        fn to_dir(self: &Self) -> Key;
        fn to_file(self: &Self) -> Key;
        fn join(self: &Self, name: &Name) -> Result<Key, KeyError>;
    }
}

traits! { String: From<Key>; }

const _: [Verb; 12] = Verb::ALL;
