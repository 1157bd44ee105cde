//! Encodes the result of an operation as the reply to its request.

use crate::budget::{Reservation, length_of, to_u32};
use crate::error::Result;
use crate::usage::{FREE_BYTES, FREE_INODES};
use crate::vfs::{Attributes, Batch, Opened, Vfs};
use bytes::Bytes;
use client::files::LockConflict;
use fuser::{
    Errno, FileHandle, Generation, INodeNo, LockType, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectoryPlus,
    ReplyEmpty, ReplyEntry, ReplyLock, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr,
};
use std::io::IoSlice;

/// Inode numbers are never reused, so FUSE's generation number is constant.
const GENERATION: Generation = Generation(0);
const BLOCK_BYTES: u32 = 4096;
const NAME_BYTES: u32 = types::MAX_NAME_BYTES as u32;

pub(super) trait Reply<T>: Send + 'static {
    /// Sends the reply, and returns the error for the metrics.
    fn send(self, vfs: &Vfs, result: Result<T>) -> Option<Errno>;

    /// Returns the node and the handle that a result gives to the kernel. They must be released if it is not sent.
    fn references(_: &T) -> (Option<INodeNo>, Option<FileHandle>) {
        (None, None)
    }
}

macro_rules! replies {
    ($($reply:ident: $kind:ty, $value:pat = $result:ty => $send:expr $(, with $held:pat => $references:expr)?;)*) => {$(
        impl Reply<$result> for $kind {
            fn send(self, _: &Vfs, result: Result<$result>) -> Option<Errno> {
                let ($reply, error) = (self, result.as_ref().err().copied());
                match result {
                    Ok($value) => $send,
                    Err(errno) => $reply.error(errno),
                }
                error
            }

            $(fn references($held: &$result) -> (Option<INodeNo>, Option<FileHandle>) {
                $references
            })?
        }
    )*};
}

impl Reply<Batch> for ReplyDirectoryPlus {
    fn send(mut self, vfs: &Vfs, result: Result<Batch>) -> Option<Errno> {
        let add = |next, name: &str, Attributes { attr, attr_ttl, entry_ttl }: &Attributes| {
            self.add_with_ttls(next, name, attr_ttl, entry_ttl, attr, GENERATION)
        };
        let error = result.map(|batch| vfs.fill(batch, add)).err();
        match error {
            None => self.ok(),
            Some(errno) => self.error(errno),
        }
        error
    }
}

replies! {
    reply: ReplyEmpty, () = () => reply.ok();
    reply: ReplyWrite, bytes = u64 => reply.written(to_u32(bytes));
    reply: ReplyAttr, found = Attributes => reply.attr(&found.attr_ttl, &found.attr);
    reply: ReplyEntry, found = Attributes => {
        reply.entry_with_ttls(&found.attr_ttl, &found.entry_ttl, &found.attr, GENERATION)
    }, with found => (Some(found.attr.ino), None);
    reply: ReplyCreate, (new, opened) = (Attributes, Opened) => {
        reply.created_with_ttls(&new.attr_ttl, &new.entry_ttl, &new.attr, GENERATION, opened.handle, opened.flags)
    }, with (new, opened) => (Some(new.attr.ino), Some(opened.handle));
    reply: ReplyOpen, opened = Opened => match opened.backing {
        Some(backing) => {
            // SAFETY: `backing` keeps the id open, and `into_raw` below leaves it to `backing` to close.
            let id = unsafe { reply.wrap_backing(backing.id) };
            reply.opened_passthrough(opened.handle, opened.flags, &id);
            id.into_raw();
        }
        None => reply.opened(opened.handle, opened.flags),
    }, with opened => (None, Some(opened.handle));
    reply: ReplyLock, conflict = Option<LockConflict> => match conflict {
        Some(LockConflict { is_exclusive, range, pid, is_same_session, .. }) => {
            let mode = if is_exclusive { LockType::Write } else { LockType::Read };
            // A process id of another host would name an unrelated process here.
            let (end, pid) = (i64::MAX.unsigned_abs().min(*range.end()), if is_same_session { pid } else { 0 });
            reply.locked(*range.start(), end, mode, pid);
        }
        None => reply.locked(0, 0, LockType::Unlock, 0),
    };
    reply: ReplyData, target = String => reply.data(target.as_bytes());
    reply: ReplyData, (parts, _memory) = (Vec<Bytes>, Reservation) => {
        reply.data_vectored(&parts.iter().map(|part| IoSlice::new(part)).collect::<Vec<_>>())
    };
    reply: ReplyXattr, (value, buffer_bytes) = (Vec<u8>, u32) => match to_u32(length_of(&value)) {
        bytes if buffer_bytes == 0 => reply.size(bytes),
        bytes if bytes > buffer_bytes => reply.error(Errno::ERANGE),
        _ => reply.data(&value),
    };
    reply: ReplyStatfs, used_bytes = u64 => {
        let [used, free] = [used_bytes, FREE_BYTES].map(|bytes| bytes.div_ceil(BLOCK_BYTES.into()));
        reply.statfs(used + free, free, free, FREE_INODES, FREE_INODES, BLOCK_BYTES, NAME_BYTES, BLOCK_BYTES)
    };
}
