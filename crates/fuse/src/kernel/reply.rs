//! Encodes the result of an operation as the reply to its request.

use crate::budget::{Reservation, length_of, to_u32};
use crate::error::Result;
use crate::vfs::{Attributes, Opened};
use bytes::Bytes;
use fuser::{
    Errno, Generation, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyOpen,
    ReplyStatfs, ReplyWrite, ReplyXattr,
};
use std::io::IoSlice;

/// Inode numbers are never reused, so FUSE's generation number is constant.
pub(super) const GENERATION: Generation = Generation(0);
const BLOCK_BYTES: u32 = 4096;
const NAME_BYTES: u32 = types::MAX_NAME_BYTES as u32;
/// Object stores have no capacity, and a full cache evicts, so `statfs` always reports this much as free.
const FREE_BYTES: u64 = 1 << 50;
const FREE_INODES: u64 = 1 << 30;

pub(super) trait Reply<T>: Send + 'static {
    /// Sends the reply, and returns the error for the metrics.
    fn send(self, result: Result<T>) -> Option<Errno>;
}

macro_rules! replies {
    ($($reply:ident: $kind:ty, $value:pat = $result:ty => $send:expr;)*) => {$(
        impl Reply<$result> for $kind {
            fn send(self, result: Result<$result>) -> Option<Errno> {
                let ($reply, error) = (self, result.as_ref().err().copied());
                match result {
                    Ok($value) => $send,
                    Err(errno) => $reply.error(errno),
                }
                error
            }
        }
    )*};
}

replies! {
    reply: ReplyEmpty, () = () => reply.ok();
    reply: ReplyDirectoryPlus, () = () => reply.ok();
    reply: ReplyWrite, bytes = u64 => reply.written(to_u32(bytes));
    reply: ReplyAttr, found = Attributes => reply.attr(&found.attr_ttl, &found.attr);
    reply: ReplyEntry, found = Attributes => {
        reply.entry_with_ttls(&found.attr_ttl, &found.entry_ttl, &found.attr, GENERATION)
    };
    reply: ReplyCreate, (new, opened) = (Attributes, Opened) => {
        reply.created_with_ttls(&new.attr_ttl, &new.entry_ttl, &new.attr, GENERATION, opened.handle, opened.flags)
    };
    reply: ReplyOpen, opened = Opened => match opened.backing {
        Some(backing) => reply.opened_passthrough(opened.handle, opened.flags, &backing.id),
        None => reply.opened(opened.handle, opened.flags),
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
