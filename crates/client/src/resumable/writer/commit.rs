//! Starts and commits a writer's drafts, and retries from the spool when they fail.

use super::base::{Base, if_present};
use super::{Unpublished, Writer};
use crate::files::{Begin, Change, Commit, Draft, Entry, FileError, Files, Reason, Result};
use crate::resumable::pipeline::CHUNK_BYTES;
use crate::resumable::policy::{Cause, Outcome, Retries};
use crate::resumable::{Pipeline, cannot_continue};
use futures::future::BoxFuture;
use rpc::SystemEntropy;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::{Entropy, ErrorKind, FileId, GfsPath, Mode};

const OWNER_READ: u16 = 0o400;

/// Where the unpublished data is to go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Stream,
    /// A stream that no longer depends on the copy.
    IrreplaceableStream,
    Commit,
}

/// A commit whose outcome is not known.
pub(super) struct Attempt {
    draft: FileId,
    /// The base that follows from a success.
    result: Base,
    /// How many of the unpublished bytes the draft has.
    bytes: u64,
}

impl Writer {
    /// Makes attempts for as long as [`Retries`] allows.
    pub(super) fn reach(&mut self, goal: Goal, timeout: Duration) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let mut retries = Retries::new(timeout);
            while let Err(error) = self.try_reach(goal).await {
                retries.target = self.target;
                let delay = retries.next_delay(Cause::of(&error), Instant::now().into_std(), SystemEntropy.next_u64());
                let Some(delay) = delay.filter(|_| self.is_resumable()) else { return Err(self.explain(error)) };
                tracing::debug!(%error, "sending the data again from the spool");
                sleep(delay).await;
            }
            Ok(())
        })
    }

    /// Makes one attempt. A failure leaves no stream.
    pub(super) async fn try_reach(&mut self, goal: Goal) -> Result<()> {
        let outcome = Box::pin(self.advance(goal)).await;
        if let (Err(error), Some(base)) = (&outcome, &mut self.base) {
            base.is_outdated |= Cause::of(error) == Cause::Conflict;
        }
        outcome
    }

    async fn advance(&mut self, goal: Goal) -> Result<()> {
        Box::pin(self.settle()).await?;
        if goal == Goal::Commit && !self.has_changes() {
            return Ok(());
        }
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => Box::pin(self.start_stream()).await?,
        };
        match goal {
            Goal::Stream => {}
            Goal::IrreplaceableStream => stream.make_irreplaceable().await?,
            Goal::Commit => return Box::pin(self.commit(stream)).await,
        }
        self.stream = Some(stream);
        Ok(())
    }

    /// Begins a draft, and sends it the unpublished data.
    async fn start_stream(&mut self) -> Result<Pipeline> {
        assert!(self.is_resumable(), "a writer is dropped after the failure of its only copy");
        let draft = match &self.base {
            None => self.files.begin(&self.path, self.options.clone()).await?,
            Some(base) => {
                let current = base.locate(&self.files, &self.path).await?;
                self.path = current.status.path.clone();
                self.target = Some(current.status.file);
                Box::pin(begin_after(&self.files, &current, &self.options)).await?
            }
        };
        let mut stream = Pipeline::new(draft);
        if let Unpublished::Spooled { copy, .. } = &self.unpublished {
            let mut rest = copy.range();
            while !rest.is_empty() {
                let end = rest.end.min(rest.start + u64::from(CHUNK_BYTES));
                let chunk = copy.read(rest.start..end).map_err(|error| spool_error(&self.path, &error))?;
                stream.write(&chunk, &self.config.write_behind).await?;
                rest.start = end;
            }
        }
        Ok(stream)
    }

    async fn commit(&mut self, stream: Pipeline) -> Result<()> {
        let draft = stream.finish().await?;
        let result = Base { length: draft.written(), ..Base::of(&draft.entry) };
        let attempt = Attempt { draft: draft.file(), result, bytes: self.spooled_bytes() };
        match Box::pin(draft.commit(Commit::default())).await {
            Ok(entry) => {
                self.base = Some(Base::of(&entry));
                self.unpublished = Unpublished::Nothing;
                Ok(())
            }
            Err(error) => {
                self.attempt = Cause::of(&error).may_have_committed().then_some(attempt);
                Err(error)
            }
        }
    }

    /// Finds out whether the last attempt was committed, so that its data is not appended twice.
    async fn settle(&mut self) -> Result<()> {
        let Some(Attempt { draft, result, bytes }) = &self.attempt else { return Ok(()) };
        let outcome = Outcome::of(self.files.was_committed(&self.path, *draft).await?, *bytes, self.spooled_bytes());
        if outcome != Outcome::Rejected {
            // If a worker died before it reported a finished upload, the master has loaded it as another program's object.
            let current = if_present(self.files.entry(&self.path).await)?;
            let loaded =
                current.filter(|entry| entry.status.length == result.length && entry.status.crc32c().is_none());
            self.base = Some(loaded.as_ref().map_or_else(|| result.clone(), Base::of));
            if outcome == Outcome::Complete {
                self.unpublished = Unpublished::Nothing;
            } else if let Unpublished::Spooled { copy, .. } = &mut self.unpublished {
                let held = copy.range();
                copy.resize(held.start + bytes..held.end).map_err(|error| spool_error(&self.path, &error))?;
            }
        }
        self.attempt = None;
        Ok(())
    }
}

/// Begins an append. That may read the file, so an owner who lacks that permission gets it for the duration.
async fn begin_after(files: &Files, current: &Entry, options: &Begin) -> Result<Draft> {
    let path = &current.status.path;
    let mode = current.status.mode;
    let mut headers = files.headers_for_append(current).await?;
    headers.extend(options.headers.clone().unwrap_or_default());
    let options = Begin { headers: Some(headers), ..options.clone() };
    let begin = || Box::pin(files.begin_append(path, current, options.clone()));
    let set_mode = |mode| files.change(path, Change { mode: Some(mode), ..Change::default() });
    let denial = match begin().await {
        Err(error) if error.reason() == Reason::Denied && mode.bits() & OWNER_READ == 0 => error,
        begun => return begun,
    };
    set_mode(Mode::new(mode.bits() | OWNER_READ)).await.map_err(|_| denial)?;
    let begun = begin().await;
    set_mode(mode).await?;
    begun
}

fn spool_error(path: &GfsPath, error: &std::io::Error) -> FileError {
    cannot_continue(path, Reason::Other, ErrorKind::Corrupt, error)
}
