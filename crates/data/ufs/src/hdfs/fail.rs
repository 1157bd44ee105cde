//! Converts HDFS errors to under-store errors.

use crate::error::Failure;
use hdfs_native::HdfsError;
use std::io::ErrorKind;

/// Maximum length of an HDFS message that is included in an error.
const MESSAGE_CHARS_MAX: usize = 400;
/// Part of the NameNode's message when no DataNode can take a block.
const NO_DATANODE: &str = "could only be written to";

pub(super) fn failure_of(error: HdfsError) -> Failure {
    let detail = first_line(&error.to_string());
    match error {
        HdfsError::FileNotFound(message) => classify_exception("FileNotFoundException", &message),
        HdfsError::PermissionDenied(message) => classify_exception("AccessControlException", &message),
        HdfsError::AlreadyExists(message) if is_not_directory(&first_line(&message)) => Failure::NotDirectory,
        HdfsError::AlreadyExists(_) => Failure::AlreadyExists,
        HdfsError::IsADirectoryError(_) => Failure::IsDirectory,
        HdfsError::RPCError(class, message) | HdfsError::FatalRPCError(class, message) => {
            classify_exception(&class, &message)
        }
        HdfsError::SASLError(_) | HdfsError::GSSAPIError(..) | HdfsError::NoSASLMechanism => {
            Failure::BadCredential { words: detail }
        }
        HdfsError::UnsupportedFeature(_) if detail.contains("encryption zone") => {
            Failure::Unsupported { words: "the file is in an HDFS encryption zone".into() }
        }
        HdfsError::UnsupportedFeature(_) | HdfsError::UnsupportedErasureCodingPolicy(_) => {
            Failure::Unsupported { words: detail }
        }
        HdfsError::InvalidPath(_) | HdfsError::InvalidArgument(_) => Failure::BadRequest { words: detail },
        // A secure NameNode closes the connection of a client that does not authenticate.
        HdfsError::IOError(error) if error.kind() == ErrorKind::ConnectionAborted => Failure::Unreachable {
            words: "the NameNode closed the connection; if it requires Kerberos, check hadoop.security.authentication"
                .into(),
        },
        _ => Failure::Unreachable { words: detail },
    }
}

/// Returns whether an upload may succeed after this failure if it reopens its file.
pub(super) fn is_recoverable(failure: &Failure) -> bool {
    matches!(failure, Failure::Busy { .. })
        || matches!(failure, Failure::Unreachable { words: detail } if !detail.contains(NO_DATANODE))
}

/// Classifies a Java exception that the NameNode returned.
fn classify_exception(class: &str, message: &str) -> Failure {
    let (name, line) = (class.rsplit(['.', '$']).next().unwrap_or(class), first_line(message));
    let detail = format!("{}: {line}", first_line(name));
    match name {
        "ParentNotDirectoryException" => Failure::NotDirectory,
        "AccessControlException" if is_not_directory(&line) => Failure::NotDirectory,
        "AccessControlException" if line.starts_with("SIMPLE authentication is not enabled") => {
            Failure::BadCredential {
                words: "the NameNode requires Kerberos; set hadoop.security.authentication".into(),
            }
        }
        "FileNotFoundException" if line.starts_with("Path is not a file") => Failure::IsDirectory,
        "FileNotFoundException" => Failure::NotFound,
        "PathIsNotEmptyDirectoryException" => Failure::NotEmpty,
        "AccessControlException" | "AuthorizationException" | "SnapshotAccessControlException" => {
            Failure::Refused { words: detail }
        }
        "SaslException" | "GSSException" | "InvalidToken" => Failure::BadCredential { words: detail },
        "StandbyException"
        | "RetriableException"
        | "SafeModeException"
        | "NotReplicatedYetException"
        | "RecoveryInProgressException" => Failure::Busy { words: detail },
        "MaxDirectoryItemsExceededException" => Failure::Full { words: detail },
        _ if name.ends_with("QuotaExceededException") || name.starts_with("QuotaBy") => Failure::Full { words: detail },
        "IOException" if line.contains(NO_DATANODE) => Failure::Unreachable { words: detail },
        _ => Failure::BadRequest { words: detail },
    }
}

fn is_not_directory(line: &str) -> bool {
    line.ends_with("(is not a directory)")
        || ["Parent path is not a directory", "Path is not a directory"].iter().any(|start| line.starts_with(start))
}

/// Drops the stack trace that follows a Java exception's message.
fn first_line(text: &str) -> String {
    text.chars().take_while(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_are_classified_and_lose_their_stack_trace() {
        let denied = "org.apache.hadoop.security.AccessControlException";
        assert_eq!(
            classify_exception(denied, "Permission denied: user=ann\n\tat org.apache"),
            Failure::Refused { words: "AccessControlException: Permission denied: user=ann".into() }
        );
        assert_eq!(classify_exception(denied, "/a/f (is not a directory)\n\tat org.apache"), Failure::NotDirectory);
        assert!(matches!(classify_exception("x.DSQuotaExceededException", ""), Failure::Full { .. }));
        assert!(matches!(classify_exception("x.SecretManager$InvalidToken", ""), Failure::BadCredential { .. }));
    }

    #[test]
    fn exceptions_that_the_library_has_converted_keep_their_cause() {
        let denied = |message: &str| failure_of(HdfsError::PermissionDenied(message.into()));
        assert!(matches!(denied("Permission denied: user=ann"), Failure::Refused { .. }));
        assert_eq!(denied("/a/f (is not a directory)"), Failure::NotDirectory);
        assert!(matches!(denied("SIMPLE authentication is not enabled."), Failure::BadCredential { .. }));
        assert_eq!(failure_of(HdfsError::FileNotFound("Path is not a file: /a".into())), Failure::IsDirectory);
    }

    #[test]
    fn a_name_beyond_the_limit_of_the_namenode_is_too_long() {
        let failure = classify_exception("x.FSLimitException$PathComponentTooLongException", "limit=100 length=101");
        let error = crate::UfsError::new(crate::Verb::Write, "hdfs://host", None, failure);
        assert_eq!(error.reason(), types::Reason::NameTooLong);
    }

    #[test]
    fn uploads_recover_from_broken_pipelines_but_not_from_lack_of_space() {
        assert!(is_recoverable(&failure_of(HdfsError::IOError(ErrorKind::ConnectionRefused.into()))));
        assert!(is_recoverable(&classify_exception("x.NotReplicatedYetException", "Not replicated yet: /f")));
        assert!(!is_recoverable(&classify_exception("x.DSQuotaExceededException", "")));
        assert!(!is_recoverable(&classify_exception(
            "java.io.IOException",
            "File /f could only be written to 0 of the 1"
        )));
    }
}
