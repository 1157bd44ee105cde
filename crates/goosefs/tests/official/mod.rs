//! Tests every operation of the unmodified official Rust clients against real processes: the crate `goosefs-sdk` and
//! OpenDAL's GooseFS service.

mod local;
mod opendal_service;
mod relayed;
mod sdk;

use local::Local;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use testkit::data::Data;

/// The block size of most test files. It is small, so that files of several blocks are cheap.
const BLOCK: u64 = 64 << 10;
/// File lengths around a block boundary, and one of several blocks.
const SIZES: [u64; 6] = [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 5 * BLOCK + 17];
/// Valid file names with characters that are special in shells, URIs or other syntax.
const NAMES: [&str; 7] = [
    "with space",
    "ünïcödé",
    "日本語 と 🪿",
    "a+b&c=d%20#?;'\"",
    "..dots..",
    "~tilde!@$^*()[]{}|<>`",
    ".hidden,colon:back\\slash",
];

/// A cluster that concurrent tests share, each in its own directory. It is stopped and deleted when the last of them
/// ends.
struct Shared {
    local: Local,
    _dir: tempfile::TempDir,
}

fn shared() -> Arc<Shared> {
    static RUNNING: Mutex<Weak<Shared>> = Mutex::new(Weak::new());
    let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(shared) = running.upgrade() {
        return shared;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let shared = Arc::new(Shared { local: Local::start(dir.path()), _dir: dir });
    *running = Arc::downgrade(&shared);
    shared
}

/// Returns the first `bytes` bytes of the content generated from `seed`.
fn content(seed: u64, bytes: u64) -> Vec<u8> {
    Data::new(seed).bytes(0, usize::try_from(bytes).expect("the content fits into memory")).to_vec()
}
