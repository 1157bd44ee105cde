//! Maps error kinds to and from gRPC status codes.

use bytes::Bytes;
use prost::Message;
use proto::Unary;
use std::sync::Arc;
use tonic::{Code, Status};
use types::ErrorKind;

/// Maximum length of a status message. It is sent percent-encoded in the trailers, whose usual limit is 16 KiB. Three
/// times this length fits, but a maximum-length path would not.
pub const MAX_STATUS_BYTES: usize = 4096;
/// Only this text identifies tonic's status for a stream that ends within a message.
const TRUNCATED_MESSAGE: &str = "Unexpected EOF decoding stream.";

/// Returns the status for an error of `kind`. `message` is shown to the user, and is truncated to [`MAX_STATUS_BYTES`].
pub fn status(kind: ErrorKind, message: impl Into<String>) -> Status {
    Status::new(code(kind), truncate_message(message.into()))
}

/// Returns a status which also invalidates the data that was already sent. Its code is ABORTED, with which gRPC tells a
/// client to restart the operation.
pub fn invalidating_status(message: impl Into<String>) -> Status {
    Status::new(Code::Aborted, truncate_message(message.into()))
}

/// Returns whether the caller must discard the data that it received before `status`.
pub fn invalidates_sent_data(status: &Status) -> bool {
    status.code() == Code::Aborted
}

/// Decodes the response to the unary method `M`. Error: INTERNAL if it is malformed.
pub fn decode_response<M: Unary>(response: Bytes) -> Result<M::Answer, Status> {
    M::Answer::decode(response)
        .map_err(|error| status(ErrorKind::Internal, format!("cannot decode the response to {}: {error}", M::PATH)))
}

/// Removes the middle of a long message. That is usually a part of a path, and the reason follows it.
fn truncate_message(mut message: String) -> String {
    if message.len() > MAX_STATUS_BYTES {
        let kept_bytes = (MAX_STATUS_BYTES - '…'.len_utf8()) / 2;
        let middle = message.floor_char_boundary(kept_bytes)..message.ceil_char_boundary(message.len() - kept_bytes);
        message.replace_range(middle, "…");
    }
    message
}

/// Returns a status for a failure that is not the peer's response to the request: the connection failed, or the peer is
/// unresponsive or stopping.
pub fn transport_error(kind: ErrorKind, message: impl Into<String>) -> Status {
    let mut status = status(kind, message);
    let text = status.message().to_owned();
    status.set_source(Arc::new(TransportError(text)));
    status
}

#[derive(thiserror::Error, Debug)]
#[error("{0}")]
struct TransportError(String);

/// Returns whether the peer itself sent `status`, which shows that it is reachable although the call failed.
pub fn is_server_response(status: &Status) -> bool {
    std::error::Error::source(status).is_none() && !is_broken_call(status)
}

fn code(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::Invalid => Code::InvalidArgument,
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::AlreadyExists => Code::AlreadyExists,
        ErrorKind::Denied => Code::PermissionDenied,
        ErrorKind::Precondition => Code::FailedPrecondition,
        ErrorKind::Unauthenticated => Code::Unauthenticated,
        ErrorKind::Full => Code::ResourceExhausted,
        ErrorKind::Busy | ErrorKind::Unavailable => Code::Unavailable,
        ErrorKind::Timeout => Code::DeadlineExceeded,
        ErrorKind::Corrupt => Code::DataLoss,
        ErrorKind::Unimplemented => Code::Unimplemented,
        ErrorKind::Internal => Code::Internal,
    }
}

/// Returns the error category of a status. [`ErrorKind::Busy`] is returned as `Unavailable`, because both use the same
/// code. A call whose connection or stream broke is `Unavailable` too.
pub fn kind_of(status: &Status) -> ErrorKind {
    if is_broken_call(status) {
        return ErrorKind::Unavailable;
    }
    match status.code() {
        Code::InvalidArgument | Code::OutOfRange => ErrorKind::Invalid,
        Code::NotFound => ErrorKind::NotFound,
        Code::AlreadyExists => ErrorKind::AlreadyExists,
        Code::PermissionDenied => ErrorKind::Denied,
        Code::FailedPrecondition => ErrorKind::Precondition,
        Code::Unauthenticated => ErrorKind::Unauthenticated,
        Code::ResourceExhausted => ErrorKind::Full,
        Code::Unavailable | Code::Aborted | Code::Cancelled | Code::Unknown => ErrorKind::Unavailable,
        Code::DeadlineExceeded => ErrorKind::Timeout,
        Code::DataLoss => ErrorKind::Corrupt,
        Code::Unimplemented => ErrorKind::Unimplemented,
        Code::Internal | Code::Ok => ErrorKind::Internal,
    }
}

/// Returns whether tonic made `status` because a connection or stream broke. Its code then says nothing about the
/// request: for example, a call that races with a graceful shutdown gets INTERNAL.
fn is_broken_call(status: &Status) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    match status.code() {
        // Our servers never send it. tonic uses it for a closed channel, and for a response without a status.
        Code::Unknown => true,
        Code::Internal if status.message() == TRUNCATED_MESSAGE => true,
        _ => causes.any(|cause| cause.is::<hyper::Error>()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_kinds_round_trip_through_status_codes() {
        for (kind, expected) in [
            (ErrorKind::Invalid, Code::InvalidArgument),
            (ErrorKind::NotFound, Code::NotFound),
            (ErrorKind::AlreadyExists, Code::AlreadyExists),
            (ErrorKind::Denied, Code::PermissionDenied),
            (ErrorKind::Precondition, Code::FailedPrecondition),
            (ErrorKind::Unauthenticated, Code::Unauthenticated),
            (ErrorKind::Full, Code::ResourceExhausted),
            (ErrorKind::Unavailable, Code::Unavailable),
            (ErrorKind::Timeout, Code::DeadlineExceeded),
            (ErrorKind::Corrupt, Code::DataLoss),
            (ErrorKind::Unimplemented, Code::Unimplemented),
            (ErrorKind::Internal, Code::Internal),
        ] {
            let converted = status(kind, "why");
            assert_eq!(converted.code(), expected);
            assert_eq!(kind_of(&converted), kind);
        }
        assert_eq!(status(ErrorKind::Busy, "").code(), Code::Unavailable);
    }

    #[test]
    fn invalidating_status_is_transient() {
        let invalidating = invalidating_status("why");
        assert!(invalidates_sent_data(&invalidating) && kind_of(&invalidating).is_transient());
        assert!(!invalidates_sent_data(&status(ErrorKind::Unavailable, "why")));
    }

    #[test]
    fn transport_errors_are_distinguished_from_server_responses() {
        let (response, failure) = (status(ErrorKind::Busy, "why"), transport_error(ErrorKind::Unavailable, "why"));
        assert_eq!((response.code(), response.message()), (failure.code(), failure.message()));
        assert!(is_server_response(&response) && !is_server_response(&failure));
    }

    #[test]
    fn long_message_is_truncated_at_a_character_boundary() {
        let long = status(ErrorKind::Invalid, "ü".repeat(100_000));
        assert!(long.message().len() <= MAX_STATUS_BYTES);
        assert!(long.message().contains("ü…ü"));
        let refusal = status(ErrorKind::Invalid, format!("{}: the reason", "/a".repeat(2048)));
        assert!(refusal.message().ends_with("/a: the reason"));
        assert_eq!(status(ErrorKind::Invalid, "short").message(), "short");
    }
}
