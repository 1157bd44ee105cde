//! Commits an edit, and resolves what gets in the way: failed workers, unknown outcomes and other writers.

use super::editor::{Changes, Editor};
use super::host::{Host, LocalCopy, Transition, Uploaded};
use super::state::{Attempt, Settlement, Step};
use super::upload::Upload;
use crate::error::Result;
use crate::node::Link;
use client::resumable::policy::{Cause, Outcome, Retries};
use fuser::Errno;
use std::time::Duration;

/// A timeout that allows one retry.
const RETRY_ONCE: Duration = Duration::from_millis(1);

impl<H: Host> Editor<'_, H> {
    /// Makes the changes durable and visible to other clients. A failure discards them: see [`Editor::fail`].
    pub async fn commit(&mut self) -> Result<()> {
        match Box::pin(self.try_commit(self.host.timeout())).await {
            Ok(()) => Ok(()),
            Err(errno) => Err(self.fail(errno).await),
        }
    }

    /// Like [`Editor::commit`], but keeps spooled changes after a failure.
    async fn try_commit(&mut self, timeout: Duration) -> Result<()> {
        let mut retries = Retries::new(timeout);
        while self.is_dirty() && self.host.link() != Link::Unlinked {
            let Err(failure) = self.step(&mut retries).await else { continue };
            // Without a copy in the spool, the data cannot be sent again.
            if self.edit().is_unspooled() {
                return Err(failure.errno);
            }
            if !self.host.overcomes(failure.errno) {
                let delay = retries.next_delay(failure.cause, self.host.now(), self.host.random());
                self.host.back_off(delay.ok_or(failure.errno)?).await;
            }
        }
        Ok(())
    }

    /// Commits a file that is still being written. The part so far never replaces what another client has committed.
    pub async fn commit_early(&mut self) -> Result<()> {
        self.is_early = true;
        // A stream may have broken long ago.
        let timeout = if self.changes.stream.is_some() { RETRY_ONCE } else { Duration::ZERO };
        Box::pin(self.try_commit(timeout)).await
    }

    /// Discards the changes, and makes the file's writers report `errno` until they are closed. Readers continue with
    /// the committed content. A new file loses its name.
    pub async fn fail(&mut self, errno: Errno) -> Errno {
        let is_placeholder = self.edit().is_placeholder();
        self.host.report_loss(errno);
        self.revert();
        self.host.discard_pages();
        if is_placeholder {
            self.host.remove_placeholder().await;
        }
        errno
    }

    /// Moves the file to the generation that a lock has found. Errors: `ESTALE` if changes are in the way.
    pub async fn move_to(&mut self, current: H::Entry) -> Result<()> {
        if !self.is_dirty() {
            self.adopt(current);
        } else if self.edit().is_append() || self.edit().attempt().is_some() {
            self.commit().await?;
            if self.changes.is_diverged() {
                let merged = self.host.locate().await?;
                self.adopt(merged);
            }
        } else if let Some(written) = self.edit().locked_ranges(self.host.has_range_locks()) {
            Box::pin(self.rebase(current, written)).await.map_err(|failure| failure.errno)?;
        } else if !self.edit().overwrites() {
            return Err(Errno::ESTALE);
        }
        Ok(())
    }

    /// Decides an unknown outcome, before a change to data that the attempt may have committed.
    pub(super) async fn settle(&mut self) -> Result<()> {
        if self.edit().attempt().is_some() { Box::pin(self.try_commit(self.host.timeout())).await } else { Ok(()) }
    }

    /// Makes one step towards a commit.
    async fn step(&mut self, retries: &mut Retries) -> Uploaded<()> {
        let stream = self.changes.stream.take();
        let fence = self.host.check_locks().await?;
        let current = match self.host.locate().await {
            // Nothing is lost if another client has removed an empty file, such as a lock file.
            Err(_) if self.host.link() == Link::Removed && self.length() == 0 => {
                self.finish(self.host.entry());
                return Ok(());
            }
            located => located?,
        };
        let generation = H::generation(&current);
        retries.target = Some(generation.id);
        let upload = match self.edit().next_step(generation, self.length(), self.host.has_range_locks()) {
            Step::Settle(attempt) => return self.settle_attempt(attempt, current).await,
            Step::Adopt => {
                self.adopt(current);
                return Ok(());
            }
            Step::Revert => {
                self.revert();
                return Ok(());
            }
            Step::Rebase(written) => return Box::pin(self.rebase(current, written)).await,
            Step::Merge => Box::pin(self.upload_merged(current.clone())).await?,
            Step::Upload => Box::pin(self.upload(current.clone(), stream)).await?,
        };
        let committed = self.publish(*upload, fence).await;
        if committed.is_err_and(|failure| failure.cause == Cause::Conflict) {
            self.host.check_store(current).await;
        }
        committed
    }

    async fn publish(&mut self, upload: Upload<H::Stream>, fence: H::Fence) -> Uploaded<()> {
        let Upload { stream, replaces, from, at, is_merge, .. } = upload;
        let draft = self.host.finish(stream, fence).await?;
        let end = self.length();
        let attempt = Attempt { draft: H::draft_id(&draft), origin: replaces.origin, from, end, at, is_merge };
        // The attempt is recorded before the commit, so that even the next daemon can settle an unknown outcome.
        self.changes.edit.begin_attempt(attempt);
        self.save();
        let is_moved = self.edit().is_append() && !self.edit().is_based_on(replaces.id);
        match self.host.commit(draft, is_moved || is_merge).await {
            Ok(_) if is_merge => self.diverge(),
            Ok(entry) if is_moved => self.adopt(entry),
            Ok(entry) => self.finish(entry),
            Err(failure) if !failure.cause.may_have_committed() => {
                self.changes.edit.reject_attempt();
                return Err(failure);
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Finds out whether the last attempt was committed, so that its data is not applied twice.
    async fn settle_attempt(&mut self, attempt: Attempt, known: H::Entry) -> Uploaded<()> {
        let was_committed = self.host.was_committed(known, attempt.draft).await?;
        let current = self.host.locate().await?;
        let generation = H::generation(&current);
        let is_loaded =
            self.edit().may_be_loaded(attempt, generation) && self.is_stored_in(current.clone(), attempt).await?;
        let outcome = Outcome::of(was_committed || is_loaded, attempt.end, self.length());
        let own = (is_loaded || generation.id == attempt.draft).then_some(generation);
        match self.edit().settlement(attempt, outcome, own, self.length()) {
            Settlement::Repeat => self.changes.edit.reject_attempt(),
            Settlement::Finish => self.finish(current),
            Settlement::Adopt => self.adopt(current),
            Settlement::Revert => self.revert(),
            Settlement::Diverge => {
                Box::pin(self.complete_copy()).await?;
                self.diverge();
            }
            Settlement::Continue { from, expected } => {
                self.changes.edit.accept_attempt(from, expected);
                self.save();
            }
        }
        Ok(())
    }

    /// Ends the changes, whose content is now that of `entry`.
    fn finish(&mut self, entry: H::Entry) {
        let generation = H::generation(&entry);
        let drops_copy = self.edit().is_append() || (self.edit().is_in_order() && self.gives_up_copy());
        // A file that was only given its length is about to be mapped. A sparse copy of its zeros is the next base.
        let is_all_zeros = self.edit().data().end == 0 && generation.length > 0 && !self.edit().is_unspooled();
        if is_all_zeros && !drops_copy && self.host.has_spare_space(generation.length) {
            self.spool(generation.length - 1, &[0]).ok();
        }
        let mut next = Changes::new(self.edit().committed(generation));
        if !self.changes.is_diverged && self.edit().has_base_content(generation.length) {
            next.base_copy = self.changes.base_copy.take();
        }
        next.copy = self.changes.copy.take_if(|copy| !drops_copy && copy.end() == generation.length);
        if next.copy.is_some() {
            next.edit.set_data(self.edit().data());
        }
        self.host.advance(Transition::Committed(entry));
        self.replace(next);
    }

    /// Ends the changes, and continues with a generation that has other content than the kernel has seen.
    fn adopt(&mut self, entry: H::Entry) {
        let edit = self.edit().committed(H::generation(&entry));
        self.host.advance(Transition::Moved(entry));
        self.replace(Changes::new(edit));
        self.host.discard_pages();
    }

    /// Ends the changes, and makes their copy, which has the whole file, the base of the next ones.
    fn diverge(&mut self) {
        let base_copy = self.changes.copy.take();
        self.host.advance(Transition::Diverged);
        self.replace(Changes { base_copy, is_diverged: true, ..Changes::new(self.edit().committed(self.base())) });
    }
}
