//! The daemon's descriptor of `/dev/fuse`: how it joins a running connection, and what it tells the kernel unasked.

use super::Kernel;
use crate::Config;
use crate::budget::{length_of, to_u32, to_usize};
use crate::channel::{Channel, Protocol};
use crate::recovery::REQUEST_ID_STEP;
use crate::vfs::Vfs;
use fuser::{BackingId, INodeNo, InitFlags, Notifier, Session};
use std::fs::File;
use std::io::{self, Write};
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::sync::{Arc, OnceLock};
use tokio::task::{JoinHandle, spawn_blocking};

const FUSE_INIT: u32 = 26;
const FUSE_NOTIFY_RESEND: u32 = 7;
const FUSE_NOTIFY_PRUNE: u32 = 9;
/// `_IOW(229, 2, uint32_t)`.
const FUSE_DEV_IOC_BACKING_CLOSE: rustix::ioctl::Opcode = rustix::ioctl::opcode::write::<u32>(229, 2);
const REPLY_HEADER_BYTES: u32 = 16;
const INIT_BYTES: usize = 104;
/// A kernel that cannot resend gets errors for this many request ids before the last recorded one. Ids are even.
const ABANDONED_REQUEST_IDS: u64 = 1 << 18;
/// The budget that justifies one more thread for receiving requests, each of which has its own buffers.
const BYTES_PER_THREAD: u64 = 32 << 20;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Connection {
    device: Arc<File>,
    protocol: Protocol,
    notifier: Arc<OnceLock<Notifier>>,
}

/// Returns a session that continues the mount, and has the kernel repeat the requests that earlier daemons took.
///
/// `fuser` insists on a handshake, so it gets a copy of the original one through a socket, whose descriptor is then
/// replaced by the device's.
pub(crate) fn resume(kernel: Kernel, vfs: &Vfs) -> io::Result<Session<Kernel>> {
    let (connection, config) = (&vfs.kernel, &vfs.config);
    let (ours, theirs) = Channel::pair()?;
    rustix::io::write(&ours, &init_request(connection.protocol))?;
    let mut settings = fuser::Config::default();
    settings.n_threads = Some(thread_count(config));
    let session = Session::from_fd(kernel, theirs, config.options.acl, settings)?;
    // SAFETY: the descriptor is open, no thread uses it yet, and `ManuallyDrop` leaves it to the session to close.
    let mut socket = ManuallyDrop::new(unsafe { OwnedFd::from_raw_fd(session.as_fd().as_raw_fd()) });
    rustix::io::dup3(&*connection.device, &mut socket, rustix::io::DupFlags::CLOEXEC)?;
    connection.notifier.get_or_init(|| session.notifier());

    if !connection.can_resend() {
        connection.fail_abandoned_requests(vfs.records.last_request(), vfs.records.epoch);
    } else if vfs.records.epoch > 0 {
        connection.write(FUSE_NOTIFY_RESEND, 0, &[])?;
    }
    Ok(session)
}

/// Returns the number of threads that receive requests.
pub(super) fn thread_count(config: &Config) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.min(to_usize(config.memory_bytes / BYTES_PER_THREAD)).max(2)
}

/// Encodes `fuse_in_header` and `fuse_init_in`.
fn init_request(Protocol { minor_version, capabilities }: Protocol) -> Vec<u8> {
    let flags = (capabilities & !Protocol::ACLS) | InitFlags::FUSE_INIT_EXT.bits();
    let header = [INIT_BYTES as u32, FUSE_INIT, 0, 0, 0, 0, 0, 0, 0, 0];
    let body = [7, minor_version, u32::MAX, flags as u32, (flags >> 32) as u32];
    let mut request: Vec<u8> = header.into_iter().chain(body).flat_map(u32::to_ne_bytes).collect();
    request.resize(INIT_BYTES, 0);
    request
}

impl Connection {
    pub fn new(device: OwnedFd, protocol: Protocol) -> Connection {
        Connection { device: Arc::new(device.into()), protocol, notifier: Arc::default() }
    }

    pub fn offers(&self, capability: InitFlags) -> bool {
        self.protocol.capabilities & capability.bits() != 0
    }

    /// Returns false if an earlier release has mounted. See [`Protocol::ACLS`].
    pub fn has_acls(&self) -> bool {
        self.protocol.capabilities & Protocol::ACLS != 0 && self.offers(InitFlags::FUSE_POSIX_ACL)
    }

    pub fn can_resend(&self) -> bool {
        self.offers(InitFlags::FUSE_HAS_RESEND)
    }

    /// Never blocks. Like all notifications, it fails only if the kernel has no such node.
    pub fn invalidate_attributes(&self, id: INodeNo) {
        self.notifier.get().map(|notifier| notifier.inval_inode(id, -1, 0));
    }

    /// Drops a node's pages, after writing those that a mapping has changed. It waits for requests on those pages.
    pub fn invalidate_pages(&self, id: INodeNo) -> JoinHandle<()> {
        self.invalidate_range(id, 0..u64::MAX)
    }

    /// Like [`Connection::invalidate_pages`], for the pages that overlap a range of bytes, which must not be empty.
    pub fn invalidate_range(&self, id: INodeNo, range: Range<u64>) -> JoinHandle<()> {
        let notifier = self.notifier.clone();
        let start = range.start.cast_signed();
        // A length of 0 reaches to the end of the file.
        let length = i64::try_from(range.end).map_or(0, |end| end - start);
        spawn_blocking(move || drop(notifier.wait().inval_inode(id, start, length)))
    }

    /// Puts data into the page cache, and raises the file's length to its end. It waits for requests on those pages.
    pub fn store(&self, id: INodeNo, offset: u64, data: Vec<u8>) -> JoinHandle<()> {
        let notifier = self.notifier.clone();
        spawn_blocking(move || drop(notifier.wait().store(id, offset, &data)))
    }

    /// Makes the next use of each name a lookup, if the kernel can (Linux 6.2). It waits for the directories' locks.
    pub fn expire_names(&self, names: Vec<(INodeNo, String)>) -> JoinHandle<()> {
        let notifier = self.notifier.clone();
        spawn_blocking(move || {
            for (parent, name) in names {
                notifier.wait().expire_entry(parent, name.as_ref()).ok();
            }
        })
    }

    /// Removes a name from the kernel's cache, even if it is in use. Blocks while the directory is locked.
    pub fn invalidate_name(&self, parent: INodeNo, name: &str) -> io::Result<()> {
        self.notifier.wait().inval_entry(parent, name.as_ref())
    }

    /// Asks the kernel to forget nodes. Unlike invalidation, this locks no directory and spares names that are in use.
    /// Older kernels reject it.
    pub fn prune(&self, ids: &[INodeNo]) -> io::Result<()> {
        let ids: Vec<u8> = ids.iter().flat_map(|id| id.0.to_ne_bytes()).collect();
        // fuse_notify_prune_out { count, padding, spare }.
        let header = [to_u32(length_of(&ids)) / 8, 0, 0, 0].map(u32::to_ne_bytes);
        self.write(FUSE_NOTIFY_PRUNE, 0, &[header.as_flattened(), &ids].concat())
    }

    /// Registers a file for passthrough. The id stays valid for later daemons.
    pub fn open_backing(&self, file: impl AsFd) -> io::Result<u32> {
        BackingId::create_raw(&*self.device, file)
    }

    pub fn close_backing(&self, id: u32) {
        // SAFETY: this request only reads the `u32` that it is given.
        let closed = unsafe {
            rustix::ioctl::ioctl(&*self.device, rustix::ioctl::Setter::<FUSE_DEV_IOC_BACKING_CLOSE, u32>::new(id))
        };
        if let Err(error) = closed {
            tracing::debug!(%error, "cannot close a backing file");
        }
    }

    /// Answers every request that an earlier daemon may have taken, because its caller could not even be killed. The
    /// kernel ignores answers to other ids, and this daemon has taken no request yet.
    fn fail_abandoned_requests(&self, last_recorded: u64, epoch: u64) {
        let ids = last_recorded.saturating_sub(ABANDONED_REQUEST_IDS).max(2)..last_recorded + 2 * REQUEST_ID_STEP;
        for id in ids.filter(|id| epoch > 0 && id % 2 == 0) {
            self.write((-libc::EIO).cast_unsigned(), id, &[]).ok();
        }
    }

    /// Sends `fuse_out_header { len, error, unique }` and a body. A notification has no request, and its code as error.
    fn write(&self, code: u32, request: u64, body: &[u8]) -> io::Result<()> {
        let length = REPLY_HEADER_BYTES + to_u32(length_of(body));
        (&*self.device)
            .write_all(&[&length.to_ne_bytes()[..], &code.to_ne_bytes(), &request.to_ne_bytes(), body].concat())
    }
}
