//! Assigns reasons to under-store errors.
//!
//! [`Failure`] is part of the client's API and cannot gain variants, so several causes share `BadRequest`. They differ
//! in how their detail begins: with a constant below, or with the store's error code. Keys and the store's own message
//! come later, and are never examined.

use crate::{Failure, KeyError, UfsError};
use types::Reason;

pub(crate) const ARCHIVED: &str = "the object is archived";
pub(crate) const LOCKED: &str = "the object is locked";
pub(crate) const HDFS_NAME: &str =
    "HDFS does not allow a colon in a name, or the directory /.reserved; choose another name";
const LONG_KEY: &str = "with the mount's prefix it has";

const BEGINNINGS: [(&str, Reason); 9] = [
    (ARCHIVED, Reason::StoreDenied),
    (LOCKED, Reason::StoreDenied),
    (HDFS_NAME, Reason::Reserved),
    (LONG_KEY, Reason::NameTooLong),
    // The operating system's text for ENAMETOOLONG.
    ("File name too long", Reason::NameTooLong),
    ("KeyTooLongError", Reason::NameTooLong),
    ("PathComponentTooLongException", Reason::NameTooLong),
    ("InvalidTag", Reason::InvalidTag),
    ("InvalidPart", Reason::InvalidPart),
];

pub(crate) fn key_too_long(bytes: usize, limit: usize) -> Failure {
    Failure::BadRequest { words: format!("{LONG_KEY} {bytes} bytes; object stores allow at most {limit}") }
}

impl UfsError {
    /// Returns the reason to report to a client, or `Other` if the kind suffices.
    pub fn reason(&self) -> Reason {
        match self.failure() {
            Failure::BadCredential { .. } | Failure::Refused { .. } => Reason::StoreDenied,
            Failure::Full { .. } => Reason::NoSpace,
            Failure::NotDirectory => Reason::NotDirectory,
            Failure::BadKey(error) => error.reason(),
            // An error that follows status 200, as the completion of an upload may send, is `Unreachable`.
            Failure::BadRequest { words } | Failure::Unreachable { words } => {
                let found = BEGINNINGS.iter().find(|(beginning, _)| words.starts_with(beginning));
                found.map_or(Reason::Other, |(_, reason)| *reason)
            }
            Failure::NotFound
            | Failure::AlreadyExists
            | Failure::IsDirectory
            | Failure::NotEmpty
            | Failure::ReadOnly
            | Failure::Damaged
            | Failure::NoStore { .. }
            | Failure::WrongPlace { .. }
            | Failure::Changed { .. }
            | Failure::Short { .. }
            | Failure::Busy { .. }
            | Failure::TimedOut { .. }
            | Failure::OutcomeUnknown { .. }
            | Failure::Unsupported { .. }
            | Failure::BadSetting { .. }
            | Failure::Contradiction { .. }
            | Failure::Internal { .. } => Reason::Other,
        }
    }
}

impl KeyError {
    /// Returns the reason to report to a client, or `Other` if the key is merely invalid.
    pub fn reason(&self) -> Reason {
        match self {
            KeyError::Reserved(_) => Reason::Reserved,
            KeyError::Absolute | KeyError::Part(_) => Reason::Other,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{Key, Verb};
    use types::ErrorKind;

    /// Checks the reason, and that the message has the phrase from which released clients infer it.
    pub(crate) fn check_reason(failure: Failure, expected: Reason) {
        let error = UfsError::new(Verb::Write, "s3://bucket", None, failure);
        let message = error.to_string();
        assert_eq!(error.reason(), expected, "{message}");
        assert_eq!(Reason::from_status_message(ErrorKind::Precondition, &message), expected, "{message}");
        assert_eq!(Reason::from_status_message(ErrorKind::Unavailable, &message), Reason::Other, "{message}");
    }

    #[test]
    fn refusals_by_a_store_are_recognised() {
        let words = || "because".to_owned();
        let reserved = Key::parse(".goosefs-tmp-1").expect_err("the name is reserved");
        check_reason(Failure::Refused { words: words() }, Reason::StoreDenied);
        check_reason(Failure::BadCredential { words: words() }, Reason::StoreDenied);
        check_reason(Failure::Full { words: words() }, Reason::NoSpace);
        check_reason(Failure::BadKey(reserved), Reason::Reserved);
        check_reason(Failure::NotDirectory, Reason::NotDirectory);
        check_reason(key_too_long(1025, 1024), Reason::NameTooLong);
        check_reason(Failure::BadRequest { words: HDFS_NAME.into() }, Reason::Reserved);
        check_reason(Failure::BadRequest { words: "File name too long".into() }, Reason::NameTooLong);
        check_reason(Failure::BadRequest { words: words() }, Reason::Other);
    }

    #[test]
    fn keys_and_store_messages_do_not_affect_the_reason() {
        for (text, _) in BEGINNINGS {
            let key = Key::parse(text).expect("a valid key");
            let failure = Failure::BadRequest { words: format!("InvalidRequest: {text}") };
            assert_eq!(UfsError::new(Verb::Write, "s3://bucket", Some(&key), failure).reason(), Reason::Other);
        }
    }
}
