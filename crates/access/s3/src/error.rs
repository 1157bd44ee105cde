//! Start-up errors, and the mapping from file-system errors to S3 error codes.

use client::files::{FileError, Reason};
use http::StatusCode;
use s3s::{S3Error, S3ErrorCode, S3Result};
use std::net::SocketAddr;
use types::ErrorKind;

/// The reason that a gateway cannot start.
#[derive(thiserror::Error, Debug)]
pub enum Error {
    #[error("cannot listen on {address} (see goosefs.proxy.web.bind.host and goosefs.proxy.web.port)")]
    Listen { address: SocketAddr, source: std::io::Error },
    #[error("cannot serve HTTPS")]
    Tls(#[from] client::SecurityError),
    #[error("the S3 gateway needs a copy of the masters' key file at goosefs.security.secret.key.file")]
    ClusterKey(#[from] rpc::Error),
}

impl Error {
    /// Returns the error category.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Error::Listen { .. } => ErrorKind::Unavailable,
            Error::Tls(_) | Error::ClusterKey(_) => ErrorKind::Invalid,
        }
    }
}

/// Converts a failed operation on an object.
pub(crate) fn to_s3(error: impl Into<FileError>) -> S3Error {
    let error = error.into();
    convert(error.reason(), error.kind(), types::sentence(&error))
}

fn convert(reason: Reason, kind: ErrorKind, message: String) -> S3Error {
    let code = match (reason, kind) {
        (Reason::IsDirectory | Reason::NotDirectory | Reason::NotEmpty, _) => return key_conflict(&message),
        // As in Ceph. SDKs would repeat the request after a 507.
        (Reason::QuotaExceeded, _) => return custom("QuotaExceeded", StatusCode::FORBIDDEN, message),
        (Reason::NoSpace, _) | (_, ErrorKind::Full) => {
            return custom("InsufficientStorage", StatusCode::INSUFFICIENT_STORAGE, message);
        }
        (Reason::NotFound, _) => S3ErrorCode::NoSuchKey,
        (Reason::AlreadyExists | Reason::ConditionFailed, _) => S3ErrorCode::PreconditionFailed,
        (Reason::Denied | Reason::NotOwner | Reason::ReadOnly | Reason::StoreDenied | Reason::MountRoot, _)
        | (_, ErrorKind::Denied | ErrorKind::Unauthenticated) => S3ErrorCode::AccessDenied,
        (Reason::NameTooLong, _) => S3ErrorCode::KeyTooLongError,
        (Reason::TooLarge, _) => S3ErrorCode::EntityTooLarge,
        (Reason::InvalidTag, _) => S3ErrorCode::InvalidTag,
        // The store may have kept the other of two concurrent parts with one number.
        (Reason::InvalidPart, _) => {
            return s3s::s3_error!(InvalidPart, "the store has another version of a part; upload it again: {message}");
        }
        (Reason::Reserved, _) => S3ErrorCode::InvalidArgument,
        (Reason::IsSymlink | Reason::CrossMount | Reason::IntoItself | Reason::NoAttribute, _) => {
            S3ErrorCode::InvalidRequest
        }
        (Reason::Busy, _) | (_, ErrorKind::Busy) => S3ErrorCode::SlowDown,
        // SDKs repeat the request after a 503, which starts a new read or write.
        (Reason::Stale | Reason::WriteExpired | Reason::SessionEnded, _)
        | (_, ErrorKind::Unavailable | ErrorKind::Timeout) => S3ErrorCode::ServiceUnavailable,
        (Reason::Incomplete, _) => S3ErrorCode::OperationAborted,
        (Reason::Unsupported, _) | (_, ErrorKind::Unimplemented) => S3ErrorCode::NotImplemented,
        // Includes other refusals by the under store. Clients would take a 409 for a lost race and retry.
        (_, ErrorKind::Precondition) => S3ErrorCode::InvalidRequest,
        (_, ErrorKind::Invalid) => S3ErrorCode::InvalidArgument,
        _ => S3ErrorCode::InternalError,
    };
    S3Error::with_message(code, message)
}

/// Elements of an error document besides the code and the message.
pub(crate) type Fields = Vec<(&'static str, String)>;

/// Carries fields as the source of an `S3Error`.
#[derive(thiserror::Error, Debug)]
#[error("{0:?}")]
struct Details(Fields);

/// Adds the fields that S3 sends with this error.
pub(crate) fn with_fields(mut error: S3Error, fields: Fields) -> S3Error {
    error.set_source(Box::new(Details(fields)));
    error
}

pub(crate) fn fields(error: &S3Error) -> Fields {
    error
        .source()
        .and_then(|source| source.downcast_ref::<Details>())
        .map_or_else(Vec::new, |Details(fields)| fields.clone())
}

/// Turns the error for a missing path into `None`.
pub(crate) fn if_present<T>(result: Result<T, FileError>) -> S3Result<Option<T>> {
    match result {
        Err(error) if matches!(error.reason(), Reason::NotFound | Reason::NotDirectory) => Ok(None),
        result => result.map(Some).map_err(to_s3),
    }
}

pub(crate) fn key_conflict(cause: &str) -> S3Error {
    s3s::s3_error!(InvalidRequest, "a name cannot be both an object and a directory of other objects: {cause}")
}

pub(crate) fn sha256_mismatch() -> S3Error {
    custom("XAmzContentSHA256Mismatch", StatusCode::BAD_REQUEST, "the body does not match x-amz-content-sha256".into())
}

/// Recognises an error document that `s3s` has written without a message, and supplies one.
pub(crate) fn explain(xml: &[u8]) -> Option<S3Error> {
    let (_, code) = str::from_utf8(xml.strip_suffix(b"</Code></Error>")?).ok()?.rsplit_once('>')?;
    let message = match code {
        "SignatureDoesNotMatch" => "the signature is wrong; check the secret key, and that no proxy alters the request",
        "InvalidBucketName" => "a bucket name starts with a letter or digit, and may also contain `.`, `_` and `-`",
        "InvalidURI" => "the path and query must be percent-encoded UTF-8",
        "KeyTooLongError" => "the key exceeds 1,024 bytes",
        "MalformedXML" => "the body is not the XML document that this operation needs",
        _ => return None,
    };
    Some(S3Error::with_message(code.parse().ok()?, message))
}

/// Makes an error whose code `s3s` does not define.
pub(crate) fn custom(code: &'static str, status: StatusCode, message: String) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message);
    error.set_status_code(status);
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_decides_the_code_and_whether_clients_retry() {
        use Reason::*;
        for (reasons, code, status) in [
            (&[NotFound][..], "NoSuchKey", 404),
            (&[AlreadyExists, ConditionFailed], "PreconditionFailed", 412),
            (&[Denied, NotOwner, ReadOnly, StoreDenied, MountRoot], "AccessDenied", 403),
            (&[IsDirectory, NotDirectory, NotEmpty, IsSymlink], "InvalidRequest", 400),
            (&[CrossMount, IntoItself, NoAttribute, Other], "InvalidRequest", 400),
            (&[Reserved], "InvalidArgument", 400),
            (&[NameTooLong], "KeyTooLongError", 400),
            (&[InvalidTag], "InvalidTag", 400),
            (&[InvalidPart], "InvalidPart", 400),
            (&[TooLarge], "EntityTooLarge", 400),
            (&[Incomplete], "OperationAborted", 409),
            (&[Unsupported], "NotImplemented", 501),
            (&[Busy], "SlowDown", 503),
            (&[Stale, WriteExpired, SessionEnded], "ServiceUnavailable", 503),
            (&[QuotaExceeded], "QuotaExceeded", 403),
            (&[NoSpace], "InsufficientStorage", 507),
        ] {
            for reason in reasons {
                // A store's refusals have this kind, whatever their cause.
                let error = convert(*reason, ErrorKind::Precondition, String::new());
                assert_eq!(error.code().as_str(), code, "{reason:?}");
                assert_eq!(error.status_code().map(u16::from), Some(status), "{reason:?}");
            }
        }
    }
}
