//! Infers the reason of an error that arrives without one: from a server up to 0.3.0, or from an outcome that was
//! journaled below feature level 16. A path in the message can mislead the inference.
//!
//! Clients up to 0.3.0 match the same phrases, so servers must keep sending them. A new reason needs no phrase.

use super::Reason;
use crate::ErrorKind;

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
const STORE_CODES: [(&str, Reason); 2] = [(": InvalidTag", Reason::InvalidTag), (": InvalidPart", Reason::InvalidPart)];
const STALE_PHRASES: [&str; 2] = ["changed in its under store", "was removed or rewritten"];
const IN_PROGRESS_PREFIX: &str = "In progress";

impl Reason {
    /// Infers the reason from the message of a status.
    #[doc(hidden)]
    pub fn from_status_message(kind: ErrorKind, message: &str) -> Reason {
        if STALE_PHRASES.iter().any(|phrase| message.contains(phrase)) {
            Reason::Stale
        } else if message.starts_with(IN_PROGRESS_PREFIX) {
            Reason::InProgress
        } else {
            Reason::from_refusal_message(kind, message)
        }
    }

    /// Infers the reason from the message of a master's final refusal.
    #[doc(hidden)]
    pub fn from_refusal_message(kind: ErrorKind, message: &str) -> Reason {
        if !matches!(kind, ErrorKind::Precondition | ErrorKind::Invalid) {
            return Reason::Other;
        }
        let found = PHRASES.iter().chain(&STORE_CODES).find(|(phrase, _)| message.contains(phrase));
        found.map_or(Reason::Other, |(_, reason)| *reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The crates that write the messages check them against this table.
    #[test]
    fn the_phrases_of_released_clients_are_pinned() {
        let released = "\
            StoreDenied=the store denied access: |\
            StoreDenied=the store does not accept the credential: |\
            StoreDenied=the object is archived (|\
            StoreDenied=the object is locked (|\
            NoSpace=the store is full: |\
            NameTooLong=; object stores allow at most |\
            NameTooLong=KeyTooLongError: |\
            NameTooLong=: File name too long|\
            Reserved=HDFS does not allow a colon|\
            Reserved=, which is reserved for unfinished writes|\
            NotDirectory=: it or one of its parents is not a directory|\
            WriteExpired= was aborted or has expired; ";
        assert_eq!(PHRASES.map(|(phrase, reason)| format!("{reason:?}={phrase}")).join("|"), released);
    }
}
