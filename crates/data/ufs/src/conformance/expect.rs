//! Assertions that return a [`Violation`] instead of panicking.

use super::{Outcome, Violation};
use crate::error::{Failure, UfsError};
use std::fmt::Debug;

/// Maximum number of characters of a value in a message.
const SHOWN_CHARS_MAX: usize = 300;

pub(super) fn ensure(condition: bool, message: &str) -> Outcome {
    if condition { Ok(()) } else { Err(Violation::Deviates(message.to_owned())) }
}

pub(super) fn equal<A: PartialEq<B> + Debug, B: Debug>(description: &str, actual: A, expected: B) -> Outcome {
    if actual == expected {
        return Ok(());
    }
    let shown = |value: &dyn Debug| format!("{value:?}").chars().take(SHOWN_CHARS_MAX).collect::<String>();
    Err(Violation::Deviates(format!("{description}: expected {}, found {}", shown(&expected), shown(&actual))))
}

pub(super) fn present<T>(description: &str, value: Option<T>) -> Outcome<T> {
    value.ok_or_else(|| Violation::Deviates(format!("{description} is missing")))
}

/// Requires a request to fail in a way that `is_expected` accepts. `description` names the request.
pub(super) fn fails<T>(description: &str, outcome: Result<T, UfsError>, is_expected: fn(&Failure) -> bool) -> Outcome {
    match outcome {
        Err(error) if is_expected(error.failure()) => Ok(()),
        Err(error) => Err(Violation::Deviates(format!("{description} failed for the wrong reason: {error}"))),
        Ok(_) => Err(Violation::Deviates(format!("{description} succeeded, but must fail"))),
    }
}

pub(super) fn in_any_way(_: &Failure) -> bool {
    true
}

pub(super) fn as_changed(failure: &Failure) -> bool {
    matches!(failure, Failure::Changed { .. })
}

pub(super) fn as_not_found(failure: &Failure) -> bool {
    *failure == Failure::NotFound
}

pub(super) fn as_existing(failure: &Failure) -> bool {
    *failure == Failure::AlreadyExists
}

pub(super) fn as_unsupported(failure: &Failure) -> bool {
    matches!(failure, Failure::Unsupported { .. })
}
