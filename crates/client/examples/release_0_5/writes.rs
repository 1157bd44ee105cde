//! The headers that a change keeps, and the additions to the `resumable` module, which is exported but not documented.

use client::Freshness;
use client::files::{Entry, FileError, Files, Result};
use client::resumable::policy::{Cause, Outcome, Retries};
use client::resumable::{SpoolFile, Writer};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};
use types::FileId;

type Headers = BTreeMap<String, String>;

traits! {
    Cause: Copy, Eq, Debug;
    Outcome: Copy, Eq, Debug;
}

extensible_structs! { Retries: Default { target: Option<FileId> } }

functions! {
    impl Cause {
        fn of(error: &FileError) -> Cause;
        fn may_have_committed(self: Self) -> bool;
    }
    impl Outcome {
        fn of(was_committed: bool, sent_bytes: u64, accepted_bytes: u64) -> Outcome;
    }
    impl Retries {
        fn new(timeout: Duration) -> Retries;
        fn next_delay(self: &mut Self, cause: Cause, now: Instant, random: u64) -> Option<Duration>;
    }
    impl Writer {
        fn spooled(self: &Self) -> Option<&SpoolFile>;
        fn keep_copy(self: &mut Self);
    }
}

fn kept_headers<'a>(files: &'a Files, base: &'a Entry, tags: Freshness) -> [BoxFuture<'a, Result<Headers>>; 2] {
    [files.headers_for_append(base), files.headers_for_change(base, tags)]
}

const _: &[Cause] = &[Cause::Conflict, Cause::Transient, Cause::Unexplained, Cause::Refusal];
const _: &[Outcome] = &[Outcome::Rejected, Outcome::Partial, Outcome::Complete];
