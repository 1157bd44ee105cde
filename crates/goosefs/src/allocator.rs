//! Memory allocation: mimalloc for Rust code, and the C library for RocksDB.
//!
//! Rationale and measurements: `design/metastore.md`.

#[cfg(not(test))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;

/// Makes glibc return large allocations to the kernel when they are freed. Call it before starting any thread.
///
/// By default, glibc raises its mmap threshold to the largest block freed so far. RocksDB's memtables and compaction
/// buffers then come from the per-thread arenas, each of which keeps its peak size.
pub fn configure() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        /// glibc's initial value. Setting it disables the adjustment.
        const MMAP_THRESHOLD_BYTES: libc::c_int = 128 << 10;
        // SAFETY: the call takes no pointers, and changes only how later allocations are served.
        unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES) };
    }
}

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    use std::hint::black_box;

    #[test]
    fn a_large_block_is_mapped_even_after_a_larger_one_was_freed() {
        const BYTES: usize = 8 << 20;
        super::configure();
        // The test allocator forwards to the C library.
        drop(black_box(Vec::<u8>::with_capacity(2 * BYTES)));
        let _block = black_box(Vec::<u8>::with_capacity(BYTES));
        // SAFETY: the call only reads the allocator's counters.
        let mapped_bytes = unsafe { libc::mallinfo2() }.hblkhd;
        assert!(mapped_bytes >= BYTES, "{mapped_bytes} bytes are mapped");
    }
}
