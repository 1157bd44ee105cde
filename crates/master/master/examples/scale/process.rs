//! Resource use of this process, as reported by the allocator and Linux.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::CStr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// The environment variable that selects the product's allocator. Without it, the process uses the C library's, which
/// reports the allocated bytes.
pub const AS_PRODUCT: &CStr = c"SCALE_MIMALLOC";

#[global_allocator]
static ALLOCATOR: SelectedAllocator = SelectedAllocator(AtomicU8::new(UNKNOWN));

/// Delegates to the allocator that the environment selects at the first allocation.
struct SelectedAllocator(AtomicU8);

const UNKNOWN: u8 = 0;
const COUNTING: u8 = 1;
const PRODUCT: u8 = 2;

impl SelectedAllocator {
    fn get(&self) -> &dyn GlobalAlloc {
        if self.0.load(Ordering::Relaxed) == UNKNOWN {
            // SAFETY: The name is NUL-terminated. The first allocation precedes `main`, so no thread changes the
            // environment.
            let is_set = unsafe { !libc::getenv(AS_PRODUCT.as_ptr()).is_null() };
            self.0.store(if is_set { PRODUCT } else { COUNTING }, Ordering::Relaxed);
        }
        if self.0.load(Ordering::Relaxed) == PRODUCT { &mimalloc::MiMalloc } else { &System }
    }
}

// SAFETY: Every call is forwarded unchanged to the same allocator, which upholds the contract.
unsafe impl GlobalAlloc for SelectedAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: The caller upholds the contract of this method.
        unsafe { self.get().alloc(layout) }
    }
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: The caller upholds the contract of this method.
        unsafe { self.get().dealloc(pointer, layout) }
    }
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: The caller upholds the contract of this method.
        unsafe { self.get().alloc_zeroed(layout) }
    }
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: The caller upholds the contract of this method.
        unsafe { self.get().realloc(pointer, layout, bytes) }
    }
}

/// Returns the CPU time of all threads, including RocksDB's.
pub fn cpu() -> Duration {
    clock(rustix::time::ClockId::ProcessCPUTime)
}

/// Returns the CPU time of the calling thread.
pub fn thread_cpu() -> Duration {
    clock(rustix::time::ClockId::ThreadCPUTime)
}

fn clock(id: rustix::time::ClockId) -> Duration {
    Duration::try_from(rustix::time::clock_gettime(id)).expect("CPU time is not negative")
}

/// Returns the bytes that Rust and RocksDB currently have allocated, in all arenas.
pub fn allocated_bytes() -> u64 {
    // SAFETY: `mallinfo2` has no preconditions, and reads each arena's counters under its lock.
    let info = unsafe { libc::mallinfo2() };
    u64::try_from(info.uordblks + info.hblkhd).expect("usize has 64 bits")
}

/// Returns the allocator's free pages to the kernel.
pub fn trim() {
    // SAFETY: `malloc_trim` has no preconditions, and releases only unused pages.
    unsafe { libc::malloc_trim(0) };
}

/// Returns the anonymous resident memory of this process, which excludes mapped files.
pub fn resident_bytes() -> u64 {
    resident_of(std::process::id(), "RssAnon:").expect("this process runs")
}

/// Returns a field of `/proc/PID/status` in bytes, or `None` if the process has exited.
pub fn resident_of(pid: u32, line: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let text = status.lines().find_map(|text| text.strip_prefix(line))?;
    let kib: u64 = text.trim().trim_end_matches("kB").trim().parse().ok()?;
    Some(kib << 10)
}
