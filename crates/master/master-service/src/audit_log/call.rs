//! Formats audit records. A call is described before it runs, because serving it consumes the request.

use super::Interface;
use std::fmt;
use std::io::Write as _;
use std::net::SocketAddr;
use tonic::{Code, Status};
use types::MAX_PATH_BYTES;

/// Longer strings are truncated. Every valid path is shorter.
const TEXT_BYTES_MAX: usize = 2 * MAX_PATH_BYTES;
/// Maximum operations of one call, and paths of one operation. The master rejects requests with more.
const ITEMS_MAX: usize = meta::JOB_PATHS_MAX;
/// A path list is truncated at this size, which no valid request reaches.
const PATHS_BYTES_MAX: usize = 8 * meta::JOB_PATH_BYTES_MAX;
/// Initial buffer capacity, enough for a typical call.
const TYPICAL_BYTES: usize = 256;

/// Why an operation failed.
#[derive(Clone, Copy, Debug)]
pub struct Failure<'a> {
    pub code: Code,
    pub message: &'a str,
}

impl<'a> From<&'a Status> for Failure<'a> {
    fn from(status: &'a Status) -> Failure<'a> {
        Failure { code: status.code(), message: status.message() }
    }
}

/// The JSON members that describe a request: its caller, followed by one operation, or several for a batch.
pub struct Call {
    method: &'static str,
    /// A newline, which JSON strings never contain, separates the operations.
    text: Vec<u8>,
    caller_bytes: usize,
    operations: usize,
    /// If this is set, operations are not formatted, and only the first path of each is collected.
    first_paths: Option<Vec<String>>,
}

impl Call {
    pub fn new(user: &str, address: Option<SocketAddr>, interface: Interface, method: &'static str) -> Call {
        let mut text = Vec::with_capacity(TYPICAL_BYTES);
        text.extend_from_slice(b",\"user\":");
        put_string(&mut text, user);
        if let Some(address) = address {
            put(&mut text, format_args!(",\"address\":\"{address}\""));
        }
        if interface == Interface::Web {
            text.extend_from_slice(b",\"web\":true");
        }
        Call { method, caller_bytes: text.len(), text, operations: 0, first_paths: None }
    }

    /// Returns the first path of each operation on files that `describe` adds.
    pub fn first_paths(method: &'static str, describe: impl FnOnce(&mut Call)) -> Vec<String> {
        let mut call = Call { method, text: Vec::new(), caller_bytes: 0, operations: 0, first_paths: Some(Vec::new()) };
        describe(&mut call);
        call.first_paths.unwrap_or_default()
    }

    /// Begins an operation that is named after the method.
    pub fn paths<'a>(&mut self, paths: impl IntoIterator<Item = &'a str>) -> &mut Call {
        self.operation(self.method, paths)
    }

    /// Begins an operation on a namespace, whose name is also a path.
    pub fn namespace(&mut self, name: &str) -> &mut Call {
        if self.first_paths.is_some() {
            return self;
        }
        self.paths([format!("/{}", truncate(name.trim_matches('/'))).as_str()])
    }

    /// Begins an operation. `name` must need no escaping.
    pub fn operation<'a>(&mut self, name: &'static str, paths: impl IntoIterator<Item = &'a str>) -> &mut Call {
        if let Some(first_paths) = &mut self.first_paths {
            first_paths.extend(paths.into_iter().next().map(str::to_owned));
            return self;
        }
        if self.operations > 0 {
            self.text.push(b'\n');
        }
        self.operations += 1;
        for part in [",\"operation\":\"", name, "\",\"paths\":["] {
            self.text.extend_from_slice(part.as_bytes());
        }
        let start = self.text.len();
        for (index, path) in paths.into_iter().take(ITEMS_MAX).enumerate() {
            if self.text.len() - start > PATHS_BYTES_MAX {
                break;
            }
            if index > 0 {
                self.text.push(b',');
            }
            put_string(&mut self.text, path);
        }
        self.text.push(b']');
        self
    }

    /// Adds a member to the current operation, unless `value` is empty.
    pub fn text(&mut self, key: &'static str, value: &str) -> &mut Call {
        if !value.is_empty() {
            put(&mut self.text, format_args!(",\"{key}\":"));
            put_string(&mut self.text, value);
        }
        self
    }

    /// Adds a member to the current operation if `is_set`.
    pub fn flag(&mut self, key: &'static str, is_set: bool) -> &mut Call {
        if is_set {
            put(&mut self.text, format_args!(",\"{key}\":true"));
        }
        self
    }

    /// Adds a member to the current operation.
    pub fn number(&mut self, key: &'static str, value: impl Into<i128>) -> &mut Call {
        put(&mut self.text, format_args!(",\"{key}\":{}", value.into()));
        self
    }

    pub(super) fn operations(&self) -> impl Iterator<Item = &[u8]> {
        self.text[self.caller_bytes..].splitn(self.operations, |byte| *byte == b'\n')
    }

    /// Appends everything after the time to a line. `operation` comes from [`Call::operations`].
    pub(super) fn finish_line(&self, line: &mut Vec<u8>, operation: &[u8], failure: Option<Failure<'_>>) {
        line.extend_from_slice(&self.text[..self.caller_bytes]);
        line.extend_from_slice(operation);
        let Some(Failure { code, message }) = failure else {
            return line.extend_from_slice(b",\"result\":\"OK\"}\n");
        };
        put(line, format_args!(",\"result\":\"{}\",\"error\":", code_name(code)));
        put_string(line, message);
        line.extend_from_slice(b"}\n");
    }
}

fn put(out: &mut Vec<u8>, text: fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to a vector cannot fail");
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, truncate(text)).expect("writing to a vector cannot fail");
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// Returns the name that the gRPC specification gives the code.
fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}
