//! Attaches an error's reason to its status. Over gRPC the reason is a trailer, which other clients ignore.

use crate::status::kind_of;
use tonic::{Code, Status};
use types::Reason;

/// The metadata key. Its value is the reason's number in decimal.
const KEY: &str = "goosefs-reason";

/// Attaches `reason`. Even [`Reason::Other`] matters, because it keeps the receiver from interpreting the message.
pub fn with_reason(mut status: Status, reason: Reason) -> Status {
    status.metadata_mut().insert(KEY, u16::from(reason.to_wire()).into());
    status
}

/// Returns the attached reason. Only if there is none, infers it from the message.
pub fn reason_of(status: &Status) -> Reason {
    attached_reason(status).unwrap_or_else(|| Reason::from_status_message(kind_of(status), status.message()))
}

/// Rebuilds a status from the fields of a frame or a response. `reason` is 0 if the sender gave none.
pub fn received_status(code: Code, reason: i32, message: impl Into<String>) -> Status {
    let status = Status::new(code, message);
    match Reason::from_wire(reason) {
        Some(reason) => with_reason(status, reason),
        None => status,
    }
}

pub(crate) fn attached_reason(status: &Status) -> Option<Reason> {
    let number = status.metadata().get(KEY)?.to_str().ok().and_then(|text| text.parse().ok());
    number.map_or(Some(Reason::Other), Reason::from_wire)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::failure;

    fn with_phrase() -> Status {
        Status::failed_precondition("the store is full: no")
    }

    #[test]
    fn a_reason_in_the_trailers_overrides_the_message() {
        assert_eq!(reason_of(&with_phrase()), Reason::NoSpace);
        for reason in [Reason::StoreDenied, Reason::Other] {
            let mut trailers = http::HeaderMap::new();
            with_reason(with_phrase(), reason).add_header(&mut trailers).expect("valid trailers");
            let received = Status::from_header_map(&trailers).expect("a status");
            assert_eq!(reason_of(&received), reason);
            assert_eq!(received.message(), with_phrase().message());
        }
    }

    #[test]
    fn an_unknown_reason_leaves_only_the_kind() {
        for value in ["200", "-1", "99999999999", "quota", ""] {
            let mut status = with_phrase();
            status.metadata_mut().insert(KEY, value.parse().expect("a valid value"));
            assert_eq!(reason_of(&status), Reason::Other, "{value:?}");
        }
    }

    #[test]
    fn reasons_have_the_numbers_of_the_protocol() {
        assert_eq!(i32::from(Reason::Other.to_wire()), i32::from(failure::Reason::CodeOnly));
        for number in 1..=255 {
            let reason = Reason::from_wire(number).expect("only 0 means no reason");
            match failure::Reason::try_from(number) {
                Ok(failure::Reason::CodeOnly) | Err(_) => assert_eq!(reason, Reason::Other),
                Ok(declared) => {
                    assert_eq!(format!("{reason:?}"), format!("{declared:?}"));
                    assert_eq!(i32::from(reason.to_wire()), number);
                }
            }
        }
    }
}
