//! The objects that Java refers to by number. Numbers are never reused, so a call after `close` fails cleanly.

use crate::error::{Exception, Result};
use parking_lot::RwLock;
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;

static OPEN: RwLock<BTreeMap<i64, Arc<Handle>>> = RwLock::new(BTreeMap::new());
static NEXT: AtomicI64 = AtomicI64::new(1);

/// Java allocates a handle before the call that fills it, so a cancelled call cannot leak its result.
#[derive(Default)]
pub struct Handle {
    object: OnceLock<Box<dyn Any + Send + Sync>>,
    /// Ends the calls in progress.
    pub closed: CancellationToken,
}

impl Handle {
    pub fn fill(&self, object: impl Any + Send + Sync) {
        assert!(self.object.set(Box::new(object)).is_ok(), "a handle is filled once");
    }

    pub fn object<T: Any>(&self) -> Option<&T> {
        self.object.get()?.downcast_ref()
    }

    pub fn expect<T: Any>(&self) -> &T {
        self.object().expect("Java passes a handle of the right type")
    }
}

pub fn allocate() -> i64 {
    let id = NEXT.fetch_add(1, Ordering::Relaxed);
    OPEN.write().insert(id, Arc::default());
    id
}

pub fn get(id: i64) -> Result<Arc<Handle>> {
    OPEN.read().get(&id).cloned().ok_or_else(Exception::closed)
}

pub fn all() -> Vec<Arc<Handle>> {
    OPEN.read().values().cloned().collect()
}

/// Cancels the calls on a handle. Its object is dropped when the last of them has ended.
pub fn close(id: i64) {
    let removed = OPEN.write().remove(&id);
    if let Some(handle) = removed {
        handle.closed.cancel();
    }
}
