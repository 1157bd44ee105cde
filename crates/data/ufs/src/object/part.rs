//! The bytes of one upload request: in reserved memory while the budget allows, and the rest in a spill file.
//!
//! Incoming bytes are copied, because a `Bytes` can keep a much larger network buffer alive.

use super::checksum::md5_of_stream;
use super::request::Call;
use crate::flow::Overflow;
use crate::upload::{Reservation, SpillFile, UploadBuffers};
use bytes::{Buf, Bytes};
use futures::stream::{self, BoxStream, StreamExt};
use http::header::{CONTENT_LENGTH, HeaderName};
use reqsign_core::hash::base64_encode;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tokio::task::spawn_blocking;
use types::crc::{self, CrcAlgorithm, Digest};

/// Bounds on the size of one reservation.
const CHUNK_BYTES_MIN: usize = 64 << 10;
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Size of one read from a spill file. Like socket buffers, these reads are bounded by the requests in flight.
const SPILL_READ_BYTES: usize = 128 << 10;

/// A part that is being filled.
pub(super) struct PartBuffer {
    buffers: Option<Arc<dyn UploadBuffers>>,
    chunks: Vec<Chunk>,
    spill: Option<Spill>,
    length: u64,
    crcs: Option<Crcs>,
}

struct Crcs {
    crc32c: Digest,
    crc64: Digest,
}

struct Chunk {
    data: Vec<u8>,
    _reservation: Option<Reservation>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

#[derive(Clone)]
struct Spill {
    shared: Arc<SpillFile>,
    length: u64,
}

/// A complete part. Its memory and file are released with its last clone.
#[derive(Clone)]
pub(super) struct Part {
    chunks: Vec<Bytes>,
    spill: Option<Spill>,
    pub length: u64,
    /// In base 64, as S3 expects it.
    pub crc32c: String,
    pub crc64: u64,
}

impl PartBuffer {
    pub fn new(buffers: Option<Arc<dyn UploadBuffers>>) -> PartBuffer {
        let crcs = Crcs { crc32c: crc::digest(CrcAlgorithm::Crc32Iscsi), crc64: crc::digest(CrcAlgorithm::Crc64Xz) };
        PartBuffer { crcs: Some(crcs), ..PartBuffer::without_crcs(buffers) }
    }

    /// Returns a buffer for one part whose CRCs stay blank. Send it with [`Part::attach_with_known_md5`].
    pub fn without_crcs(buffers: Option<Arc<dyn UploadBuffers>>) -> PartBuffer {
        PartBuffer { buffers, chunks: Vec::new(), spill: None, length: 0, crcs: None }
    }

    pub fn length(&self) -> u64 {
        self.length
    }

    /// Moves as much of `bytes` into memory as the budget allows. Takes nothing once the part has spilled.
    pub fn fill_memory(&mut self, bytes: &mut Bytes) {
        while !bytes.is_empty() && self.spill.is_none() {
            let Some(chunk) = self.chunks.last_mut().filter(|chunk| chunk.data.len() < chunk.data.capacity()) else {
                let size = bytes.len().clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
                let reservation = match self.buffers.as_ref().map(|buffers| buffers.try_reserve(to_u64(size))) {
                    Some(None) => return,
                    granted => granted.flatten(),
                };
                self.chunks.push(Chunk { data: Vec::with_capacity(size), _reservation: reservation });
                continue;
            };
            let taken = bytes.len().min(chunk.data.capacity() - chunk.data.len());
            chunk.data.extend_from_slice(&bytes[..taken]);
            self.record_bytes(&bytes[..taken]);
            bytes.advance(taken);
        }
    }

    pub fn has_spill_file(&self) -> bool {
        self.spill.is_some()
    }

    /// Gives the part a file with space for its remaining `bytes`. Returns false if the disk cannot spare them.
    pub async fn overflow(&mut self, bytes: u64, permission: Overflow) -> bool {
        let buffers = self.buffers.clone().expect("only a budget refuses memory");
        let Ok(Some(allocated)) = spawn_blocking(move || buffers.overflow_file(bytes)).await else { return false };
        let file = SpillFile::new(allocated.file, Box::new((allocated.reservation, permission)));
        self.spill = Some(Spill { shared: Arc::new(file), length: 0 });
        true
    }

    /// Appends the bytes that [`PartBuffer::fill_memory`] left to the spill file.
    pub async fn spill(&mut self, bytes: Bytes) -> io::Result<()> {
        self.record_bytes(&bytes);
        let buffers = self.buffers.clone().expect("only a budget refuses memory");
        let spill = self.spill.clone();
        let append = move || {
            let Spill { shared, length } = match spill {
                Some(spill) => spill,
                None => Spill { shared: Arc::new(SpillFile::new(buffers.spill_file()?, Box::new(()))), length: 0 },
            };
            shared.file.write_all_at(&bytes, length)?;
            io::Result::Ok(Spill { shared, length: length + to_u64(bytes.len()) })
        };
        self.spill = Some(spawn_blocking(append).await??);
        Ok(())
    }

    /// Returns the content and leaves the buffer empty.
    pub fn take(&mut self) -> Part {
        let full = std::mem::replace(self, PartBuffer::new(self.buffers.clone()));
        let crcs = full.crcs.as_ref();
        Part {
            chunks: full.chunks.into_iter().map(Bytes::from_owner).collect(),
            spill: full.spill,
            length: full.length,
            crc32c: crcs.map(|crcs| base64_encode(&crcs.crc32c.finalize().to_be_bytes()[4..])).unwrap_or_default(),
            crc64: crcs.map_or(0, |crcs| crcs.crc64.finalize()),
        }
    }

    fn record_bytes(&mut self, bytes: &[u8]) {
        self.length += to_u64(bytes.len());
        if let Some(crcs) = &mut self.crcs {
            crcs.crc32c.update(bytes);
            crcs.crc64.update(bytes);
        }
    }
}

impl Part {
    /// Makes this part the body of `call`, with its CRC32C if the store checks one.
    pub fn attach<'a>(&self, call: Call<'a>) -> Call<'a> {
        let call = self.attach_body(call);
        if call.bucket.provider.has_hash_header {
            return call.vendor_header("hash", format!("crc32c={}", self.crc32c));
        }
        if call.bucket.provider.accepts_crc32c { call.vendor_header("checksum-crc32c", &self.crc32c) } else { call }
    }

    /// Like [`Part::attach`], with an MD5 instead, which needs no checksum algorithm to be declared for the upload.
    pub async fn attach_with_md5<'a>(&self, call: Call<'a>) -> Call<'a> {
        let md5 = md5_of_stream(self.clone().into_stream()).await.and_then(|hex| u128::from_str_radix(&hex, 16).ok());
        // If the spill file is unreadable, the request fails too.
        self.attach_with_known_md5(call, md5.unwrap_or_default().to_be_bytes())
    }

    pub fn attach_with_known_md5<'a>(&self, call: Call<'a>, md5: [u8; 16]) -> Call<'a> {
        self.attach_body(call).header(HeaderName::from_static("content-md5"), base64_encode(&md5))
    }

    /// A spilled part travels as a request extension, which the transport streams.
    fn attach_body<'a>(&self, mut call: Call<'a>) -> Call<'a> {
        if self.spill.is_some() {
            call.extensions.insert(self.clone());
        } else if self.length > 0 {
            call.body = self.chunks.clone();
        }
        call.header(CONTENT_LENGTH, self.length.to_string())
    }

    pub fn into_stream(self) -> BoxStream<'static, io::Result<Bytes>> {
        let spilled = stream::iter(self.spill).flat_map(|spill| {
            stream::iter((0..spill.length).step_by(SPILL_READ_BYTES)).then(move |offset| spill.clone().read(offset))
        });
        stream::iter(self.chunks).map(Ok).chain(spilled).boxed()
    }
}

impl Spill {
    async fn read(self, offset: u64) -> io::Result<Bytes> {
        let mut data = vec![0; usize::try_from(self.length - offset).unwrap_or(usize::MAX).min(SPILL_READ_BYTES)];
        spawn_blocking(move || self.shared.file.read_exact_at(&mut data, offset).map(|()| data.into())).await?
    }
}

pub(super) fn to_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("a usize fits in u64")
}
