//! Combines changes in place with those that other hosts have committed.
//!
//! A byte counts as changed if it differs from the base, because the kernel writes a mapping back in whole pages.

use super::editor::{Changes, Editor};
use super::host::{Failure, Host, LocalCopy, Source, Transition, Uploaded};
use super::state::Basis;
use super::upload::Upload;
use crate::budget::{CHUNK_BYTES, length_of, to_usize};
use crate::node::Link;
use bytes::Bytes;
use fuser::Errno;
use std::ops::Range;

/// The chunks in memory at once: those of three versions, the result, and the draft's two.
const MERGE_CHUNKS: u64 = 6;

/// One range in three versions.
struct Versions {
    base: Bytes,
    ours: Bytes,
    theirs: Bytes,
}

impl<H: Host> Editor<'_, H> {
    /// Copies the base to the spool, if it is still unchanged and fits. Without that copy, a merge depends on the cache.
    /// Cancel-safe.
    pub async fn keep_base(&mut self) {
        let length = self.length();
        let is_wanted = length > 0 && self.edit().has_base_content(length) && self.host.link() != Link::Unlinked;
        if is_wanted
            && self.changes.base_copy.is_none()
            && self.host.has_spare_space(length)
            && let Ok(mut copy) = self.host.create_copy(0)
            && Box::pin(self.copy_base(length, &mut copy)).await.is_ok()
        {
            self.changes.base_copy = Some(copy);
            self.save();
        }
    }

    /// Frees the copy that [`Editor::keep_base`] has made. Returns whether there was one.
    pub(super) fn release_base(&mut self) -> bool {
        let released = self.changes.base_copy.take_if(|_| !self.changes.is_diverged);
        if released.is_some() {
            self.save();
        }
        released.is_some()
    }

    /// Returns a draft of `current` with this edit's changes. Errors: `ESTALE` if both sides have changed one byte, or
    /// if the base can no longer be read.
    pub(super) async fn upload_merged(&mut self, current: H::Entry) -> Uploaded<Box<Upload<H::Stream>>> {
        self.complete_copy().await.map_err(failure_of_base)?;
        let replaces = H::generation(&current);
        let memory = self.host.reserve_memory(MERGE_CHUNKS * replaces.length.min(CHUNK_BYTES)).await;
        let base_reader = self.host.open(self.host.entry(), 0).await?;
        let mut reader = self.host.open(current.clone(), 0).await?;
        let mut stream = self.host.begin(current, Basis::Patch).await?;
        let mut offset = 0;
        while offset < replaces.length {
            let theirs = reader.read_next().await.map_err(failure_of_current)?;
            let range = offset..offset + length_of(&theirs);
            let base = self.read_base(&base_reader, range.clone()).await?;
            let versions = Versions { base, ours: self.read_data(range.clone())?, theirs };
            if let Some(index) = versions.first_conflict() {
                self.host.warn(&format!("another host has also changed the byte at offset {}", offset + index));
                return Err(Errno::ESTALE.into());
            }
            self.host.send(&mut stream, &versions.merge()).await?;
            offset = range.end;
        }
        Ok(Box::new(Upload { stream, replaces, from: 0, at: 0, is_merge: true, _memory: memory }))
    }

    /// Applies the changes in the `written` ranges, which are locked, to `current`, and makes that the base.
    pub(super) async fn rebase(&mut self, current: H::Entry, written: Vec<Range<u64>>) -> Uploaded<()> {
        let generation = H::generation(&current);
        let _memory = self.host.reserve_memory(MERGE_CHUNKS * generation.length.min(CHUNK_BYTES)).await;
        let mut copy = self.host.create_copy(0)?;
        let mut reader = self.host.open(current.clone(), 0).await?;
        while copy.end() < generation.length {
            let chunk = reader.read_next().await.map_err(failure_of_current)?;
            copy.write(copy.end(), &chunk)?;
        }
        let base_reader = self.host.open(self.host.entry(), 0).await?;
        let mut compared_end = self.base().length.min(generation.length);
        for range in written {
            for offset in range.clone().step_by(to_usize(CHUNK_BYTES)) {
                let end = range.end.min(offset + CHUNK_BYTES);
                let mut ours = self.read_data(offset..end)?;
                let compared = offset..end.min(compared_end);
                if !compared.is_empty() {
                    match self.read_base(&base_reader, compared.clone()).await {
                        Ok(base) => {
                            let theirs = copy.read(compared)?;
                            copy.write(offset, &Versions { ours: ours.split_to(base.len()), base, theirs }.merge())?;
                        }
                        // Without the base, the locks must be trusted to cover all that was written.
                        Err(failure) if failure.errno == Errno::ESTALE => compared_end = 0,
                        Err(failure) => return Err(failure),
                    }
                }
                copy.write(end - length_of(&ours), &ours)?;
            }
        }
        let edit = self.edit().rebased(generation, copy.end());
        self.host.advance(Transition::Rebased { entry: current, length: copy.end() });
        self.replace(Changes { copy: Some(copy), ..Changes::new(edit) });
        self.host.discard_pages();
        Ok(())
    }

    async fn read_base(&self, reader: &H::Reader, range: Range<u64>) -> Uploaded<Bytes> {
        match &self.changes.base_copy {
            Some(copy) => Ok(copy.read(range)?),
            None => reader.read_range(range).await.map_err(failure_of_base),
        }
    }

    fn read_data(&self, range: Range<u64>) -> Uploaded<Bytes> {
        Ok(self.changes.read(range)?.concat().into())
    }
}

impl Versions {
    /// Returns the index of the first byte that both sides have changed. Equal values conflict too, because they are
    /// what two unlocked increments of a counter leave.
    fn first_conflict(&self) -> Option<u64> {
        if self.ours == self.base || self.theirs == self.base {
            return None;
        }
        (0..)
            .zip(self.bytes())
            .find_map(|(index, [base, ours, theirs])| (ours != base && theirs != base).then_some(index))
    }

    /// Returns their version with our changes.
    fn merge(self) -> Bytes {
        if self.ours == self.base {
            self.theirs
        } else if self.theirs == self.base {
            self.ours
        } else {
            self.bytes().map(|[base, ours, theirs]| if ours == base { theirs } else { ours }).collect()
        }
    }

    fn bytes(&self) -> impl Iterator<Item = [u8; 3]> {
        self.base.iter().zip(&self.ours).zip(&self.theirs).map(|((base, ours), theirs)| [*base, *ours, *theirs])
    }
}

/// A base that is gone does not come back.
fn failure_of_base(failure: Failure) -> Failure {
    if failure.errno == Errno::ESTALE { Errno::ESTALE.into() } else { failure }
}

/// A generation that was replaced during its download has a successor to merge with.
fn failure_of_current(failure: Failure) -> Failure {
    if failure.errno == Errno::ESTALE { Failure::CONFLICT } else { failure }
}
