//! Starts the prefetch of a safetensors model before its reads are known to be dense.
//!
//! Most programs that read one tensor read all of them. A rank that loads only its share does not, so each file has a
//! fixed allowance.

use super::coverage::Coverage;
use crate::read::Generation;
use parking_lot::Mutex;
use types::{FileId, RecentMap};

const SUFFIX: &str = ".safetensors";
/// The bytes of tensors that must be read first. The kernel's readahead after the header is shorter.
const TENSOR_BYTES_MIN: u64 = 4 << 20;
const ALLOWANCE_BYTES: u64 = 128 << 20;
const REMEMBERED_FILES: usize = 1024;
/// A file starts with the length of its header in this many bytes. The header is a JSON object.
const LENGTH_BYTES: u64 = 8;

/// The spent allowance of each file. It outlasts the handles, because some programs open a file once for each tensor.
pub(super) struct Allowances(Mutex<RecentMap<FileId, u64>>);

/// A model that qualifies for an early start.
pub(super) struct EarlyStart {
    /// The offset of the first tensor.
    tensors_start: u64,
}

impl Default for Allowances {
    fn default() -> Allowances {
        Allowances(Mutex::new(RecentMap::new(REMEMBERED_FILES)))
    }
}

impl Allowances {
    /// Spends `bytes` of a file's allowance. Returns false if less is left.
    pub fn spend(&self, file: FileId, bytes: u64) -> bool {
        let mut spent = self.0.lock();
        let total_bytes = spent.get(&file).unwrap_or(0) + bytes;
        if total_bytes <= ALLOWANCE_BYTES {
            spent.insert(file, total_bytes);
        }
        total_bytes <= ALLOWANCE_BYTES
    }

    /// Restores the allowance of a file whose reads have turned out to be dense.
    pub fn restore(&self, file: FileId) {
        self.0.lock().remove(&file);
    }
}

impl EarlyStart {
    /// Returns whether [`EarlyStart::of`] is worth calling. It does no IO.
    pub fn is_possible(file: &Generation, coverage: &Coverage) -> bool {
        coverage.read_bytes() >= TENSOR_BYTES_MIN && has_suffix(file)
    }

    /// Returns `None` unless the file is a safetensors model that fits into half of the cache.
    pub async fn of(file: &Generation) -> Option<EarlyStart> {
        if !has_suffix(file) || file.status.length > cache_bytes(file).await? / 2 {
            return None;
        }
        // The reader has started with the header, so these bytes are cached.
        let start = file.read_at(0, LENGTH_BYTES + 1).await.ok()?;
        EarlyStart::parse(&start, file.status.length)
    }

    fn parse(start: &[u8], file_bytes: u64) -> Option<EarlyStart> {
        let (length, header) = start.split_first_chunk()?;
        let tensors_start = u64::from_le_bytes(*length).checked_add(LENGTH_BYTES)?;
        (header.starts_with(b"{") && tensors_start < file_bytes).then_some(EarlyStart { tensors_start })
    }

    /// Returns whether enough has been read besides the header, which can have many megabytes.
    pub fn is_due(&self, coverage: &Coverage) -> bool {
        coverage.read_bytes() - coverage.read_bytes_before(self.tensors_start) >= TENSOR_BYTES_MIN
    }
}

fn has_suffix(file: &Generation) -> bool {
    file.status.path.file_name().ends_with(SUFFIX)
}

/// Returns the capacity of the workers that cache files for this client.
async fn cache_bytes(file: &Generation) -> Option<u64> {
    let shared = &file.fs.shared;
    let live = shared.workers.live(&shared.master, "prefetch", file.status.path.as_str()).await.ok()?;
    let own = live.members.iter().filter(|member| !live.is_foreign(member.worker));
    Some(own.fold(0, |sum, member| member.capacity_bytes.saturating_add(sum)))
}

#[cfg(test)]
mod tests {
    use super::super::coverage::Visits;
    use super::*;
    use types::ContainerId;

    const MIB: u64 = 1 << 20;

    fn parse(header_bytes: u64, first: &[u8]) -> Option<EarlyStart> {
        EarlyStart::parse(&[&header_bytes.to_le_bytes()[..], first].concat(), 1024 * MIB)
    }

    #[test]
    fn only_tensors_count_however_long_the_header_is() {
        let early = parse(10 * MIB - LENGTH_BYTES, b"{").expect("the header is valid");
        let mut coverage = Coverage::default();
        let is_due = [0..11, 500..502, 500..502, 90..91].map(|mib| {
            coverage.record(&(mib.start * MIB..mib.end * MIB), &mut Visits::default());
            early.is_due(&coverage)
        });
        assert_eq!(is_due, [false, false, false, true]);
    }

    #[test]
    fn other_content_is_not_a_model() {
        assert!(parse(100, b"P").is_none());
        assert!(parse(100, b"").is_none());
        assert!(parse(1024 * MIB, b"{").is_none());
        assert!(parse(u64::MAX, b"{").is_none());
        assert!(EarlyStart::parse(b"{", MIB).is_none());
    }

    #[test]
    fn each_file_has_one_allowance_until_it_is_read_densely() {
        let allowances = Allowances::default();
        let [first, second] = [1, 2].map(|number| ContainerId(number).file());
        assert!(allowances.spend(first, 126 * MIB));
        assert!(!allowances.spend(first, 4 * MIB));
        assert!(allowances.spend(second, 4 * MIB));
        allowances.restore(first);
        assert!(allowances.spend(first, 128 * MIB));
    }
}
