//! Recognises refusals that reach the client only as text.
//!
//! An under store's errors pass through workers, whose protocol has only a status code, and through journaled outcomes
//! of renames and deletes. Their wording is the same in every release.

use super::Reason;
use types::ErrorKind;

const PHRASES: [(&str, Reason); 12] = [
    ("the store denied access: ", Reason::StoreDenied),
    ("the store does not accept the credential: ", Reason::StoreDenied),
    ("the object is archived (", Reason::StoreDenied),
    ("the object is locked (", Reason::StoreDenied),
    ("the store is full: ", Reason::NoSpace),
    ("; object stores allow at most ", Reason::NameTooLong),
    ("KeyTooLongError: ", Reason::NameTooLong),
    (": File name too long", Reason::NameTooLong),
    ("HDFS does not allow a colon", Reason::Reserved),
    (", which is reserved for unfinished writes", Reason::Reserved),
    (": it or one of its parents is not a directory", Reason::NotDirectory),
    (" was aborted or has expired; ", Reason::WriteExpired),
];

/// Returns the reason that the message of a final refusal gives, if it is a known one.
pub(super) fn reason(kind: ErrorKind, message: &str) -> Option<Reason> {
    let is_refusal = matches!(kind, ErrorKind::Precondition | ErrorKind::Invalid);
    PHRASES.iter().find(|(phrase, _)| is_refusal && message.contains(phrase)).map(|(_, reason)| *reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ufs::{Failure, Key, UfsError, Verb};

    #[test]
    fn refusals_by_a_store_are_recognised() {
        let words = || "because".to_owned();
        let reserved = Key::parse(".goosefs-tmp-1").expect_err("the name is reserved");
        for (failure, expected) in [
            (Failure::Refused { words: words() }, Some(Reason::StoreDenied)),
            (Failure::BadCredential { words: words() }, Some(Reason::StoreDenied)),
            (Failure::Full { words: words() }, Some(Reason::NoSpace)),
            (Failure::BadKey(reserved), Some(Reason::Reserved)),
            (Failure::NotDirectory, Some(Reason::NotDirectory)),
            (Failure::BadRequest { words: "File name too long".into() }, Some(Reason::NameTooLong)),
            (Failure::BadRequest { words: words() }, None),
        ] {
            let message = UfsError::new(Verb::Write, "s3://bucket", None, failure).to_string();
            assert_eq!(reason(ErrorKind::Precondition, &message), expected, "{message}");
            assert_eq!(reason(ErrorKind::Unavailable, &message), None, "{message}");
        }
    }
}
