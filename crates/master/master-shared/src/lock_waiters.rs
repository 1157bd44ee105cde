//! Wakes the long polls that wait for a lock.

use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use types::InodeId;

/// Inodes share this many notifiers. A waiter that is woken for another inode only checks again.
const STRIPES: u16 = 1024;

pub struct LockWaiters(Box<[Notify]>);

impl Default for LockWaiters {
    fn default() -> LockWaiters {
        LockWaiters((0..STRIPES).map(|_| Notify::new()).collect())
    }
}

impl LockWaiters {
    /// Returns a future that completes once the inode's locks may have changed after this call.
    pub fn changed(&self, inode: InodeId) -> Notified<'_> {
        self.stripe(inode).notified()
    }

    pub fn wake(&self, inode: InodeId) {
        self.stripe(inode).notify_waiters();
    }

    pub fn wake_all(&self) {
        self.0.iter().for_each(Notify::notify_waiters);
    }

    fn stripe(&self, inode: InodeId) -> &Notify {
        &self.0[usize::try_from(inode.0 % u64::from(STRIPES)).expect("a stripe number fits in usize")]
    }
}
