//! The amount of work that a job has in progress, which grows with the number of live workers.

use meta::JobWork;

const WINDOW_BLOCKS_MIN: u32 = 4_096;
const BLOCKS_PER_WORKER: usize = 16;
/// The least default numbers of files: for work on the cache alone, and for work that writes log entries.
const CACHE_FILES: u32 = 1_024;
const JOURNALED_FILES: u32 = 64;
const FILES_PER_WORKER: usize = 4;

/// Returns the maximum blocks in progress, which bounds a job's memory. A file counts as at least one block.
pub fn window_blocks(workers: usize) -> u32 {
    WINDOW_BLOCKS_MIN.max(u32::try_from(workers * BLOCKS_PER_WORKER).unwrap_or(u32::MAX))
}

pub fn default_files(work: &JobWork, workers: usize) -> u32 {
    // The master does this work alone.
    if matches!(work, JobWork::SetAttributes(_) | JobWork::SetAcl(_)) {
        return JOURNALED_FILES;
    }
    let least = if work.is_load() { CACHE_FILES } else { JOURNALED_FILES };
    least.max(u32::try_from(workers * FILES_PER_WORKER).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_keeps_every_worker_of_a_large_cluster_busy() {
        let sizes = [0, 100, 2_000];
        assert_eq!(sizes.map(window_blocks), [4_096, 4_096, 32_000]);
        assert_eq!(sizes.map(|workers| default_files(&JobWork::Replicate, workers)), [64, 400, 8_000]);
    }
}
