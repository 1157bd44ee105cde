//! The bytes of one upload request: in reserved memory while the budget allows, and the rest in a spill file.
//!
//! If the disk has no space to spare either, the part waits, and continues in whichever is freed first.
//!
//! Incoming bytes are copied, because a `Bytes` can keep a much larger network buffer alive.

use super::checksum::md5_of_stream;
use super::request::Call;
use crate::error::{Failure, LOCAL_DISK_FULL};
use crate::flow::Overflow;
use crate::upload::{Reservation, SpillFile, UploadBuffers};
use bytes::{Buf, Bytes};
use futures::stream::{self, BoxStream, StreamExt};
use http::header::{CONTENT_LENGTH, HeaderName};
use reqsign_core::hash::base64_encode;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use types::crc::{self, CrcAlgorithm, Digest};

/// Bounds on the size of one reservation.
const CHUNK_BYTES_MIN: usize = 64 << 10;
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Size of one read from a spill file. Like socket buffers, these reads are bounded by the requests in flight.
const SPILL_READ_BYTES: usize = 128 << 10;
/// How often a part that has no space tries again.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A part that is being filled.
pub(super) struct PartBuffer {
    buffers: Option<Arc<dyn UploadBuffers>>,
    segments: Vec<Segment<Chunk>>,
    /// The last segment is a file that takes the next bytes too.
    is_spilling: bool,
    /// The disk's free space is not checked, because the part has allocated its space or may use the reserve.
    is_unchecked: bool,
    length: u64,
    crcs: Option<Crcs>,
}

#[derive(Clone)]
enum Segment<Data> {
    Memory(Data),
    Disk(Spill),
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

/// A complete part. Its memory and files are released with its last clone.
#[derive(Clone)]
pub(super) struct Part {
    segments: Vec<Segment<Bytes>>,
    _sending: Option<Arc<Reservation>>,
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
        PartBuffer { buffers, segments: Vec::new(), is_spilling: false, is_unchecked: false, length: 0, crcs: None }
    }

    pub fn length(&self) -> u64 {
        self.length
    }

    /// Moves as much of `bytes` into memory as the budget allows. Takes nothing while the part is spilling.
    pub fn fill_memory(&mut self, bytes: &mut Bytes) {
        while !bytes.is_empty() && !self.is_spilling {
            let Some(chunk) = self.open_chunk() else {
                let size = bytes.len().clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
                let reservation = match self.buffers.as_ref().map(|buffers| buffers.try_reserve(to_u64(size))) {
                    Some(None) => return,
                    granted => granted.flatten(),
                };
                self.segments
                    .push(Segment::Memory(Chunk { data: Vec::with_capacity(size), _reservation: reservation }));
                continue;
            };
            let taken = bytes.len().min(chunk.data.capacity() - chunk.data.len());
            chunk.data.extend_from_slice(&bytes[..taken]);
            self.record_bytes(&bytes[..taken]);
            bytes.advance(taken);
        }
    }

    fn open_chunk(&mut self) -> Option<&mut Chunk> {
        match self.segments.last_mut()? {
            Segment::Memory(chunk) if chunk.data.len() < chunk.data.capacity() => Some(chunk),
            Segment::Memory(_) | Segment::Disk(_) => None,
        }
    }

    pub fn is_spilling(&self) -> bool {
        self.is_spilling
    }

    /// Gives the part a file with space for its remaining `bytes`. Returns false if the disk cannot spare them.
    pub async fn overflow(&mut self, bytes: u64, permission: Overflow) -> bool {
        let buffers = self.buffers.clone().expect("only a budget refuses memory");
        let Ok(Some(allocated)) = spawn_blocking(move || buffers.overflow_file(bytes)).await else { return false };
        let file = SpillFile::new(allocated.file, Box::new((allocated.reservation, permission)));
        self.segments.push(Segment::Disk(Spill { shared: Arc::new(file), length: 0 }));
        self.is_spilling = true;
        self.is_unchecked = true;
        true
    }

    /// Moves the bytes that [`PartBuffer::fill_memory`] left to a spill file, unless the disk cannot spare the space.
    pub async fn try_spill(&mut self, bytes: &mut Bytes) -> Result<(), Failure> {
        let buffers = self.buffers.clone().expect("only a budget refuses memory");
        let last = match self.segments.last() {
            Some(Segment::Disk(spill)) => Some(spill.clone()),
            Some(Segment::Memory(_)) | None => None,
        };
        let kept_segments = self.segments.len() - usize::from(last.is_some());
        let is_unchecked = self.is_unchecked;
        let append = {
            let buffers = Arc::clone(&buffers);
            let bytes = bytes.clone();
            move || Spill::append(buffers.as_ref(), last, &bytes, is_unchecked)
        };
        let grown = match spawn_blocking(append).await.map_err(io::Error::from).flatten() {
            // Other writers may have taken the space since the check.
            Err(error) if is_full(&error) && !is_unchecked => None,
            outcome => outcome.map_err(|error| spill_failure(buffers.spill_dir(), &error))?,
        };
        self.is_spilling = grown.is_some();
        if let Some(spill) = grown {
            self.segments.truncate(kept_segments);
            self.segments.push(Segment::Disk(spill));
            self.record_bytes(&std::mem::take(bytes));
        }
        Ok(())
    }

    /// Waits briefly for other parts to free memory or disk space. If none will, lets this part use the disk's reserve.
    pub async fn wait_for_space(&mut self) {
        self.is_unchecked = self.buffers.as_ref().is_some_and(|buffers| buffers.try_use_reserve());
        if !self.is_unchecked {
            sleep(SPACE_CHECK_INTERVAL).await;
        }
    }

    /// Returns the content and leaves the buffer empty.
    pub fn take(&mut self) -> Part {
        let full = std::mem::replace(self, PartBuffer::new(self.buffers.clone()));
        let crcs = full.crcs.as_ref();
        let freeze = |segment| match segment {
            Segment::Memory(chunk) => Segment::Memory(Bytes::from_owner(chunk)),
            Segment::Disk(spill) => Segment::Disk(spill),
        };
        Part {
            segments: full.segments.into_iter().map(freeze).collect(),
            _sending: full.buffers.map(|buffers| Arc::new(buffers.begin_sending())),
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
        let in_memory = |segment: &Segment<Bytes>| match segment {
            Segment::Memory(bytes) => Some(bytes.clone()),
            Segment::Disk(_) => None,
        };
        match self.segments.iter().map(in_memory).collect() {
            Some(chunks) => call.body = chunks,
            None => drop(call.extensions.insert(self.clone())),
        }
        call.header(CONTENT_LENGTH, self.length.to_string())
    }

    pub fn into_stream(self) -> BoxStream<'static, io::Result<Bytes>> {
        let read = |segment| match segment {
            Segment::Memory(bytes) => stream::iter([Ok(bytes)]).left_stream(),
            Segment::Disk(spill) => Spill::into_stream(spill).right_stream(),
        };
        stream::iter(self.segments).flat_map(read).boxed()
    }
}

impl Spill {
    /// Appends `bytes` to `spill`, or else to a new file. Returns `None` if the disk cannot spare the space. Blocking.
    fn append(
        buffers: &dyn UploadBuffers,
        spill: Option<Spill>,
        bytes: &[u8],
        is_unchecked: bool,
    ) -> io::Result<Option<Spill>> {
        let Spill { shared, length } = match spill {
            Some(spill) => spill,
            None => Spill { shared: Arc::new(SpillFile::new(buffers.spill_file()?, Box::new(()))), length: 0 },
        };
        if !is_unchecked && !buffers.can_spare(&shared.file, to_u64(bytes.len())) {
            return Ok(None);
        }
        shared.file.write_all_at(bytes, length)?;
        Ok(Some(Spill { shared, length: length + to_u64(bytes.len()) }))
    }

    fn into_stream(self) -> BoxStream<'static, io::Result<Bytes>> {
        stream::iter((0..self.length).step_by(SPILL_READ_BYTES)).then(move |offset| self.clone().read(offset)).boxed()
    }

    async fn read(self, offset: u64) -> io::Result<Bytes> {
        let mut data = vec![0; usize::try_from(self.length - offset).unwrap_or(usize::MAX).min(SPILL_READ_BYTES)];
        spawn_blocking(move || self.shared.file.read_exact_at(&mut data, offset).map(|()| data.into())).await?
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn spill_failure(dir: &Path, error: &io::Error) -> Failure {
    let cause = format!("the memory for uploads is used up, and buffering in {} failed: {error}", dir.display());
    if is_full(error) {
        return Failure::Full { words: format!("{LOCAL_DISK_FULL}: {cause}; free space there") };
    }
    Failure::Internal { words: cause }
}

pub(super) fn to_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("a usize fits in u64")
}
