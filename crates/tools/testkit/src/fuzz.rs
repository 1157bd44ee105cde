//! A fuzzer for decoders that feeds them mutated samples and random bytes, on stable Rust.
//!
//! `./x test` runs a fixed number of seeded inputs. `cargo xtask fuzz` runs for [`SECONDS`] from a new seed and saves a
//! failing input. Allocations are tracked if the global allocator is [`CountingAllocator`].

use crate::TestRng;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

#[doc(hidden)]
pub use crate::compat::fuzz_names::*;

/// The environment variable with each target's running time in seconds. If it is unset, the number of inputs is fixed.
pub const SECONDS: &str = "GOOSEFS_FUZZ_SECONDS";
/// The environment variable with the seed of a timed run.
pub const SEED: &str = "GOOSEFS_FUZZ_SEED";
/// The environment variable with the directory in which a failing input is saved.
pub const KEEP: &str = "GOOSEFS_FUZZ_KEEP";
/// The number of inputs per target in `./x test`.
const DEFAULT_INPUTS: u64 = 20_000;
/// The maximum length of a generated input.
const MAX_BYTES: usize = 64 << 10;
const MAX_MUTATIONS: usize = 6;
/// A target may allocate this much, plus `ALLOCATION_PER_INPUT_BYTE` for each input byte. The base covers a few of the
/// 1 MiB buffers that serde reserves for a list before it has read the elements.
const BASE_ALLOCATION_BYTES: usize = 4 << 20;
const ALLOCATION_PER_INPUT_BYTE: usize = 128;

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
}

/// The bytes that the process has allocated and not yet freed.
static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The system allocator, with counters for each thread's allocations and for the live bytes of the process.
pub struct CountingAllocator;

// SAFETY: Every call is forwarded unchanged to `System`, and the counters do not allocate.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        LIVE_BYTES.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: The caller upholds the contract of this method.
        unsafe { System.alloc(layout) }
    }
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        LIVE_BYTES.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: The caller upholds the contract of this method.
        unsafe { System.dealloc(pointer, layout) }
    }
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        LIVE_BYTES.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: The caller upholds the contract of this method.
        unsafe { System.alloc_zeroed(layout) }
    }
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        count(bytes.saturating_sub(layout.size()));
        LIVE_BYTES.fetch_add(bytes.wrapping_sub(layout.size()), Ordering::Relaxed);
        // SAFETY: The caller upholds the contract of this method.
        unsafe { System.realloc(pointer, layout, bytes) }
    }
}

fn count(bytes: usize) {
    // The counter is unavailable while its thread exits.
    let _ = ALLOCATED.try_with(|allocated| allocated.set(allocated.get().saturating_add(bytes)));
}

/// Returns the live heap bytes of the process, if its allocator is [`CountingAllocator`].
pub fn live_bytes() -> usize {
    LIVE_BYTES.load(Ordering::Relaxed)
}

/// Runs `target` on the valid `samples`, on mutations of them and on random bytes.
///
/// The target asserts the decoder's own invariants, such as rejecting input that no encoder writes. It must not panic,
/// or allocate out of proportion to its input.
///
/// # Panics
///
/// Panics at the first failing input, and prints a minimised version of it.
pub fn fuzz(name: &str, samples: &[Vec<u8>], target: impl Fn(&[u8])) {
    let duration = std::env::var(SECONDS).ok().and_then(|text| text.parse().ok()).map(Duration::from_secs);
    let seed = std::env::var(SEED).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
    let began = Instant::now();
    let mut rng = TestRng::new(name.bytes().fold(seed, |sum, byte| sum.wrapping_mul(31).wrapping_add(u64::from(byte))));
    for sample in samples {
        check(name, sample, &target);
    }
    let mut inputs = 0_u64;
    while duration.map_or(inputs < DEFAULT_INPUTS, |limit| began.elapsed() < limit) {
        check(name, &input(samples, &mut rng), &target);
        inputs += 1;
    }
    if duration.is_some() {
        println!("{name}: {inputs} inputs passed");
    }
}

fn check(name: &str, input: &[u8], target: &impl Fn(&[u8])) {
    let Err(reason) = attempt(input, target) else { return };
    let input = minimize(input.to_vec(), target);
    let hex = input.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let saved = std::env::var_os(KEEP).map(PathBuf::from).map(|dir| dir.join(format!("{name}.bin")));
    let location = match &saved {
        Some(path) if fs::write(path, &input).is_ok() => format!(", saved in {}", path.display()),
        Some(_) | None => String::new(),
    };
    panic!("{name} fails ({reason}) at these {} bytes{location}: {hex}", input.len());
}

/// Runs the target once, and returns the reason if it fails.
fn attempt(input: &[u8], target: &impl Fn(&[u8])) -> Result<(), String> {
    ALLOCATED.set(0);
    let result = catch_unwind(AssertUnwindSafe(|| target(input)));
    let allocated = ALLOCATED.get();
    if let Err(panic) = result {
        let message = panic.downcast_ref::<String>().map(String::as_str);
        let message = message.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("the target panicked");
        return Err(message.to_owned());
    }
    match allocated <= BASE_ALLOCATION_BYTES + ALLOCATION_PER_INPUT_BYTE * input.len() {
        true => Ok(()),
        false => Err(format!("the target allocated {allocated} bytes")),
    }
}

/// Removes ever smaller ranges from `input` as long as the target still fails.
fn minimize(mut input: Vec<u8>, target: &impl Fn(&[u8])) -> Vec<u8> {
    let mut step = input.len() / 2;
    while step > 0 {
        let mut offset = 0;
        while offset + step <= input.len() {
            let mut candidate = input.clone();
            candidate.drain(offset..offset + step);
            match attempt(&candidate, target) {
                Err(_) => input = candidate,
                Ok(()) => offset += step,
            }
        }
        step /= 2;
    }
    input
}

fn input(samples: &[Vec<u8>], rng: &mut TestRng) -> Vec<u8> {
    if samples.is_empty() || rng.one_in(16) {
        let length = rng.below(200);
        return (0..length).map(|_| rng.byte()).collect();
    }
    let mut bytes = rng.pick(samples).clone();
    for _ in 0..=rng.below(MAX_MUTATIONS) {
        mutate(&mut bytes, samples, rng);
    }
    bytes.truncate(MAX_BYTES);
    bytes
}

fn mutate(bytes: &mut Vec<u8>, samples: &[Vec<u8>], rng: &mut TestRng) {
    /// Boundary values that often break lengths and counts.
    const EDGES: [u64; 8] = [0, 1, 0x7f, 0xff, 0xffff, 0x7fff_ffff, 0xffff_ffff, u64::MAX];
    let offset = rng.below(bytes.len() + 1);
    match rng.below(8) {
        0 | 1 if offset < bytes.len() => bytes[offset] ^= 1 << rng.below(8),
        2 if offset < bytes.len() => bytes[offset] = rng.byte(),
        3 => bytes.truncate(offset),
        4 => bytes.insert(offset, rng.byte()),
        5 => {
            let end = (offset + rng.below(32)).min(bytes.len());
            bytes.drain(offset..end);
        }
        6 => {
            let edge = rng.pick(&EDGES).to_le_bytes();
            let width = 1 << rng.below(4);
            let end = (offset + width).min(bytes.len());
            let edge = if rng.one_in(2) { edge } else { u64::from_le_bytes(edge).to_be_bytes() };
            bytes[offset..end].copy_from_slice(&edge[..end - offset]);
        }
        _ => {
            let other = rng.pick(samples);
            let from = rng.below(other.len() + 1);
            let end = (from + rng.below(64)).min(other.len());
            bytes.splice(offset..offset, other[from..end].iter().copied());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_reported_with_a_minimized_input() {
        let samples = [b"length 12 and so on".to_vec()];
        let target = |input: &[u8]| assert!(!input.contains(&0xff), "no such byte");
        let failed = catch_unwind(AssertUnwindSafe(|| fuzz("planted", &samples, target)))
            .expect_err("the fuzzer finds the panic");
        let message = failed.downcast_ref::<String>().expect("a panic message");
        assert!(
            message.starts_with("planted fails (no such byte) at these 1 bytes") && message.ends_with(": ff"),
            "{message}"
        );
    }

    #[test]
    fn a_correct_decoder_passes() {
        fuzz("correct", &[vec![1, 2, 3]], |input| assert!(input.len() <= MAX_BYTES));
    }
}
