//! Decides when and how far to read ahead. It does no IO.

use std::ops::Range;
use ufs::PrefetchKind;

/// The parameters of a [`super::RangeReader`]: the longest ranges that take one positioned read instead of a stream.
#[derive(Clone, Copy, Debug)]
pub struct RangePolicy {
    /// The limit for a range that ends with the file.
    pub tail_bytes_max: u64,
    /// The limit for any other range.
    pub inner_bytes_max: u64,
}

impl RangePolicy {
    /// Returns whether `range` is read at once.
    pub fn is_single_read(&self, range: &Range<u64>, file_bytes: u64) -> bool {
        let bytes_max = if range.end == file_bytes { self.tail_bytes_max } else { self.inner_bytes_max };
        range.end - range.start <= bytes_max
    }
}

/// The parameters of a [`super::StreamReadAhead`].
#[derive(Clone, Copy, Debug)]
pub struct StreamPolicy {
    /// The size of the stream's chunks. A request may be this far outside the window and still be served from it.
    pub chunk_bytes: u64,
    /// The number of chunks that may wait for the caller.
    pub queued_chunks: usize,
    /// The bytes that must be read sequentially before a stream starts.
    pub run_bytes: u64,
    /// The lower threshold for a run from the start of the file. A file of one chunk has none.
    pub first_run_bytes: u64,
}

impl StreamPolicy {
    /// Adds `request` to `run`, and returns whether to stream the rest of the file.
    pub(super) fn starts_stream(&self, run: &mut Run, request: &Range<u64>, file_bytes: u64) -> bool {
        let earlier_bytes = run.record(request, 2 * (request.end - request.start).min(self.chunk_bytes));
        let needed_bytes = match run.span.start {
            0 if file_bytes <= self.chunk_bytes => 0,
            0 => self.first_run_bytes,
            _ => self.run_bytes,
        };
        earlier_bytes >= needed_bytes && request.end < file_bytes && PrefetchKind::Stream.is_enabled()
    }

    /// Returns the memory of a stream: the queue, and five chunks for the window and for those being read and sent.
    pub(super) fn memory_bytes(&self, file_bytes: u64) -> u64 {
        ((self.queued_chunks as u64 + 5) * self.chunk_bytes).min(file_bytes)
    }
}

/// The parameters of a [`super::ChunkReadAhead`].
#[derive(Clone, Copy, Debug)]
pub struct ChunkPolicy {
    /// The size of each positioned read, a multiple of 64 KiB.
    pub chunk_bytes: u64,
    /// The distance to read ahead. Only a long, cold scan exceeds it.
    pub window_bytes: u64,
    /// A run up to this length after a seek does not indicate a scan.
    pub small_read_bytes: u64,
}

impl ChunkPolicy {
    /// Adds `request` to `run`, and returns how far to read beyond it.
    ///
    /// The window grows with the run. A cold scan gets all of it at once, because each step of a ramp would cost a
    /// round trip to the under store. It then grows further, up to `spare_bytes`, because a window takes one round trip.
    pub(super) fn ahead_bytes(&self, run: &mut Run, request: &Range<u64>, is_cold: bool, spare_bytes: u64) -> u64 {
        let tolerance_bytes = if self.continues(run, request) { u64::MAX } else { 0 };
        let earlier_bytes = run.record(request, tolerance_bytes);
        if !PrefetchKind::Chunks.is_enabled() {
            return 0;
        }
        let is_scan = run.span.start == 0 || run.read_bytes > self.small_read_bytes;
        if is_cold && is_scan {
            earlier_bytes.min(spare_bytes).max(self.window_bytes)
        } else {
            earlier_bytes.min(self.window_bytes)
        }
    }

    /// Returns whether `request` belongs to `run`. A scan of most columns skips the others, so a request may start up
    /// to a chunk after the previous one, provided that the run still reads two thirds of its span.
    pub(super) fn continues(&self, run: &Run, request: &Range<u64>) -> bool {
        let is_near = request.start.checked_sub(run.span.end).is_some_and(|gap| gap <= self.chunk_bytes);
        let read_bytes = run.read_bytes + (request.end - request.start);
        run.read_bytes > 0 && is_near && 3 * read_bytes >= 2 * (request.end - run.span.start)
    }

    /// Splits a range into chunks that share no piece, which is the unit in which workers cache data.
    pub(super) fn split(&self, mut range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        std::iter::from_fn(move || {
            let piece_start = range.start - range.start % rpc::wire::PIECE_BYTES as u64;
            let chunk = range.start..range.end.min(piece_start + self.chunk_bytes);
            range.start = chunk.end;
            (!chunk.is_empty()).then_some(chunk)
        })
    }
}

/// The requests since the last seek.
#[derive(Default)]
pub(super) struct Run {
    span: Range<u64>,
    read_bytes: u64,
}

impl Run {
    /// Records a request, and returns the number of bytes that the run had read before it. A request that starts more
    /// than `tolerance_bytes` from the end of the run begins a new one, and so does one that brings the
    /// run's gaps to more than that.
    fn record(&mut self, request: &Range<u64>, tolerance_bytes: u64) -> u64 {
        let skipped_bytes = request.start.saturating_sub(self.span.start + self.read_bytes);
        if request.start.abs_diff(self.span.end).max(skipped_bytes) > tolerance_bytes {
            *self = Run { span: request.clone(), read_bytes: 0 };
        }
        let earlier_bytes = self.read_bytes;
        self.span.end = self.span.end.max(request.end);
        self.read_bytes += request.end - request.start;
        earlier_bytes
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub const MIB: u64 = 1 << 20;
    pub const CHUNKS: ChunkPolicy = ChunkPolicy { chunk_bytes: MIB, window_bytes: 8 * MIB, small_read_bytes: 64 << 10 };
    const STREAM: StreamPolicy =
        StreamPolicy { chunk_bytes: MIB, queued_chunks: 2, run_bytes: 4 * MIB, first_run_bytes: 256 << 10 };

    /// Returns the first of the 128 KiB requests, given by index, that starts a stream.
    fn first_stream(requests: impl IntoIterator<Item = u64>, file_bytes: u64) -> Option<u64> {
        let mut run = Run::default();
        requests.into_iter().find(|index| STREAM.starts_stream(&mut run, &(index << 17..(index + 1) << 17), file_bytes))
    }

    #[test]
    fn only_sequential_runs_start_prefetch() {
        assert_eq!(first_stream(0..100, 1 << 40), Some(2));
        assert_eq!(first_stream(100..200, 1 << 40), Some(132));
        assert_eq!(first_stream((100..200).map(|index| index ^ 1), 1 << 40), Some(133));
        assert_eq!(first_stream((0..1000).map(|index| index * 8), 1 << 40), None);
        assert_eq!(first_stream((50..1000).map(|index| index * 2), 1 << 40), None, "half of the bytes are skipped");
        assert_eq!(first_stream(0..8, MIB), Some(0), "a file of one chunk is streamed at once");
        assert_eq!(first_stream(0..1, 1 << 17), None, "nothing follows the request");
        assert_eq!([100, 1 << 40].map(|file_bytes| STREAM.memory_bytes(file_bytes)), [100, 7 * MIB]);
    }

    #[test]
    fn only_scans_read_ahead() {
        let after_seek = |request, is_cold| CHUNKS.ahead_bytes(&mut Run::default(), &request, is_cold, 0);
        assert_eq!(after_seek(MIB..MIB + 100, true), 0);
        assert_eq!(after_seek(MIB..2 * MIB, false), 0);
        assert_eq!(after_seek(MIB..2 * MIB, true), 8 * MIB);
        assert_eq!(after_seek(0..100, true), 8 * MIB);
    }

    #[test]
    fn a_warm_window_grows_with_the_run_until_a_seek() {
        let mut run = Run::default();
        let ahead = [0, 3, 6, 9, 14]
            .map(|mib| CHUNKS.ahead_bytes(&mut run, &(mib * MIB..(mib + 3) * MIB), false, 64 * MIB) / MIB);
        assert_eq!(ahead, [0, 3, 6, 8, 0]);
    }

    #[test]
    fn a_run_survives_only_short_gaps_that_leave_it_dense() {
        let mut run = Run::default();
        run.record(&(0..MIB / 2), 0);
        assert!(CHUNKS.continues(&run, &(MIB..3 * MIB / 2)));
        assert!(!CHUNKS.continues(&run, &(MIB..MIB + 100)), "half of the bytes are skipped");
        assert!(!CHUNKS.continues(&run, &(2 * MIB..10 * MIB)), "the gap exceeds a chunk");
        assert!(!CHUNKS.continues(&run, &(100..MIB)), "the request goes back");
    }

    #[test]
    fn ranges_split_at_chunk_boundaries() {
        assert_eq!(Vec::from_iter(CHUNKS.split(5..2 * MIB + 1)), [5..MIB, MIB..2 * MIB, 2 * MIB..2 * MIB + 1]);
        assert_eq!(CHUNKS.split(MIB..MIB).count(), 0);
    }

    #[test]
    fn an_inner_range_has_its_own_limit_for_a_single_read() {
        let policy = RangePolicy { tail_bytes_max: 1, inner_bytes_max: 8 };
        assert_eq!(
            [99..100, 98..100, 0..8, 0..9].map(|range| policy.is_single_read(&range, 100)),
            [true, false, true, false]
        );
    }
}
