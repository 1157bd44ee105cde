//! A key-value log in a memory file, which the supervisor keeps for the next daemon.
//!
//! A write is one system call and does not wake the supervisor. A daemon that is killed can leave only an incomplete
//! last frame, which is ignored.

use crate::budget::length_of;
use crate::channel::{self, Channel, RECORDS};
use parking_lot::Mutex;
use prost::Message;
use rustix::fs::{MemfdFlags, memfd_create};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// The log is rewritten when it has grown by its live size and this much more.
const GROWTH_BYTES: u64 = 1 << 20;

/// The kinds of record. Daemons of different releases exchange them, so the numbers must not change.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Mount = 1,
    Session = 2,
    LastRequest = 3,
    /// By node id.
    Node = 4,
    /// By node id.
    Edit = 5,
    /// By handle id.
    Handle = 6,
    /// By handle id.
    Listing = 7,
    /// By inode number.
    Locks = 8,
    Identity = 9,
    /// By thread id.
    Reopen = 10,
    /// Replaces `Mount` if the kernel leaves the umask to the daemon. A daemon of release 0.3.0 would create files
    /// that everybody can write, and now refuses to start instead.
    MountWithAcls = 11,
    LostWrites = 12,
    /// By node id.
    Alias = 13,
    /// By inode number.
    Creation = 14,
}

#[derive(Message)]
pub(crate) struct Change {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "2")]
    id: u64,
    /// `None` deletes the record.
    #[prost(bytes = "vec", optional, tag = "3")]
    value: Option<Vec<u8>>,
}

#[derive(Message)]
struct Frame {
    #[prost(message, repeated, tag = "1")]
    changes: Vec<Change>,
}

type Live = HashMap<(u32, u64), Vec<u8>>;

pub(super) struct Log {
    channel: Arc<Channel>,
    state: Mutex<(Live, Segment)>,
}

struct Segment {
    file: File,
    length: u64,
    length_max: u64,
}

impl Change {
    pub fn put(kind: Kind, id: u64, value: &impl Message) -> Change {
        Change { kind: kind as u32, id, value: Some(value.encode_to_vec()) }
    }

    pub fn delete(kind: Kind, id: u64) -> Change {
        Change { kind: kind as u32, id, value: None }
    }

    fn apply(self, live: &mut Live) {
        match self.value {
            Some(value) => live.insert((self.kind, self.id), value),
            None => live.remove(&(self.kind, self.id)),
        };
    }
}

impl Log {
    /// Takes the previous daemon's log from `kept`, if there is one.
    pub fn open(channel: Arc<Channel>, kept: &mut HashMap<String, OwnedFd>) -> io::Result<Log> {
        let mut bytes = Vec::new();
        if let Some(file) = kept.remove(RECORDS).map(File::from) {
            bytes.resize(crate::budget::to_usize(file.metadata()?.len()), 0);
            file.read_exact_at(&mut bytes, 0)?;
        }
        let live = replay(&bytes);
        let segment = Segment::create(&live, &channel)?;
        Ok(Log { channel, state: Mutex::new((live, segment)) })
    }

    pub fn write(&self, changes: impl IntoIterator<Item = Change>) {
        let (live, segment) = &mut *self.state.lock();
        let is_new = |change: &Change| live.get(&(change.kind, change.id)) != change.value.as_ref();
        let frame = Frame { changes: changes.into_iter().filter(is_new).collect() };
        if frame.changes.is_empty() {
            return;
        }
        if let Err(error) = segment.append(&frame) {
            // The records are still consistent, so the next daemon can continue from them.
            tracing::error!(%error, "cannot record the mount's state; restarting");
            std::process::abort();
        }
        frame.changes.into_iter().for_each(|change| change.apply(live));
        if segment.length > segment.length_max {
            // Without a free descriptor, the log stays valid and only grows.
            match Segment::create(live, &self.channel) {
                Ok(compacted) => *segment = compacted,
                Err(_) => segment.length_max += GROWTH_BYTES,
            }
        }
    }

    pub fn value<T: Message + Default>(&self, kind: Kind, id: u64) -> Option<T> {
        T::decode(&self.state.lock().0.get(&(kind as u32, id))?[..]).ok()
    }

    pub fn values<T: Message + Default>(&self, kind: Kind) -> io::Result<Vec<(u64, T)>> {
        let state = self.state.lock();
        let records = state.0.iter().filter(|((found, _), _)| *found == kind as u32);
        records.map(|((_, id), value)| Ok((*id, T::decode(&value[..])?))).collect()
    }
}

impl Segment {
    fn create(live: &Live, channel: &Channel) -> io::Result<Segment> {
        let file = File::from(memfd_create("goosefs-fuse-records", MemfdFlags::CLOEXEC)?);
        let mut segment = Segment { file, length: 0, length_max: 0 };
        let changes = live.iter().map(|(&(kind, id), value)| Change { kind, id, value: Some(value.clone()) });
        segment.append(&Frame { changes: changes.collect() })?;
        segment.length_max = 2 * segment.length + GROWTH_BYTES;
        match channel.send(channel::Message::Keep(RECORDS.to_owned(), segment.file.as_fd())) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => Ok(segment),
        }
    }

    fn append(&mut self, frame: &Frame) -> io::Result<()> {
        let bytes = frame.encode_length_delimited_to_vec();
        self.file.write_all_at(&bytes, self.length)?;
        self.length += length_of(&bytes);
        Ok(())
    }
}

fn replay(mut bytes: &[u8]) -> Live {
    let mut live = Live::new();
    while let Ok(frame) = Frame::decode_length_delimited(&mut bytes) {
        frame.changes.into_iter().for_each(|change| change.apply(&mut live));
    }
    live
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(changes: Vec<Change>) -> Vec<u8> {
        Frame { changes }.encode_length_delimited_to_vec()
    }

    #[test]
    fn a_frame_that_was_cut_changes_nothing() {
        let first = frame(vec![Change::put(Kind::Node, 1, &7_u32)]);
        let second = frame(vec![Change::delete(Kind::Node, 1), Change::put(Kind::Edit, 1, &8_u32)]);
        assert_eq!(first, [10, 10, 8, 8, 4, 16, 1, 26, 2, 8, 7], "daemons of other releases read this");
        for length in 0..second.len() {
            assert_eq!(replay(&[&first, &second[..length]].concat()), replay(&first));
        }
        assert_eq!(Vec::from_iter(replay(&[first, second].concat()).into_keys()), [(Kind::Edit as u32, 1)]);
    }

    #[test]
    fn the_supervisor_has_the_current_records_after_a_compaction() {
        let (ours, theirs) = Channel::pair().unwrap();
        let (ours, supervisor) = (Arc::new(ours), Channel::from(theirs));
        let log = Log::open(ours.clone(), &mut HashMap::new()).unwrap();
        for round in 0..30_u8 {
            log.write([Change::put(Kind::Node, u64::from(round % 2), &vec![round; 100_000])]);
        }
        let (mut kept, mut files) = (HashMap::new(), 0);
        while let Ok(channel::Message::Keep(name, file)) = supervisor.try_receive() {
            kept.insert(name, file);
            files += 1;
        }
        let mut values = Log::open(ours, &mut kept).unwrap().values::<Vec<u8>>(Kind::Node).unwrap();
        values.sort();
        assert!(files > 1 && values == [(0, vec![28; 100_000]), (1, vec![29; 100_000])]);
    }

    #[test]
    fn fuzz_recovery_log() {
        testkit::fuzz::fuzz("recovery_log", &[frame(vec![Change::put(Kind::Node, 1, &7_u32)])], |bytes| {
            assert!(replay(bytes).values().map(Vec::len).sum::<usize>() <= bytes.len());
        });
    }
}
