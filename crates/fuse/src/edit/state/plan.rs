//! Decides how an edit is committed, given the file's current generation.

use super::{Attempt, Edit, Generation, Kind};
use std::ops::Range;
use types::FileId;

/// The next step of a commit.
pub(in crate::edit) enum Step {
    /// Find out what became of an earlier attempt.
    Settle(Attempt),
    /// There is nothing to commit. Continue with the current generation.
    Adopt,
    /// There is nothing to commit. Stay with the base.
    Revert,
    /// Apply these locked ranges to the current generation, and make that the base.
    Rebase(Vec<Range<u64>>),
    /// Commit the current generation with the bytes in which the edit differs from its base.
    Merge,
    /// Commit the edit's content, as [`Edit::plan_draft`] says.
    Upload,
}

#[derive(Clone, Copy)]
pub(crate) struct DraftPlan {
    pub basis: Basis,
    /// The draft gets the edit's content from this offset on.
    pub from: u64,
}

/// How a draft relates to the current generation. All but `Overwrite` are conditional on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Basis {
    Append,
    Patch,
    Replace,
    Overwrite,
}

/// What became of an attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::edit) enum Outcome {
    Rejected,
    /// The current generation has the draft's data.
    Current,
    /// It was committed, and another generation has followed.
    Overtaken,
}

/// How an edit continues after an attempt.
pub(in crate::edit) enum Settlement {
    Repeat,
    /// The current generation has exactly the content that the kernel has seen.
    Finish,
    /// Continue with the current generation, which has other content.
    Adopt,
    /// Keep showing the edit's content, although the current generation has other changes too. A mapping may still
    /// write back pages that lack those changes, and they must not count as changed back.
    Diverge,
    /// Only the content up to `from` is committed.
    Continue {
        from: u64,
        expected: FileId,
    },
}

impl Edit {
    pub(in crate::edit) fn next_step(&self, current: Generation, length: u64, has_range_locks: bool) -> Step {
        if let Some(attempt) = self.attempt {
            return Step::Settle(attempt);
        }
        if current.id == self.expected {
            return Step::Upload;
        }
        if self.is_append() && self.new_bytes() == 0 {
            return Step::Adopt;
        }
        if let Some(written) = self.locked_ranges(has_range_locks) {
            return Step::Rebase(written);
        }
        let has_kept_length = length > 0 && length == self.base.length && length == current.length;
        if !has_kept_length || current.patch_origin != self.base.patch_origin || self.expected != self.base.id {
            return Step::Upload;
        }
        match self.kind {
            Kind::Patch => Step::Merge,
            Kind::Extension { .. } => Step::Revert,
            Kind::Append { .. } | Kind::Replacement => Step::Upload,
        }
    }

    /// Returns the ranges to apply to another client's generation, which is right if both have locked theirs.
    pub(in crate::edit) fn locked_ranges(&self, has_range_locks: bool) -> Option<Vec<Range<u64>>> {
        self.written.as_ref().filter(|_| has_range_locks && !self.is_unspooled()).cloned()
    }

    /// Returns `None` if the draft would destroy another client's work. An early commit never overwrites.
    pub(in crate::edit) fn plan_draft(&self, current: Generation, length: u64, is_early: bool) -> Option<DraftPlan> {
        let is_expected = self.expects(current);
        let whole = |basis| Some(DraftPlan { basis, from: 0 });
        match self.kind {
            Kind::Append { from } if self.data.end > from => Some(DraftPlan { basis: Basis::Append, from }),
            Kind::Extension { from } if is_expected && from > 0 => Some(DraftPlan { basis: Basis::Append, from }),
            _ if is_expected && self.is_in_place(length) => whole(Basis::Patch),
            _ if self.overwrites && !is_early => whole(Basis::Overwrite),
            _ if is_expected => whole(Basis::Replace),
            _ => None,
        }
    }

    pub(in crate::edit) fn expects(&self, current: Generation) -> bool {
        current.id == self.expected
    }

    /// Returns whether `current` could be the attempt's draft under another id. If a worker dies before it reports a
    /// finished upload, the master loads it as another program's object.
    pub(in crate::edit) fn may_be_loaded(&self, attempt: Attempt, current: Generation) -> bool {
        let is_unrelated = current.id != attempt.draft && current.origin != attempt.origin;
        is_unrelated && current.patch_origin == current.id && (current.length == attempt.end || self.is_append())
    }

    pub(in crate::edit) fn settlement(
        &self,
        attempt: Attempt,
        outcome: Outcome,
        current: Generation,
        length: u64,
    ) -> Settlement {
        let is_exact = !attempt.is_merge && attempt.from == attempt.at && current.length == attempt.end;
        let is_current = outcome == Outcome::Current && is_exact;
        if outcome == Outcome::Rejected {
            Settlement::Repeat
        } else if attempt.end < length {
            // The base is never current again, so expecting it leaves only appends and overwrites.
            Settlement::Continue { from: attempt.end, expected: if is_current { current.id } else { self.base.id } }
        } else if is_current {
            Settlement::Finish
        } else if self.is_in_place(length) {
            Settlement::Diverge
        } else {
            Settlement::Adopt
        }
    }

    pub(super) fn is_in_place(&self, length: u64) -> bool {
        self.kind == Kind::Patch && length == self.base.length
    }
}
