//! Maps each FUSE operation to its method of [`crate::vfs::Vfs`].

use super::{Kernel, RESENT, negotiate};
use crate::budget::length_of;
use crate::error::Result;
use crate::metrics::INSPECT;
use crate::statistics::{STATE_XATTR, STATISTICS_XATTR};
use crate::vfs::{NewMode, ReadRequest, SetAttributes, WriteKind};
use client::files::{Existing, Lock, LockKind, XattrMode};
use fuser::{
    AccessFlags, Errno, FallocateFlags, FileHandle, FileType, Filesystem, INodeNo, IoctlFlags, KernelConfig, LockOwner,
    LockType, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectoryPlus, ReplyEmpty,
    ReplyEntry, ReplyIoctl, ReplyLock, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request, RequestId,
    SecurityContext, SetAttr, WriteFlags, XattrFlags,
};
use std::ffi::OsStr;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use types::Mode;

impl Filesystem for Kernel {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        negotiate(&self.vfs.config.options, config)
    }

    fn destroy(&self) {
        self.requests.changes.close();
        self.runtime.block_on(self.requests.changes.wait());
    }

    fn interrupt(&self, _: &Request, request: RequestId) -> Result<()> {
        if self.vfs.interrupts.deliver(request.0 & !RESENT) { Ok(()) } else { Err(Errno::EAGAIN) }
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.to_owned();
        self.serve(request, "lookup", reply, |vfs, caller| async move { vfs.lookup(caller, parent, &name).await });
    }

    fn forget(&self, _: &Request, id: INodeNo, lookups: u64) {
        let _runtime = self.runtime.enter();
        self.vfs.forget(id, lookups);
    }

    fn getattr(&self, request: &Request, id: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.serve(request, "getattr", reply, |vfs, caller| async move {
            vfs.with_current_node(caller, id, Box::pin(vfs.getattr(caller, id))).await
        });
    }

    fn setattr(
        &self,
        request: &Request,
        id: INodeNo,
        SetAttr { mode, uid, gid, size, atime, mtime, .. }: SetAttr,
        handle: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let set = SetAttributes { mode: mode.map(permissions), uid, gid, size, atime, mtime, handle };
        self.serve(request, "setattr", reply, |vfs, caller| async move {
            vfs.with_current_node(caller, id, Box::pin(vfs.setattr(caller, id, set))).await
        });
    }

    fn access(&self, request: &Request, id: INodeNo, mask: AccessFlags, reply: ReplyEmpty) {
        self.serve(request, "access", reply, |vfs, caller| async move {
            vfs.with_current_node(caller, id, Box::pin(vfs.access(caller, id, mask.bits()))).await
        });
    }

    fn readlink(&self, request: &Request, id: INodeNo, reply: ReplyData) {
        self.serve(request, "readlink", reply, |vfs, caller| async move { vfs.readlink(caller, id).await });
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: fuser::Mode,
        umask: fuser::Mode,
        _: u32,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyEntry,
    ) {
        if kind != FileType::RegularFile {
            return reply.error(Errno::EPERM);
        }
        let name = name.to_owned();
        self.serve(request, "mknod", reply, |vfs, caller| async move {
            vfs.mknod(caller, parent, &name, new_mode(mode, umask)).await
        });
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: fuser::Mode,
        umask: fuser::Mode,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        self.serve(request, "mkdir", reply, |vfs, caller| async move {
            vfs.mkdir(caller, parent, &name, new_mode(mode, umask)).await
        });
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyEntry,
    ) {
        let (name, target) = (name.to_owned(), target.as_os_str().to_owned());
        self.serve(request, "symlink", reply, |vfs, caller| async move {
            vfs.symlink(caller, parent, &name, &target).await
        });
    }

    fn link(&self, request: &Request, id: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.to_owned();
        self.serve(request, "link", reply, |vfs, caller| async move { vfs.link(caller, id, parent, &name).await });
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let (name, kind) = (name.to_owned(), FileType::RegularFile);
        self.serve(
            request,
            "unlink",
            reply,
            |vfs, caller| async move { vfs.remove(caller, parent, &name, kind).await },
        );
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.serve(request, "rmdir", reply, |vfs, caller| async move {
            vfs.remove(caller, parent, &name, FileType::Directory).await
        });
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let existing = match flags.bits() {
            0 => Existing::Replace,
            libc::RENAME_NOREPLACE => Existing::Refuse,
            _ => return reply.error(Errno::EINVAL),
        };
        let (name, new_name) = (name.to_owned(), new_name.to_owned());
        self.serve(request, "rename", reply, |vfs, caller| async move {
            vfs.rename(caller, (parent, &name), (new_parent, &new_name), existing).await
        });
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: fuser::Mode,
        umask: fuser::Mode,
        flags: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyCreate,
    ) {
        let name = name.to_owned();
        self.serve(request, "create", reply, |vfs, caller| async move {
            vfs.create(caller, (parent, &name), new_mode(mode, umask), flags).await
        });
    }

    fn open(&self, request: &Request, id: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        self.serve_open(request, id, flags, reply);
    }

    fn read(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.serve_read(request, ReadRequest { handle, offset, size: size.into(), is_direct: is_direct(owner) }, reply);
    }

    fn write(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        // Blocking this thread leaves the data of further writes in the kernel.
        let memory = self.runtime.block_on(self.vfs.budget.writes.reserve(length_of(data)));
        let is_writeback = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        let appends = flags.0 & libc::O_APPEND != 0 && !is_writeback;
        // The kernel sends no `fsync` after a direct write.
        let is_direct = is_direct(owner);
        let syncs = is_direct && flags.0 & libc::O_DSYNC != 0;
        let kind = if is_writeback {
            WriteKind::Writeback
        } else if appends {
            WriteKind::Append
        } else {
            WriteKind::At
        };
        let data = data.to_vec();
        self.serve(request, "write", reply, |vfs, caller| async move {
            let _memory = memory;
            vfs.write(caller, handle, kind, offset, is_direct, &data).await.inspect_err(|errno| {
                if is_writeback {
                    vfs.report_lost_pages(handle, *errno);
                }
            })?;
            if syncs {
                vfs.fsync(handle).await?;
            }
            Ok(length_of(&data))
        });
    }

    fn flush(&self, request: &Request, _: INodeNo, handle: FileHandle, owner: LockOwner, reply: ReplyEmpty) {
        self.serve(request, "flush", reply, |vfs, caller| async move { vfs.flush(caller, handle, owner.0).await });
    }

    fn fsync(&self, request: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        self.serve(request, "fsync", reply, |vfs, _| async move { vfs.fsync(handle).await });
    }

    fn release(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.serve(request, "release", reply, |vfs, _| async move { vfs.release(handle).await });
    }

    fn opendir(&self, request: &Request, id: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        self.serve(request, "opendir", reply, |vfs, caller| async move { vfs.opendir(caller, id).await });
    }

    fn readdirplus(&self, request: &Request, _: INodeNo, handle: FileHandle, offset: u64, reply: ReplyDirectoryPlus) {
        self.serve(request, "readdir", reply, |vfs, _| async move { vfs.readdir(handle, offset).await });
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        // Changes to a directory are durable when they return.
        reply.ok();
    }

    fn releasedir(&self, request: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.serve(request, "releasedir", reply, |vfs, _| async move { vfs.release(handle).await });
    }

    fn statfs(&self, request: &Request, _: INodeNo, reply: ReplyStatfs) {
        self.serve(request, "statfs", reply, |vfs, _| async move { vfs.cached_bytes().await });
    }

    fn getxattr(&self, request: &Request, id: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        // The kernel reads this attribute before every write, which would flood the error metric.
        if name == "security.capability" {
            return reply.error(Errno::NO_XATTR);
        }
        let name = name.to_owned();
        let operation = if name == STATISTICS_XATTR || name == STATE_XATTR { INSPECT } else { "getxattr" };
        self.serve(request, operation, reply, |vfs, caller| async move {
            Ok((vfs.with_current_node(caller, id, Box::pin(vfs.getxattr(caller, id, &name))).await?, size))
        });
    }

    fn listxattr(&self, request: &Request, id: INodeNo, size: u32, reply: ReplyXattr) {
        self.serve(request, "listxattr", reply, |vfs, caller| async move {
            Ok((vfs.with_current_node(caller, id, Box::pin(vfs.listxattr(caller, id))).await?, size))
        });
    }

    fn setxattr(
        &self,
        request: &Request,
        id: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let mode = match flags.bits() {
            0 => XattrMode::Any,
            libc::XATTR_CREATE => XattrMode::Create,
            libc::XATTR_REPLACE => XattrMode::Replace,
            _ => return reply.error(Errno::EINVAL),
        };
        let (name, value) = (name.to_owned(), value.to_vec());
        self.serve(request, "setxattr", reply, |vfs, caller| async move {
            vfs.with_current_node(caller, id, Box::pin(vfs.change_xattr(caller, id, &name, Some((&value, mode))))).await
        });
    }

    fn removexattr(&self, request: &Request, id: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.serve(request, "removexattr", reply, |vfs, caller| async move {
            vfs.with_current_node(caller, id, Box::pin(vfs.change_xattr(caller, id, &name, None))).await
        });
    }

    fn fallocate(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let length = match mode.bits() {
            0 => offset.saturating_add(length),
            libc::FALLOC_FL_KEEP_SIZE => 0,
            _ => return reply.error(Errno::EOPNOTSUPP),
        };
        self.serve(
            request,
            "fallocate",
            reply,
            |vfs, caller| async move { vfs.fallocate(caller, handle, length).await },
        );
    }

    fn getlk(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        mode: LockType,
        reply: ReplyLock,
    ) {
        let lock = lock(LockKind::Posix, owner, start..=end, mode, 0);
        self.serve(request, "test_lock", reply, |vfs, _| async move { vfs.test_lock(handle, lock).await });
    }

    fn setlk(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        mode: LockType,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        self.serve_lock(request, handle, lock(LockKind::Posix, owner, start..=end, mode, pid), mode, waits, reply);
    }

    fn flock(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        mode: LockType,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        self.serve_lock(request, handle, lock(LockKind::Flock, owner, 0..=u64::MAX, mode, pid), mode, waits, reply);
    }

    fn ioctl(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: IoctlFlags,
        _: u32,
        _: &[u8],
        _: u32,
        reply: ReplyIoctl,
    ) {
        reply.error(Errno::ENOTTY);
    }
}

/// Returns whether a read or a write bypasses the page cache. The kernel names a lock owner only in such requests.
///
/// The flags would not tell: `F_SETFL` changes `O_APPEND`, but not the handle's direct I/O.
fn is_direct(owner: Option<LockOwner>) -> bool {
    owner.is_some()
}

fn lock(kind: LockKind, owner: LockOwner, range: RangeInclusive<u64>, mode: LockType, pid: u32) -> Lock {
    // The kernel ends a range that has no end at the largest offset.
    let range = if *range.end() >= i64::MAX.unsigned_abs() { *range.start()..=u64::MAX } else { range };
    Lock { owner: client::files::LockOwner { kind, id: owner.0 }, is_exclusive: mode == LockType::Write, range, pid }
}

fn new_mode(mode: fuser::Mode, umask: fuser::Mode) -> NewMode {
    NewMode { requested: permissions(mode), umask: permissions(umask).bits() }
}

fn permissions(mode: fuser::Mode) -> Mode {
    Mode::new(mode.bits())
}
