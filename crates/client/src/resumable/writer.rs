//! A file that is written in order, and may be published several times while it stays open.
//!
//! This file accepts data and flushes. `commit` starts and commits the drafts, and `base` finds the published part.

mod base;
mod commit;

use super::policy::{Cause, STREAM_AFTER_BYTES, STREAM_RETRY_DELAY, commit_delay};
use super::{Pipeline, Spool, SpoolFile, cannot_continue};
use crate::Freshness;
use crate::files::{Begin, Condition, Entry, FileError, Files, Lookup, Result};
use crate::units::length_of;
use base::Base;
use commit::{Attempt, Goal};
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use types::{FileId, GfsPath};

/// A stream that takes this long to reach [`WriterConfig::copy_bytes`] is not slowed down by its copy, and keeps it.
const SLOW_STREAM_AGE: Duration = Duration::from_secs(10);
/// How long the commit of flushed data retries, during which writes wait. It starts again after the next interval.
const FLUSH_RETRY_TIMEOUT: Duration = Duration::from_secs(2);

/// The resources and limits that the writers of a client share.
#[derive(Clone)]
pub struct WriterConfig {
    pub spool: Arc<Spool>,
    /// One permit per byte of the chunks that wait to be sent.
    pub write_behind: Arc<Semaphore>,
    /// A fast stream gives up its copy at this many unpublished bytes.
    pub copy_bytes: u64,
    /// How soon flushed data is published. With `None`, a flush does nothing.
    pub commit_interval: Option<Duration>,
    /// How long a failed upload is retried.
    pub retry_timeout: Duration,
}

/// Whether a flush may publish a file that replaces other content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flush {
    UnlessReplacing,
    Always,
}

/// An open file. Dropping it discards the unpublished data. After an error or a cancelled call, it must be dropped.
pub struct Writer {
    files: Files,
    config: WriterConfig,
    path: GfsPath,
    options: Begin,
    /// The published part, which the next draft extends. `None` until the first commit of a created file.
    base: Option<Base>,
    /// The generation that the latest draft was to extend.
    target: Option<FileId>,
    unpublished: Unpublished,
    /// A draft that has all unpublished data. There is none while `attempt` is set.
    stream: Option<Pipeline>,
    stream_failed: Option<Instant>,
    attempt: Option<Attempt>,
    flushed: Option<Flushed>,
    /// Whether the path has been seen with other content, which the first commit will replace.
    is_replacing: bool,
}

enum Unpublished {
    Nothing,
    Spooled {
        copy: SpoolFile,
        since: Instant,
    },
    /// Only the stream has the data, so its failure ends the write.
    Streamed {
        why_no_copy: String,
    },
}

/// The flushes since the last commit.
#[derive(Clone, Copy)]
struct Flushed {
    since: Instant,
    strongest: Flush,
}

impl Writer {
    /// Creates or replaces a file. Errors: as [`Files::begin`].
    pub async fn create(files: Files, path: GfsPath, options: Begin, config: WriterConfig) -> Result<Writer> {
        let draft = files.begin(&path, options.clone()).await?;
        Ok(Writer { stream: Some(Pipeline::new(draft)), ..Writer::new(files, path, options, config) })
    }

    /// Continues `file`. Each commit goes to the end that the file has by then, and fails if it has been replaced.
    /// The headers in `options` are added to those that the file keeps.
    pub fn append(files: Files, file: &Entry, options: Begin, config: WriterConfig) -> Writer {
        Writer { base: Some(Base::of(file)), ..Writer::new(files, file.status.path.clone(), options, config) }
    }

    fn new(files: Files, path: GfsPath, options: Begin, config: WriterConfig) -> Writer {
        Writer {
            files,
            config,
            path,
            options,
            base: None,
            target: None,
            unpublished: Unpublished::Nothing,
            stream: None,
            stream_failed: None,
            attempt: None,
            flushed: None,
            is_replacing: false,
        }
    }

    /// Appends `data`. While the spool has a copy, only a refusal makes it fail.
    pub fn write<'a>(&'a mut self, data: &'a [u8]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            if let Err(why_no_copy) = self.spool(data) {
                self.reach(Goal::IrreplaceableStream, self.config.retry_timeout).await?;
                self.unpublished = Unpublished::Streamed { why_no_copy };
            }
            let may_start = self.spooled_bytes() >= STREAM_AFTER_BYTES
                && self.stream_failed.is_none_or(|failed| failed.elapsed() >= STREAM_RETRY_DELAY);
            let sent = match &mut self.stream {
                Some(stream) => stream.write(data, &self.config.write_behind).await,
                None if may_start => self.try_reach(Goal::Stream).await,
                None => Ok(()),
            };
            let Err(error) = sent else { return Ok(()) };
            if Cause::of(&error) == Cause::Refusal || !self.is_resumable() {
                return Err(self.explain(error));
            }
            tracing::debug!(%error, "the stream has failed; its data stays in the spool");
            self.stream = None;
            self.stream_failed = Some(Instant::now());
            Ok(())
        })
    }

    /// Marks the data so far for [`Writer::publish_flushed`]. Returns false if it has to wait for [`Writer::publish`].
    pub fn flush(&mut self, flush: Flush) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            if self.config.commit_interval.is_none() {
                return false;
            }
            if let Some(flushed) = &mut self.flushed {
                if flush == Flush::Always {
                    flushed.strongest = flush;
                }
            } else if self.is_held_back(flush, Freshness::KNOWN).await.unwrap_or(false) {
                // Only the commit asks the under store, because many programs flush just before they close.
                return false;
            } else if self.has_changes() {
                self.flushed = Some(Flushed { since: Instant::now(), strongest: flush });
            }
            true
        })
    }

    /// Returns how soon the caller must call [`Writer::publish_flushed`], or `None` if no flushed data is waiting.
    pub fn flush_due_in(&self) -> Option<Duration> {
        let published_bytes = self.base.as_ref().map_or(0, |base| base.length);
        let delay = commit_delay(self.config.commit_interval?, published_bytes);
        Some(delay.saturating_sub(self.flushed?.since.elapsed()))
    }

    /// Publishes all data if some of it was flushed. Returns the error that has postponed this, if there is one.
    pub fn publish_flushed(&mut self) -> BoxFuture<'_, Result<Option<FileError>>> {
        Box::pin(async move {
            let Some(flushed) = self.flushed.take() else { return Ok(None) };
            let published = match self.is_held_back(flushed.strongest, Freshness::CURRENT).await {
                Ok(true) => Ok(()),
                Ok(false) => self.reach(Goal::Commit, FLUSH_RETRY_TIMEOUT).await,
                Err(error) => return Ok(Some(self.postpone(flushed, error))),
            };
            match published {
                Err(error) if self.is_resumable() && (Cause::of(&error).may_recover() || error.is_login_refused()) => {
                    Ok(Some(self.postpone(flushed, error)))
                }
                outcome => outcome.map(|()| None),
            }
        })
    }

    /// Makes all data visible, and as durable as the write type promises. The file stays open.
    pub fn publish(&mut self) -> BoxFuture<'_, Result<()>> {
        self.flushed = None;
        self.reach(Goal::Commit, self.config.retry_timeout)
    }

    /// Returns the copy of the unpublished data, if there is one. It stays valid after an error or a cancelled call.
    pub fn spooled(&self) -> Option<&SpoolFile> {
        let Unpublished::Spooled { copy, .. } = &self.unpublished else { return None };
        Some(copy)
    }

    /// Lifts [`WriterConfig::copy_bytes`] for this file. The spool's quota still applies.
    #[doc(hidden)]
    pub fn keep_copy(&mut self) {
        self.config.copy_bytes = u64::MAX;
    }

    /// Like [`Writer::keep_copy`], within the limit of another spool. A copy that has begun stays in its own.
    #[doc(hidden)]
    pub fn keep_copy_in(&mut self, spool: Arc<Spool>) {
        self.keep_copy();
        self.config.spool = spool;
    }

    /// Returns why the unpublished data has no copy, if that was given up.
    #[doc(hidden)]
    pub fn why_no_copy(&self) -> Option<&str> {
        let Unpublished::Streamed { why_no_copy } = &self.unpublished else { return None };
        Some(why_no_copy)
    }

    /// Tells the writer that the file has been renamed since [`Writer::publish`].
    pub fn set_path(&mut self, path: GfsPath) {
        self.path = path;
    }

    fn postpone(&mut self, flushed: Flushed, error: FileError) -> FileError {
        self.flushed = Some(Flushed { since: Instant::now(), ..flushed });
        error
    }

    /// Returns whether `flush` must not publish, because the path has other content.
    async fn is_held_back(&mut self, flush: Flush, freshness: Freshness) -> Result<bool> {
        let may_be_published = self.base.is_some() || self.attempt.is_some();
        if flush == Flush::Always || may_be_published || self.options.condition == Condition::Absent {
            return Ok(false);
        }
        if !self.is_replacing {
            let lookup = Lookup { freshness: Some(freshness), ..Lookup::default() };
            let found = base::if_present(self.files.entry_with(&self.path, lookup).await)?;
            self.is_replacing = found.is_some_and(|entry| entry.status.length > 0);
        }
        Ok(self.is_replacing)
    }

    /// Adds `data` to the copy, unless that has been given up. The error says why it must be given up now.
    fn spool(&mut self, data: &[u8]) -> std::result::Result<(), String> {
        let bytes = self.spooled_bytes() + length_of(data);
        let WriterConfig { spool, copy_bytes, .. } = &self.config;
        if let Unpublished::Nothing = self.unpublished {
            let copy = spool.create(0).map_err(|error| error.to_string())?;
            self.unpublished = Unpublished::Spooled { copy, since: Instant::now() };
        }
        let Unpublished::Spooled { copy, since } = &mut self.unpublished else { return Ok(()) };
        let is_too_large = bytes > *copy_bytes && (since.elapsed() < SLOW_STREAM_AGE || spool.is_half_full());
        // The last part of the spool is left to logs.
        if is_too_large || (bytes > STREAM_AFTER_BYTES && spool.is_nearly_full()) {
            return Err(format!("it outgrew its share of the spool at {bytes} bytes"));
        }
        copy.write(copy.range().end, data).map_err(|error| error.to_string())
    }

    fn spooled_bytes(&self) -> u64 {
        let Unpublished::Spooled { copy, .. } = &self.unpublished else { return 0 };
        copy.range().end - copy.range().start
    }

    fn has_changes(&self) -> bool {
        self.base.is_none() || !matches!(self.unpublished, Unpublished::Nothing)
    }

    fn is_resumable(&self) -> bool {
        !matches!(self.unpublished, Unpublished::Streamed { .. })
    }

    /// Adds why the write cannot be resumed to an error that a copy would have overcome.
    fn explain(&self, error: FileError) -> FileError {
        match &self.unpublished {
            Unpublished::Streamed { why_no_copy } if Cause::of(&error).may_recover() => {
                let message = format!("it has no local copy ({why_no_copy}), and its stream failed: {error}");
                cannot_continue(&self.path, error.reason(), error.kind(), message)
            }
            Unpublished::Nothing | Unpublished::Spooled { .. } | Unpublished::Streamed { .. } => error,
        }
    }
}
