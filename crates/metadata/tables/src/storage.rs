//! Reads and decodes the metadata files of a table.

use crate::{Error, Result};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};

/// The maximum size of one metadata file or catalog response.
pub const METADATA_BYTES_MAX: u64 = 256 << 20;
const PARALLEL_READS: usize = 8;

/// Access to files by the URIs that catalogs and table formats record.
#[async_trait::async_trait]
pub trait Storage: Send + Sync {
    /// Returns the current files of a directory whose names sort after `after`, or none if it does not exist.
    async fn list(&self, location: &str, after: &str) -> Result<Vec<Entry>>;

    /// Returns a whole file of at most [`METADATA_BYTES_MAX`].
    async fn read(&self, location: &str) -> Result<Bytes>;
}

#[derive(Clone, Debug)]
pub struct Entry {
    pub name: String,
    pub modified_unix_ms: i64,
}

struct File {
    location: String,
    bytes: Bytes,
}

type Decoder<T> = fn(Bytes) -> Result<T>;

pub(crate) async fn decode<T: Send + 'static>(
    storage: &dyn Storage,
    location: String,
    decoder: Decoder<T>,
) -> Result<T> {
    decode_file(read(storage, location).await, decoder).await
}

async fn read(storage: &dyn Storage, location: String) -> Result<File> {
    let bytes = storage.read(&location).await?;
    Ok(File { location, bytes })
}

async fn decode_file<T: Send + 'static>(file: Result<File>, decoder: Decoder<T>) -> Result<T> {
    let File { location, bytes } = file?;
    blocking(move || decoder(bytes)).await.map_err(|error| error.context(format!("cannot decode {location}")))
}

/// Reads several files at a time, and yields them in order. Only one is held in decoded form.
pub(crate) fn decode_all<T: Send + 'static>(
    storage: &dyn Storage,
    locations: Vec<String>,
    decoder: Decoder<T>,
) -> BoxStream<'_, Result<T>> {
    let files = stream::iter(locations).map(move |location| read(storage, location)).buffered(PARALLEL_READS);
    files.then(move |file| decode_file(file, decoder)).boxed()
}

/// Runs work outside the async threads. A library's panic on damaged input becomes an error.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::failed)?
}
