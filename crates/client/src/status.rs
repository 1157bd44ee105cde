//! The status of files, blocks and workers, converted from protocol messages.

use crate::Error;
use proto::convert;
use proto::grpc::WorkerStatus as WireState;
use proto::grpc::block::WorkerInfo;
use proto::grpc::file::FileInfo;
use std::collections::BTreeMap;
use types::history::Issuer;
use types::{Acl, BlockId, FileId, GfsPath, Mode, PersistenceState, UnixMs, WorkerId, WriteType};

/// The protocol's number for CRC32C, which is the default checksum.
const CRC32C: u8 = 2;

/// The metadata of a file or directory.
#[derive(Clone, PartialEq, Debug)]
pub struct FileStatus {
    /// The file id.
    pub file: FileId,
    /// Tells this file from one that gets the same id after the masters' state was put back from a copy.
    pub issuer: Option<Issuer>,
    /// The absolute path.
    pub path: GfsPath,
    /// The current or future location in the under store. Empty if there is no under store.
    pub ufs_path: String,
    /// File length in bytes. For a directory, the number of entries, or 0 if the master does not report it.
    pub length: u64,
    /// The block size.
    pub block_bytes: u64,
    /// Creation time.
    pub created: UnixMs,
    /// Last modification time.
    pub modified: UnixMs,
    /// Whether the writer has closed the file.
    pub completed: bool,
    /// Whether this is a directory.
    pub folder: bool,
    /// Whether workers may cache the file.
    pub cacheable: bool,
    /// Whether the file has reached the under store.
    pub persistence: PersistenceState,
    /// Whether an under store is mounted at this path.
    pub mount_point: bool,
    /// The id of the containing mount.
    pub mount_id: i64,
    /// The owning user.
    pub owner: String,
    /// The owning group.
    pub group: String,
    /// Permission bits.
    pub mode: Mode,
    /// The blocks, in file order.
    pub blocks: Vec<BlockStatus>,
    /// Share of the content that is cached, 0 to 100.
    pub cached_percent: u8,
    /// Identifies the object's version in the under store. Empty if unknown.
    pub fingerprint: String,
    /// Extended attributes.
    pub xattr: BTreeMap<String, Vec<u8>>,
    /// The target, if this is a symbolic link.
    pub symlink: Option<String>,
}

/// One block of a file.
#[derive(Clone, PartialEq, Debug)]
pub struct BlockStatus {
    /// The block id.
    pub block: BlockId,
    /// Byte offset within the file.
    pub offset: u64,
    /// Length in bytes.
    pub length: u64,
    /// The workers reported to hold the block.
    pub locations: Vec<Location>,
}

/// A worker reported to hold a block.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Location {
    /// The worker id.
    pub worker: WorkerId,
    /// The worker's host.
    pub host: String,
    /// The worker's RPC port.
    pub port: u16,
}

impl FileStatus {
    /// Returns `innerWriteType`, the default write type of new entries in this directory.
    pub fn inner_write_type(&self) -> Option<WriteType> {
        self.xattr.get("innerWriteType").and_then(|name| WriteType::from_name(std::str::from_utf8(name).ok()?))
    }

    /// Returns whether workers may delay reads of the file on purpose. Slowness then says nothing about a worker.
    pub(crate) fn is_rate_limited(&self) -> bool {
        self.xattr.contains_key(types::RateKind::XATTR)
    }

    /// Returns the CRC32C of the content. `None` if the writer reported none or the file was loaded from an under
    /// store.
    pub fn crc32c(&self) -> Option<u32> {
        let is_crc32c = self.xattr.get("CrcType").is_some_and(|kind| kind[..] == [CRC32C]);
        let value = self.xattr.get("CrcValue").filter(|_| is_crc32c)?;
        Some(u32::from_be_bytes(value[..].try_into().ok()?))
    }

    /// Converts the status in a response, which must have one.
    pub(crate) fn from_response(
        verb: &'static str,
        path: &GfsPath,
        info: Option<FileInfo>,
    ) -> Result<FileStatus, Error> {
        let missing = || Error::Message { verb, subject: path.to_string(), what: "the file status is missing".into() };
        FileStatus::from_wire(info.ok_or_else(missing)?)
    }

    pub(crate) fn from_wire(info: FileInfo) -> Result<FileStatus, Error> {
        let path = info.path.unwrap_or_default();
        let invalid =
            |problem: String| Error::Message { verb: "read the status of", subject: path.clone(), what: problem };
        let invalid_field = |error: convert::WireError| invalid(error.to_string());
        let unsigned = |number: Option<i64>, field| {
            u64::try_from(number.unwrap_or(0)).map_err(|_| invalid(format!("its {field} is negative")))
        };
        let blocks = info.file_block_infos.into_iter().map(|entry| {
            let block = entry.block_info.ok_or_else(|| invalid("a block has no description".into()))?;
            Ok::<_, Error>(BlockStatus {
                block: convert::id::block(block.block_id()).map_err(invalid_field)?,
                offset: unsigned(entry.offset, "block offset")?,
                length: unsigned(block.length, "block length")?,
                locations: block.locations.into_iter().filter_map(location_from_wire).collect(),
            })
        });
        let persistence = match info.persistence_state.as_deref() {
            Some("PERSISTED") => PersistenceState::Persisted,
            Some("TO_BE_PERSISTED") => PersistenceState::ToBePersisted,
            Some("LOST") => PersistenceState::Lost,
            Some("NOT_PERSISTED") | None => PersistenceState::NotPersisted,
            Some(other) => return Err(invalid(format!("its persistence state is {other:?}"))),
        };
        Ok(FileStatus {
            file: convert::id::file(info.file_id.unwrap_or(0)).map_err(invalid_field)?,
            issuer: info.issuer.and_then(Issuer::from_wire),
            path: GfsPath::parse(&path).map_err(|error| invalid(error.to_string()))?,
            ufs_path: info.ufs_path.unwrap_or_default(),
            length: unsigned(info.length, "length")?,
            block_bytes: unsigned(info.block_size_bytes, "block size")?,
            created: UnixMs(info.creation_time_ms.unwrap_or(0)),
            modified: UnixMs(info.last_modification_time_ms.unwrap_or(0)),
            completed: info.completed.unwrap_or(false),
            folder: info.folder.unwrap_or(false),
            cacheable: info.cacheable.unwrap_or(true),
            persistence,
            mount_point: info.mount_point.unwrap_or(false),
            mount_id: info.mount_id.unwrap_or(0),
            owner: info.owner.unwrap_or_default(),
            group: info.group.unwrap_or_default(),
            mode: convert::mode::from_number(i64::from(info.mode.unwrap_or(0))).map_err(invalid_field)?,
            blocks: blocks.collect::<Result<_, _>>()?,
            cached_percent: info.in_goose_fs_percentage.and_then(|percent| u8::try_from(percent).ok()).unwrap_or(0),
            fingerprint: info.ufs_fingerprint.unwrap_or_default(),
            xattr: info.xattr.into_iter().map(|(name, value)| (name, value.to_vec())).collect(),
            symlink: info.symlink.filter(|target| !target.is_empty()),
        })
    }
}

/// Converts a status together with its ACLs, for which the released [`FileStatus`] has no field.
pub(crate) fn from_wire_with_acl(info: FileInfo) -> Result<(FileStatus, Acl), Error> {
    let acl = convert::acl::from_info(&info).map_err(|error| Error::Message {
        verb: "read the ACL of",
        subject: info.path().to_owned(),
        what: error.to_string(),
    })?;
    Ok((FileStatus::from_wire(info)?, acl))
}

fn location_from_wire(location: proto::grpc::BlockLocation) -> Option<Location> {
    let address = location.worker_address?;
    Some(Location {
        worker: convert::id::worker(location.worker_id?).ok()?,
        port: u16::try_from(address.rpc_port?).ok()?,
        host: address.host?,
    })
}

/// A worker's lifecycle state, as reported by the master.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WorkerState {
    /// Initialising. The protocol defines this state, but these masters never report it.
    Starting,
    /// Registered and sending heartbeats.
    Active,
    /// Not live, for example because its heartbeats have stopped.
    Inactive,
    /// Filling its cache before it serves. The protocol defines this state, but these masters never report it.
    WarmingUp,
}

/// A worker's address, state and usage, as reported by the master.
#[derive(Clone, PartialEq, Debug)]
pub struct WorkerStatus {
    /// The worker id.
    pub worker: WorkerId,
    /// The worker's host.
    pub host: String,
    /// The worker's RPC port.
    pub port: u16,
    /// The lifecycle state.
    pub state: WorkerState,
    /// False for workers the master has lost.
    pub alive: bool,
    /// Seconds since the worker last contacted the master.
    pub last_contact_s: u32,
    /// Cache capacity.
    pub capacity_bytes: u64,
    /// Cache space in use.
    pub used_bytes: u64,
    /// Cache space used by blocks that await a persist.
    pub persist_used_bytes: u64,
    /// Start time.
    pub started: UnixMs,
    /// Number of points on the hash ring.
    pub virtual_nodes: u32,
    /// Whether the worker rejects writes.
    pub forbid_write: bool,
}

impl WorkerStatus {
    /// Describes the holder of a block that is missing from this client's worker list. It receives no new blocks.
    pub(crate) fn unlisted(location: &Location) -> WorkerStatus {
        WorkerStatus {
            worker: location.worker,
            host: location.host.clone(),
            port: location.port,
            state: WorkerState::Inactive,
            alive: true,
            last_contact_s: 0,
            capacity_bytes: 0,
            used_bytes: 0,
            persist_used_bytes: 0,
            started: UnixMs(0),
            virtual_nodes: 0,
            forbid_write: true,
        }
    }

    pub(crate) fn location(&self) -> Location {
        Location { worker: self.worker, host: self.host.clone(), port: self.port }
    }

    pub(crate) fn from_wire(info: WorkerInfo) -> Result<WorkerStatus, Error> {
        let state = info.state();
        let address = info.address.unwrap_or_default();
        let host = address.host.unwrap_or_default();
        let invalid = |problem: String| Error::Message {
            verb: "read the status of worker",
            subject: host.clone(),
            what: problem,
        };
        let unsigned = |number: Option<i64>| u64::try_from(number.unwrap_or(0)).unwrap_or(0);
        Ok(WorkerStatus {
            worker: convert::id::worker(info.id.unwrap_or(0)).map_err(|error| invalid(error.to_string()))?,
            port: address
                .rpc_port
                .and_then(|port| u16::try_from(port).ok())
                .ok_or_else(|| invalid("it has no port".into()))?,
            state: match state {
                WireState::Init => WorkerState::Starting,
                WireState::Active => WorkerState::Active,
                WireState::Inactive => WorkerState::Inactive,
                WireState::WarmingUp => WorkerState::WarmingUp,
            },
            alive: info.alive.unwrap_or(true),
            last_contact_s: info.last_contact_sec.and_then(|seconds| u32::try_from(seconds).ok()).unwrap_or(0),
            capacity_bytes: unsigned(info.capacity_bytes),
            used_bytes: unsigned(info.used_bytes),
            persist_used_bytes: unsigned(info.persist_used_bytes),
            started: UnixMs(info.start_time_ms.unwrap_or(0)),
            virtual_nodes: match info.virtual_node_num.and_then(|count| u32::try_from(count).ok()) {
                _ if state == WireState::Inactive => 0,
                count => count.unwrap_or(placement::VIRTUAL_NODES),
            },
            forbid_write: info.forbid_write.unwrap_or(false),
            host,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use proto::grpc::file::FileBlockInfo;
    use proto::grpc::{BlockInfo, BlockLocation, WorkerNetAddress};

    fn sample() -> FileInfo {
        let address = WorkerNetAddress { host: Some("w".into()), rpc_port: Some(9203), ..WorkerNetAddress::default() };
        let location = BlockLocation { worker_id: Some(4), worker_address: Some(address) };
        let info =
            BlockInfo { block_id: Some(5 << 24), length: Some(9), locations: vec![location], ..BlockInfo::default() };
        let block = FileBlockInfo { block_info: Some(info), offset: Some(0), ..FileBlockInfo::default() };
        FileInfo {
            file_id: Some(5 << 24 | 0xFF_FFFF),
            path: Some("/a/b".into()),
            length: Some(9),
            persistence_state: Some("PERSISTED".into()),
            file_block_infos: vec![block],
            mode: Some(0o644),
            ..FileInfo::default()
        }
    }

    #[test]
    fn fuzz_master_responses() {
        let worker = WorkerInfo { id: Some(4), ..WorkerInfo::default() };
        let samples = [sample().encode_to_vec(), worker.encode_to_vec()];
        testkit::fuzz::fuzz("master_responses", &samples, |bytes| {
            if let Ok(status) =
                FileInfo::decode(bytes).map_err(drop).and_then(|info| FileStatus::from_wire(info).map_err(drop))
            {
                assert!(status.path.as_str().starts_with('/'));
            }
            let _ = WorkerInfo::decode(bytes).map(WorkerStatus::from_wire);
        });
    }
}
