//! Copies a metastore checkpoint to and from the journal's folder, and deletes unused ones.

use crate::manifest::{encode, read_record};
use crate::{Error, Folder, Manifest, Objects};
use bytes::BytesMut;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use tokio::fs::{self, File};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::{LogIndex, Term};
use ufs::WriteOptions;

const DIR: &str = "checkpoints/";
/// Lists the other files of a checkpoint.
const CONTENTS: &str = "goosefs-contents";
const CHUNK_BYTES: usize = 1 << 20;
/// Bounds the listing of checkpoints, and of the files in one. The next sweep deletes any remainder.
const MAX_LISTED: usize = 100_000;

/// A copy of the metastore as of one entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Checkpoint {
    pub index: LogIndex,
    /// The checkpoint's directory below `checkpoints`. The name starts with the term of the writer that uploaded it.
    pub name: String,
}

#[derive(Serialize, Deserialize)]
struct StoredFile {
    name: String,
    length: u64,
    crc32c: u32,
}

impl Checkpoint {
    /// Names a checkpoint that the writer of `term` is about to upload. `nonce` must be random.
    pub fn new(index: LogIndex, term: Term, nonce: u64) -> Checkpoint {
        Checkpoint { index, name: format!("{}-{}-{nonce:016x}", term.0, index.0) }
    }

    fn object(&self, file: &str) -> String {
        format!("{DIR}{}/{file}", self.name)
    }
}

impl Folder {
    /// Uploads the files in `dir`. No master reads them before a manifest names the checkpoint.
    pub async fn upload(&self, checkpoint: &Checkpoint, dir: &Path) -> Result<(), Error> {
        let mut files = Vec::new();
        let mut entries = fs::read_dir(dir).await.map_err(failed("list", dir))?;
        while let Some(entry) = entries.next_entry().await.map_err(failed("list", dir))? {
            let name = entry.file_name().to_string_lossy().into_owned();
            let (length, crc32c) = self.upload_file(&checkpoint.object(&name), &entry.path()).await?;
            files.push(StoredFile { name, length, crc32c });
        }
        // The name is random, so it can be taken only by a retry of this request.
        self.create(&checkpoint.object(CONTENTS), encode(&files)).await.map(drop)
    }

    async fn upload_file(&self, object: &str, path: &Path) -> Result<(u64, u32), Error> {
        let mut file = File::open(path).await.map_err(failed("open", path))?;
        let length = file.metadata().await.map_err(failed("inspect", path))?.len();
        let options = WriteOptions { length_hint: Some(length), ..WriteOptions::default() };
        let (mut writer, mut checksum) = (self.0.write(&self.key(object)?, options).await?, 0);
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
            if file.read_buf(&mut chunk).await.map_err(failed("read", path))? == 0 {
                writer.finish().await?;
                return Ok((length, checksum));
            }
            checksum = crc32c::crc32c_append(checksum, &chunk);
            writer.write(chunk.freeze()).await?;
        }
    }

    /// Downloads a checkpoint into the new directory `dir`. Verifies and syncs each file.
    pub async fn download(&self, checkpoint: &Checkpoint, dir: &Path) -> Result<(), Error> {
        let contents = checkpoint.object(CONTENTS);
        let files: Option<Vec<StoredFile>> = read_record(self, &contents).await?;
        let files = files.ok_or_else(|| Error::damaged(self.uri(), &contents, "is missing"))?;
        fs::create_dir(dir).await.map_err(failed("create", dir))?;
        for file in files {
            if Path::new(&file.name).file_name().is_none_or(|plain| *plain != *file.name) {
                return Err(Error::damaged(self.uri(), &contents, format!("lists the invalid name {:?}", file.name)));
            }
            self.download_file(&checkpoint.object(&file.name), &file, &dir.join(&file.name)).await?;
        }
        Ok(())
    }

    async fn download_file(&self, object: &str, stored: &StoredFile, path: &Path) -> Result<(), Error> {
        let mut body = self.0.read(&self.key(object)?, 0..stored.length, None).await?.body;
        let (mut file, mut checksum) = (File::create(path).await.map_err(failed("create", path))?, 0);
        while let Some(chunk) = body.try_next().await? {
            checksum = crc32c::crc32c_append(checksum, &chunk);
            file.write_all(&chunk).await.map_err(failed("write", path))?;
        }
        if checksum != stored.crc32c {
            return Err(Error::damaged(self.uri(), object, "has a wrong checksum"));
        }
        file.flush().await.map_err(failed("write", path))?;
        file.sync_all().await.map_err(failed("sync", path))
    }

    /// Deletes the checkpoints that `manifest` does not name, except those of writers later than `term`. The writer of
    /// `term` must have no upload or publication in progress.
    pub async fn sweep_checkpoints(&self, manifest: &Manifest, term: Term) -> Result<(), Error> {
        let is_used = |name: &str| manifest.checkpoint.iter().chain(&manifest.previous).any(|used| used.name == name);
        for dir in self.entries(&self.key(DIR)?, None, MAX_LISTED).await? {
            let name = dir.key.name();
            let uploader = name.split('-').next().and_then(|digits| digits.parse().ok()).map(Term);
            if is_used(name) || uploader.is_none_or(|uploader| uploader > term) {
                continue;
            }
            for file in self.entries(&dir.key, None, MAX_LISTED).await? {
                self.0.delete(&file.key, None).await?;
            }
            self.0.delete_dir(&dir.key).await?;
        }
        Ok(())
    }
}

fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::Io { verb, path, source }
}
