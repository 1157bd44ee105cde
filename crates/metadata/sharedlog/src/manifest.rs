//! The chain of manifests, which orders takeovers, checkpoints and the seal.
//!
//! A master creates manifest N + 1 only after it has read manifest N, and only if N + 1 is absent. No manifest is ever
//! deleted, so one lookup of the next name proves that a manifest is current.

use crate::{Checkpoint, Error, Objects, Position};
use bytes::Bytes;
use futures::future::try_join;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use types::{LogIndex, Term};

const VERSION: u32 = 1;
const TITLE: &str = "goosefs-shared-journal-";
/// Bounds a manifest, and the file list of a checkpoint.
const MAX_RECORD_BYTES: u64 = 16 << 20;

/// The whole state of the journal, apart from its batches.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    /// The journal's random id, which every batch repeats.
    pub journal: u64,
    /// Identifies the cluster key, to which the metastores are bound.
    pub key: String,
    /// The entry before the first batch. It is nonzero after a restore from a backup.
    pub origin: Position,
    /// The term of the only writer that may acknowledge entries.
    pub term: Term,
    /// Names the process that began this term. The name is unique, so that competing writers never write the same
    /// bytes.
    pub writer: String,
    /// Whether a migration has sealed the journal. No manifest follows a sealed one.
    pub sealed: bool,
    pub checkpoint: Option<Checkpoint>,
    /// The checkpoint before the current one. Its index is the [`Manifest::boundary`].
    pub previous: Option<Checkpoint>,
}

impl Manifest {
    /// Returns the lowest index from which a reader can continue. It trails by one checkpoint, so that standbys which
    /// are slightly behind need no download.
    pub fn boundary(&self) -> LogIndex {
        self.previous.as_ref().map_or(self.origin.index, |previous| previous.index)
    }
}

/// Proof that earlier writers can no longer acknowledge entries or renew their lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fence {
    pub(crate) term: Term,
}

impl Fence {
    /// Returns the term of the no-op that ends the previous writer's batches. The new writer's term is the next one.
    pub(crate) fn closing_term(self) -> Term {
        Term(self.term.0 - 1)
    }
}

/// An open journal. Clones share the newest manifest that any of them has seen.
#[derive(Clone)]
pub struct Log {
    pub(crate) objects: Arc<dyn Objects>,
    newest: Arc<Mutex<(u64, Manifest)>>,
}

impl Log {
    /// Creates a journal. Returns false, and changes nothing, if there is one.
    pub async fn format(objects: &dyn Objects, first: &Manifest) -> Result<bool, Error> {
        objects.create(&name(1), encode(first)).await
    }

    /// Finds the newest of N manifests with about 2 log N lookups.
    pub async fn open(objects: Arc<dyn Objects>) -> Result<Log, Error> {
        let (mut number, mut step) = (0, 1);
        while objects.length(&name(number + step)).await?.is_some() {
            (number, step) = (number + step, step * 2);
        }
        while step > 1 {
            step /= 2;
            if objects.length(&name(number + step)).await?.is_some() {
                number += step;
            }
        }
        let manifest = if number > 0 { read_record(&*objects, &name(number)).await? } else { None };
        let manifest = manifest.ok_or_else(|| Error::NotFormatted { uri: objects.uri().to_owned() })?;
        Ok(Log { objects, newest: Arc::new(Mutex::new((number, manifest))) })
    }

    pub fn uri(&self) -> &str {
        self.objects.uri()
    }

    /// Returns the newest manifest seen so far, without a request.
    pub fn manifest(&self) -> Manifest {
        self.newest.lock().1.clone()
    }

    /// Returns a manifest that was current at some moment after the call began. Costs two concurrent lookups.
    pub async fn refresh(&self) -> Result<Manifest, Error> {
        Ok(self.current().await?.1)
    }

    pub(crate) async fn current(&self) -> Result<(u64, Manifest), Error> {
        loop {
            let number = self.newest.lock().0;
            let (current_name, next) = (name(number), name(number + 1));
            // In the empty directory of an unmounted store, the absence of the next manifest means nothing.
            match try_join(self.objects.length(&current_name), read_record(&*self.objects, &next)).await? {
                (None, _) => return Err(Error::NotFormatted { uri: self.uri().to_owned() }),
                (Some(_), None) => return Ok(self.newest.lock().clone()),
                (Some(_), Some(manifest)) => self.record_manifest(number + 1, manifest)?,
            }
        }
    }

    /// Fences every earlier writer. `writer` must be unique to this process.
    pub async fn fence(&self, writer: &str) -> Result<Fence, Error> {
        self.begin_term(writer, false).await
    }

    /// Fences every earlier and later writer. All callers get the same fence.
    pub async fn seal(&self, writer: &str) -> Result<Fence, Error> {
        self.begin_term(writer, true).await
    }

    async fn begin_term(&self, writer: &str, sealed: bool) -> Result<Fence, Error> {
        loop {
            let (number, current) = self.current().await?;
            match (current.sealed, sealed) {
                (true, true) => return Ok(Fence { term: current.term }),
                (true, false) => return Err(self.sealed()),
                (false, _) => {}
            }
            let term = Term(current.term.0 + 2);
            if self.replace(number, Manifest { term, writer: writer.to_owned(), sealed, ..current }).await? {
                return Ok(Fence { term });
            }
        }
    }

    /// Makes `next` the successor of manifest `number`. Returns false if that manifest already has a successor.
    pub(crate) async fn replace(&self, number: u64, next: Manifest) -> Result<bool, Error> {
        let is_created = self.objects.create(&name(number + 1), encode(&next)).await?;
        if is_created {
            self.record_manifest(number + 1, next)?;
        }
        Ok(is_created)
    }

    /// Returns the current manifest if `fence` is still the newest.
    pub(crate) async fn confirm(&self, fence: Fence) -> Result<(u64, Manifest), Error> {
        match self.current().await? {
            (number, manifest) if manifest.term == fence.term => Ok((number, manifest)),
            (_, manifest) if manifest.sealed => Err(self.sealed()),
            (_, manifest) => Err(Error::Fenced { term: manifest.term }),
        }
    }

    /// Fails if the last manifest seen is the seal.
    pub fn check_unsealed(&self) -> Result<(), Error> {
        if self.newest.lock().1.sealed { Err(self.sealed()) } else { Ok(()) }
    }

    pub(crate) fn journal(&self) -> u64 {
        self.newest.lock().1.journal
    }

    fn sealed(&self) -> Error {
        Error::Sealed { uri: self.uri().to_owned() }
    }

    fn record_manifest(&self, number: u64, manifest: Manifest) -> Result<(), Error> {
        let mut newest = self.newest.lock();
        if manifest.journal != newest.1.journal {
            return Err(Error::damaged(self.uri(), &name(number), "belongs to another journal"));
        }
        if number > newest.0 {
            *newest = (number, manifest);
        }
        Ok(())
    }
}

fn name(number: u64) -> String {
    format!("manifests/{number:020}")
}

/// Encodes a title line with the format version and checksum, followed by one line of JSON.
pub(crate) fn encode(record: &impl Serialize) -> Bytes {
    let json = serde_json::to_string(record).expect("records have only string keys");
    format!("{TITLE}{VERSION} {:08x}\n{json}\n", crc32c::crc32c(json.as_bytes())).into()
}

pub(crate) async fn read_record<T: DeserializeOwned>(objects: &dyn Objects, name: &str) -> Result<Option<T>, Error> {
    match objects.length(name).await? {
        None => Ok(None),
        Some(length) if length > MAX_RECORD_BYTES => Err(Error::damaged(objects.uri(), name, "is too large")),
        Some(length) => decode(objects.uri(), name, &objects.read(name, length).await?).map(Some),
    }
}

fn decode<T: DeserializeOwned>(uri: &str, name: &str, bytes: &[u8]) -> Result<T, Error> {
    let parts = || {
        let (title, json) = std::str::from_utf8(bytes).ok()?.strip_suffix('\n')?.split_once('\n')?;
        let (version, checksum) = title.strip_prefix(TITLE)?.split_once(' ')?;
        Some((version.parse::<u32>().ok()?, u32::from_str_radix(checksum, 16).ok()?, json))
    };
    match parts() {
        Some((found, _, _)) if found > VERSION => {
            Err(Error::Newer { uri: uri.to_owned(), name: name.to_owned(), found, known: VERSION })
        }
        Some((VERSION, checksum, json)) if checksum == crc32c::crc32c(json.as_bytes()) => {
            serde_json::from_str(json).map_err(|why| Error::damaged(uri, name, format!("cannot be parsed ({why})")))
        }
        Some(_) | None => Err(Error::damaged(uri, name, "has a wrong title or checksum")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn sample() -> Manifest {
        let checkpoint = Some(Checkpoint::new(LogIndex(7), Term(2), 1));
        Manifest { journal: 3, term: Term(2), checkpoint, ..Manifest::default() }
    }

    /// Gives each input a valid checksum, so that it reaches the JSON parser.
    #[test]
    fn fuzz_shared_manifest() {
        let (manifest, changed) = (sample(), Cell::new(0u64));
        testkit::fuzz::fuzz("shared_manifest", &[serde_json::to_vec(&manifest).expect("serializable")], |json| {
            let title = format!("{TITLE}{VERSION} {:08x}\n", crc32c::crc32c(json));
            match decode::<Manifest>("u", "n", &[title.as_bytes(), json, b"\n"].concat()) {
                Ok(decoded) => {
                    assert_eq!(decode::<Manifest>("u", "n", &encode(&decoded)).expect("intact"), decoded);
                    changed.set(changed.get() + u64::from(decoded != manifest));
                }
                Err(error) => assert!(matches!(error, Error::Damaged { .. }), "{error}"),
            }
        });
        assert!(changed.get() > 0, "no changed manifest was parsed");
    }

    #[test]
    fn fuzz_manifest_checksum() {
        let manifest = sample();
        assert_eq!(decode::<Manifest>("u", "n", &encode(&manifest)).expect("intact"), manifest);
        testkit::fuzz::fuzz("manifest_checksum", &[encode(&manifest).to_vec()], |bytes| {
            if let Ok(decoded) = decode::<Manifest>("u", "n", bytes) {
                assert_eq!(decoded, manifest);
            }
        });
    }

    #[test]
    fn a_newer_format_is_refused_by_version() {
        let error = decode::<Manifest>("u", "n", b"goosefs-shared-journal-2 0\n{}\n").expect_err("refused");
        assert!(matches!(error, Error::Newer { found: 2, .. }), "{error}");
    }
}
