//! Converts object-store responses to under-store errors, with credentials redacted.

use super::xml::Refusal;
use crate::error::Failure;
use crate::reason::{ARCHIVED, LOCKED};
use std::error::Error;
use types::Secret;

/// Maximum length of a store's message that is included in an error.
const MESSAGE_CHARS_MAX: usize = 400;
/// Shorter secrets are not redacted, because they would also match ordinary text.
const SECRET_BYTES_MIN: usize = 4;

/// Redacts the credentials of one store from messages.
#[derive(Default)]
pub(super) struct Redactor(Vec<Secret>);

impl Redactor {
    pub fn new(secrets: impl IntoIterator<Item = Secret>) -> Redactor {
        Redactor(secrets.into_iter().filter(|secret| secret.expose().len() >= SECRET_BYTES_MIN).collect())
    }

    /// Returns `text` as a single line of bounded length, with credentials redacted.
    pub fn redact(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in self.0.iter().filter_map(Secret::expose_str) {
            text = text.replace(secret, "(hidden)");
        }
        let shown: String =
            text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(MESSAGE_CHARS_MAX).collect();
        shown.trim().to_owned()
    }
}

/// Error codes that indicate an invalid credential.
pub(super) const CREDENTIAL_CODES: &[&str] = &[
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
    "ExpiredToken",
    "TokenRefreshRequired",
    "InvalidToken",
    "InvalidSecurity",
    "RequestTimeTooSkewed",
    "RequestExpired",
    "NotSignedUp",
    "AuthFailure",
    "SecretIdNotFound",
    "InvalidTokenId",
    "InvalidSecurityToken",
    "SecurityTokenExpired",
    "AuthenticationRequired",
    "AuthenticationFailed",
    "InvalidAuthenticationInfo",
];
/// Error codes that indicate that another endpoint or region serves the bucket.
const WRONG_ENDPOINT_CODES: &[&str] = &[
    "PermanentRedirect",
    "TemporaryRedirect",
    "Redirect",
    "AuthorizationHeaderMalformed",
    "IllegalLocationConstraintException",
    "NoSuchUpload.Region",
];
const BUCKET_CODES: &[&str] = &[
    "NoSuchBucket",
    "InvalidBucketName",
    "InvalidBucketState",
    "AllAccessDisabled",
    "ContainerNotFound",
    "ContainerBeingDeleted",
    "FilesystemNotFound",
    "AccountIsDisabled",
];
const FULL_CODES: &[&str] =
    &["QuotaExceeded", "XMinioStorageFull", "InsufficientStorage", "EntityTooLarge", "AccountProblem"];
/// Error codes with which a store refuses a request for now, without applying it. Any other 503 has an unknown outcome.
const BUSY_CODES: &[&str] = &[
    "SlowDown",
    "SlowDownRead",
    "SlowDownWrite",
    "TooManyRequests",
    "RequestLimitExceeded",
    "OperationAborted",
    "ConditionalRequestConflict",
    "PathConflict",
    "UploadConflict",
    "ServerBusy",
    "PendingCopyOperation",
];
/// Error codes that are retried regardless of their status: the request was too slow or corrupted, or the server
/// failed.
const TRANSIENT_CODES: &[&str] = &[
    "RequestTimeout",
    "UserNetworkTooSlow",
    "BadDigest",
    "Crc64Mismatch",
    "Md5Mismatch",
    "XAmzContentChecksumMismatch",
    "IncompleteBody",
    "InternalError",
    "ServiceUnavailable",
];
const ARCHIVED_CODES: &[&str] = &[
    "InvalidObjectState",
    "ObjectNotInActiveTierError",
    "RestoreAlreadyInProgress",
    "BlobArchived",
    "BlobBeingRehydrated",
];
/// Parts of the codes and messages that refuse a read without the object's customer key. S3 has no code for that.
const CUSTOMER_KEY_PHRASES: &[&str] = &[
    "stored using a form of Server Side Encryption",
    "Customer provided keys must provide",
    "ResourceIsEncryptedWithCustomerEncryptionKey",
    "BlobUsesCustomerSpecifiedEncryption",
];

/// Classifies an error response, by its code if that is known and otherwise by its status.
pub(super) fn classify_response(status: u16, refusal: &Refusal, redactor: &Redactor) -> Failure {
    let detail = redactor.redact(&match (refusal.code.as_str(), refusal.message.as_str()) {
        ("", "") => format!("HTTP status {status} without a reason"),
        ("", message) => format!("HTTP status {status}: {message}"),
        (code, "") => code.to_owned(),
        (code, message) => format!("{code}: {message}"),
    });
    let has_code = |codes: &[&str]| codes.contains(&refusal.code.as_str());
    match (refusal.code.as_str(), status) {
        _ if has_code(CREDENTIAL_CODES) => Failure::BadCredential { words: detail },
        _ if has_code(WRONG_ENDPOINT_CODES) => Failure::WrongPlace { words: detail },
        _ if has_code(BUCKET_CODES) => Failure::NoStore { words: detail },
        _ if has_code(FULL_CODES) || status == 507 => Failure::Full { words: detail },
        _ if has_code(BUSY_CODES) || status == 429 => Failure::Busy { words: detail },
        _ if has_code(TRANSIENT_CODES) => Failure::Unreachable { words: detail },
        _ if has_code(ARCHIVED_CODES) => {
            Failure::BadRequest { words: format!("{ARCHIVED} ({detail}); restore it in the store first") }
        }
        (_, 400 | 409) if CUSTOMER_KEY_PHRASES.iter().any(|phrase| detail.contains(phrase)) => {
            needs_customer_key(&detail)
        }
        // Its status is 412, although the version is the expected one.
        ("LeaseIdMissing", _) => {
            Failure::BadRequest { words: format!("{LOCKED} ({detail}); wait until its lease ends, or break it") }
        }
        ("SnapshotsPresent", _) => has_snapshots(),
        ("DirectoryIsNotEmpty", _) => Failure::NotEmpty,
        ("FeatureNotYetSupportedForHierarchicalNamespaceAccounts", _) => Failure::Unsupported { words: detail },
        ("ObjectLocked" | "FileImmutable" | "BlobImmutableDueToPolicy" | "RetentionPolicyNotMet", _) => {
            Failure::BadRequest { words: format!("{LOCKED} ({detail}); wait until its retention ends") }
        }
        ("PreconditionFailed" | "FileAlreadyExists" | "BlobAlreadyExists" | "PathAlreadyExists", _)
        | (_, 304 | 412) => Failure::Changed { expected: "the known version".into(), found: detail },
        ("NotImplemented" | "MethodNotAllowed", _) | (_, 405 | 501) => Failure::Unsupported { words: detail },
        ("NoSuchKey" | "NoSuchUpload", _) | (_, 404) => Failure::NotFound,
        ("AccessDenied", _) | (_, 401 | 403) => Failure::Refused { words: detail },
        (_, 300..400) => Failure::WrongPlace { words: detail },
        (_, 400..=407 | 409..=498) => Failure::BadRequest { words: detail },
        // Server errors, timeouts, and errors that follow status 200.
        _ => Failure::Unreachable { words: detail },
    }
}

pub(super) fn needs_customer_key(detail: &str) -> Failure {
    Failure::BadRequest {
        words: format!("{LOCKED} ({detail}); if it is encrypted with a customer key, give that key to the namespace"),
    }
}

/// Azure deletes a blob only together with its snapshots, which may be backups.
pub(super) fn has_snapshots() -> Failure {
    Failure::BadRequest {
        words: format!("{LOCKED} by its snapshots; delete them in the store first, or copy the file"),
    }
}

/// Describes a failure to exchange a request, which may be retried.
pub(super) fn unreachable(message: &str, cause: &(dyn Error + 'static)) -> Failure {
    Failure::Unreachable { words: with_causes(message, Some(cause)) }
}

/// Appends a chain of causes to `message`.
pub(super) fn with_causes(message: &str, source: Option<&(dyn Error + 'static)>) -> String {
    let causes = std::iter::successors(source, |&cause| cause.source());
    causes.fold(message.to_owned(), |text, cause| format!("{text}: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_message_is_kept_and_credentials_are_redacted() {
        let redactor = Redactor::new([Secret::new("topsecret")]);
        let message = "The key \"topsecret\" is unknown.".into();
        let refusal = Refusal { code: "InvalidAccessKeyId".into(), message, ..Refusal::default() };
        assert_eq!(
            classify_response(403, &refusal, &redactor),
            Failure::BadCredential { words: "InvalidAccessKeyId: The key \"(hidden)\" is unknown.".into() }
        );
    }

    #[test]
    fn response_without_a_reason_reports_its_status() {
        assert_eq!(
            classify_response(403, &Refusal::default(), &Redactor::default()),
            Failure::Refused { words: "HTTP status 403 without a reason".into() }
        );
    }

    #[test]
    fn error_codes_keep_their_reasons_and_phrases() {
        use types::Reason;
        for (code, expected) in [
            ("InvalidObjectState", Reason::StoreDenied),
            ("ObjectLocked", Reason::StoreDenied),
            ("ResourceIsEncryptedWithCustomerEncryptionKey", Reason::StoreDenied),
            ("KeyTooLongError", Reason::NameTooLong),
            ("InvalidTag", Reason::InvalidTag),
            ("InvalidPart", Reason::InvalidPart),
        ] {
            let refusal = Refusal { code: code.into(), message: "because".into(), ..Refusal::default() };
            crate::reason::tests::check_reason(classify_response(400, &refusal, &Redactor::default()), expected);
        }
    }
}
