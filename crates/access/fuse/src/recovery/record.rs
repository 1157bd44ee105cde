//! The records that one daemon leaves for the next. They are Protocol Buffers, so that a daemon of another release can
//! read them: add fields, and never reuse a tag.

use crate::node::{Link, State};
use prost::Message;

#[derive(Message)]
pub(crate) struct MountRecord {
    /// Random. It makes the mount's operation ids unique.
    #[prost(message, optional, tag = "1")]
    pub id: Option<NumberRecord>,
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub root: Vec<u8>,
}

#[derive(Clone, Copy, Message)]
pub(crate) struct NumberRecord {
    #[prost(uint64, tag = "1")]
    pub low: u64,
    #[prost(uint64, tag = "2")]
    high: u64,
}

/// The mount's own GooseFS user.
#[derive(Message)]
pub(crate) struct Identity {
    #[prost(string, tag = "1")]
    pub user: String,
    #[prost(string, repeated, tag = "2")]
    pub groups: Vec<String>,
    /// The role of the credential, if there is one.
    #[prost(string, optional, tag = "3")]
    pub role: Option<String>,
}

/// A node that has handles, or is about to be opened.
#[derive(Message)]
pub(crate) struct NodeRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub entry: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub parent: u64,
    #[prost(uint32, tag = "3")]
    link: u32,
    #[prost(uint32, optional, tag = "4")]
    pub backing_id: Option<u32>,
    #[prost(uint64, tag = "5")]
    pub number: u64,
}

/// A node whose id does not tell its inode, or that is known to be bound. The kernel may never look it up again.
#[derive(Message)]
pub(crate) struct AliasRecord {
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    #[prost(string, tag = "2")]
    pub path: String,
}

/// A file that its creator may link.
#[derive(Message)]
pub(crate) struct CreationRecord {
    #[prost(uint32, tag = "1")]
    pub process: u32,
    /// The last `link` that began to commit, and its draft.
    #[prost(uint64, tag = "2")]
    pub link_request: u64,
    #[prost(int64, tag = "3")]
    pub link_draft: i64,
    /// A `link` has succeeded.
    #[prost(bool, tag = "4")]
    pub is_linked: bool,
}

/// A call that failed with `ESTALE`, and that the kernel is about to retry.
#[derive(Message)]
pub(crate) struct ReopenRecord {
    #[prost(string, optional, tag = "1")]
    pub path: Option<String>,
    /// The node that the retry's lookup has found, once there is one.
    #[prost(uint64, tag = "2")]
    pub node_id: u64,
    #[prost(message, optional, tag = "3")]
    pub node: Option<NodeRecord>,
    /// The refused request, until that lookup.
    #[prost(uint64, tag = "4")]
    pub request: u64,
}

/// The fields of an [`crate::edit::Edit`]. The end of its data is the length of its spool file.
#[derive(Message)]
pub(crate) struct EditRecord {
    #[prost(uint64, tag = "1")]
    pub base: u64,
    #[prost(uint64, tag = "2")]
    pub start: u64,
    #[prost(string, optional, tag = "3")]
    pub spool_file: Option<String>,
    /// The file's length, if it has uncommitted changes. Data beyond it extends the file.
    #[prost(uint64, optional, tag = "4")]
    pub dirty_length: Option<u64>,
    /// A modification time that a program has set.
    #[prost(int64, optional, tag = "5")]
    pub modified: Option<i64>,
    #[prost(uint64, optional, tag = "6")]
    pub extends: Option<u64>,
    #[prost(bool, tag = "7")]
    pub only_appends: bool,
    #[prost(bool, tag = "8")]
    pub overwrites: bool,
    /// Some data exists only in a stream, which ends with the daemon.
    #[prost(bool, tag = "9")]
    pub is_unspooled: bool,
    #[prost(uint32, repeated, tag = "10")]
    pub processes: Vec<u32>,
    /// The request id and offset of the last append.
    #[prost(uint64, repeated, tag = "11")]
    pub last_append: Vec<u64>,
    /// The fields of a commit whose outcome is unknown.
    #[prost(uint64, repeated, tag = "12")]
    pub attempt: Vec<u64>,
    #[prost(bool, tag = "13")]
    pub is_placeholder: bool,
    #[prost(uint64, tag = "14")]
    pub expected: u64,
    /// The start and end of each written range, while the file has range locks.
    #[prost(uint64, repeated, tag = "15")]
    pub written: Vec<u64>,
    /// Committed bytes were overwritten, but none were cut off. This field and the next two are new in 0.4.0.
    #[prost(bool, tag = "16")]
    pub is_patch: bool,
    /// The draft of `attempt` also has the changes of other hosts.
    #[prost(bool, tag = "17")]
    pub is_merging: bool,
    /// The spool file that stands in for the content of `base`.
    #[prost(string, optional, tag = "18")]
    pub base_file: Option<String>,
    /// `base_file` has exactly the content of `base`. A daemon of 0.4.0 takes the node for diverged, which is harmless.
    #[prost(bool, tag = "19")]
    pub is_base_exact: bool,
}

/// The changes that the mount has accepted and then lost.
#[derive(Message)]
pub(crate) struct LostWritesRecord {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    /// The path and the error of the last loss.
    #[prost(string, tag = "2")]
    pub last: String,
}

#[derive(Clone, Message)]
pub(crate) struct HandleRecord {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    #[prost(uint32, tag = "2")]
    pub uid: u32,
    #[prost(uint32, repeated, tag = "3")]
    pub gids: Vec<u32>,
    #[prost(uint32, tag = "4")]
    pub process: u32,
    #[prost(uint32, tag = "5")]
    pub process_group: u32,
    #[prost(bool, tag = "6")]
    pub is_writable: bool,
    #[prost(bool, tag = "7")]
    pub is_program: bool,
    #[prost(bool, tag = "8")]
    pub overwrites: bool,
    #[prost(int32, optional, tag = "9")]
    pub failure: Option<i32>,
}

/// The position of a directory handle.
#[derive(Message)]
pub(crate) struct ListingRecord {
    /// The number of entries that the caller has consumed, and the name of the last one.
    #[prost(uint64, tag = "1")]
    pub consumed: u64,
    #[prost(string, optional, tag = "2")]
    pub after: Option<String>,
    /// The names in the last reply. The next request's offset shows how many of them fitted the caller's buffer.
    #[prost(string, repeated, tag = "3")]
    pub sent: Vec<String>,
}

/// The lock holders of one inode.
#[derive(Message)]
pub(crate) struct LocksRecord {
    #[prost(message, repeated, tag = "1")]
    pub holders: Vec<Holder>,
}

/// An owner that has, or may have, locks on an inode.
#[derive(Clone, Copy, Message)]
pub(crate) struct Holder {
    #[prost(uint64, tag = "1")]
    pub owner: u64,
    #[prost(bool, tag = "2")]
    pub is_flock: bool,
    /// At least one of the locks has been exclusive.
    #[prost(bool, tag = "3")]
    pub is_exclusive: bool,
    /// The handle through which the last lock was set.
    #[prost(uint64, tag = "4")]
    pub handle: u64,
    #[prost(uint32, tag = "5")]
    pub process_group: u32,
    #[prost(message, required, tag = "6")]
    pub session: NumberRecord,
}

/// The position in this list is the stored number.
const LINKS: [Link; 4] = [Link::Current, Link::Superseded, Link::Unlinked, Link::Removed];

impl NodeRecord {
    pub fn of(state: &State) -> NodeRecord {
        let link = (0..).zip(LINKS).find_map(|(number, link)| (link == state.link).then_some(number));
        let link = link.expect("every link is listed");
        NodeRecord {
            entry: state.entry.to_bytes(),
            parent: state.parent.0,
            link,
            backing_id: state.backing_id,
            number: state.number.0,
        }
    }

    pub fn link(&self) -> Link {
        (0..).zip(LINKS).find_map(|(number, link)| (number == self.link).then_some(link)).unwrap_or(Link::Superseded)
    }
}

impl From<u128> for NumberRecord {
    fn from(number: u128) -> NumberRecord {
        NumberRecord { low: number as u64, high: (number >> 64) as u64 }
    }
}

impl From<NumberRecord> for u128 {
    fn from(number: NumberRecord) -> u128 {
        u128::from(number.high) << 64 | u128::from(number.low)
    }
}
