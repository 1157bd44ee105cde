//! Decides how an edit is committed, given the file's current generation.

use super::{Attempt, Edit, Generation, Kind};
use client::resumable::policy::Outcome;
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
    /// The attempt has changed no byte. Stay with the base, for the same reason.
    Revert,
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
        let was_only_patched = current.patch_origin == self.base.patch_origin && current.length == self.base.length;
        if was_only_patched && self.is_in_place(length) {
            Step::Merge
        } else if was_only_patched && self.is_unchanged(length) {
            Step::Revert
        } else {
            Step::Upload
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

    /// Decides how to continue. `own` is the current generation, if that has the data of the attempt.
    pub(in crate::edit) fn settlement(
        &self,
        attempt: Attempt,
        outcome: Outcome,
        own: Option<Generation>,
        length: u64,
    ) -> Settlement {
        let exact = own.filter(|own| !attempt.is_merge && attempt.from == attempt.at && own.length == attempt.end);
        if outcome == Outcome::Rejected {
            Settlement::Repeat
        } else if outcome == Outcome::Partial {
            // The base is never current again, so expecting it leaves only appends and overwrites.
            Settlement::Continue { from: attempt.end, expected: exact.unwrap_or(self.base).id }
        } else if exact.is_some() {
            Settlement::Finish
        } else if self.is_in_place(length) {
            Settlement::Diverge
        } else if self.is_unchanged(length) {
            Settlement::Revert
        } else {
            Settlement::Adopt
        }
    }

    /// Returns whether the only change is a truncation to the present length, as many programs make before `mmap`.
    fn is_unchanged(&self, length: u64) -> bool {
        length > 0 && length == self.base.length && self.kind == Kind::Extension { from: length }
    }

    pub(super) fn is_in_place(&self, length: u64) -> bool {
        self.kind == Kind::Patch && length == self.base.length
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::ContainerId;

    fn generation(number: u64, length: u64) -> Generation {
        let id = ContainerId(number).file();
        Generation { id, origin: id, patch_origin: id, length }
    }

    #[test]
    fn an_overtaken_commit_of_no_change_stays_with_its_base() {
        let base = generation(1, 4);
        let mut edit = Edit::new(base);
        edit.begin_truncation(4);
        let attempt = Attempt { draft: generation(2, 4).id, origin: base.id, from: 4, end: 4, at: 4, is_merge: false };
        assert!(matches!(edit.settlement(attempt, Outcome::Complete, None, 4), Settlement::Revert));
    }

    #[test]
    fn a_write_after_a_moved_append_cannot_replace_the_other_hosts_data() {
        let base = generation(1, 4);
        let current = generation(3, 8);
        let mut edit = Edit::new(base);
        edit.set_data(4..6);
        let attempt = Attempt { draft: current.id, origin: base.id, from: 4, end: 5, at: 7, is_merge: false };
        let Settlement::Continue { from, expected } = edit.settlement(attempt, Outcome::Partial, Some(current), 6)
        else {
            panic!("one byte is not committed");
        };
        edit.accept_attempt(from, expected);
        assert!(matches!(edit.plan_draft(current, 6, false), Some(DraftPlan { basis: Basis::Append, from: 5 })));
        edit.begin_write(0, b"x", false);
        assert!(edit.plan_draft(current, 6, false).is_none());
    }
}
