//! The byte form of an [`Entry`]: a version byte, and then the length-delimited message of the wire protocol.

use super::{Entry, Result};
use crate::{BlockStatus, Error, FileStatus, Location};
use prost::Message;
use proto::admin as wire;
use proto::grpc::file::{FileBlockInfo, FileInfo};
use proto::grpc::{BlockInfo, BlockLocation, WorkerNetAddress};
use types::history::Issuer;
use types::{PersistenceState, UnixMs};

const VERSION: u8 = 1;
/// Maximum number of blocks that are recorded for a persisted file. Any worker can serve such a file.
const LOCATED_BLOCKS_MAX: usize = 64;

impl Entry {
    /// Encodes the entry for [`Entry::from_bytes`] of this or a later release. Nothing is lost, except the block
    /// locations of a persisted file that has more than 64 blocks.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Entry {
            status,
            inode,
            parent,
            changed,
            accessed,
            etag,
            headers,
            implicit,
            origin,
            patch_origin,
            stable_for,
            stored,
            is_stored_estimated,
            key_time,
            is_undated,
            is_listing_due,
            is_in_table_log,
            acl,
            storage,
        } = self;
        let mut info = file_info(status, *accessed);
        proto::convert::acl::add_to_info(&mut info, status.mode, acl);
        let message = wire::Entry {
            origin: origin.to_wire(),
            patch_origin: if *patch_origin == status.file { 0 } else { patch_origin.to_wire() },
            info: Some(info),
            inode: inode.0,
            parent: parent.map(|parent| parent.0),
            changed_unix_ms: changed.0,
            etag: etag.clone(),
            headers: headers.clone().map(|headers| wire::Headers { values: headers.into_iter().collect() }),
            implicit: *implicit,
            stable_for_ms: u32::try_from(stable_for.as_millis()).unwrap_or(u32::MAX),
            stored_unix_ms: stored.map(|time| time.0),
            is_stored_estimated: *is_stored_estimated,
            key_time_unix_ms: (*key_time != status.modified).then_some(key_time.0),
            is_undated: *is_undated,
            is_listing_due: *is_listing_due,
            is_in_table_log: *is_in_table_log,
            storage: storage.clone().into_iter().collect(),
            uses_kms_key: false,
            has_remembered_rights: false,
        };
        [&[VERSION], &message.encode_length_delimited_to_vec()[..]].concat()
    }

    /// Decodes the result of [`Entry::to_bytes`]. Fails if it is truncated or malformed, but has no checksum.
    pub fn from_bytes(bytes: &[u8]) -> Result<Entry> {
        let invalid = |what: String| Error::Message { verb: "decode", subject: "a recorded entry".to_owned(), what };
        let [VERSION, message @ ..] = bytes else { return Err(invalid("its version is unknown".to_owned()).into()) };
        Entry::from_wire(wire::Entry::decode_length_delimited(message).map_err(|error| invalid(error.to_string()))?)
    }
}

fn file_info(status: &FileStatus, accessed: UnixMs) -> FileInfo {
    let omits_blocks = status.completed
        && status.persistence == PersistenceState::Persisted
        && status.blocks.len() > LOCATED_BLOCKS_MAX;
    FileInfo {
        file_id: Some(status.file.to_wire()),
        issuer: Some(Issuer::to_wire(status.issuer)),
        path: Some(status.path.to_string()),
        ufs_path: Some(status.ufs_path.clone()),
        length: Some(status.length.cast_signed()),
        block_size_bytes: Some(status.block_bytes.cast_signed()),
        creation_time_ms: Some(status.created.0),
        last_modification_time_ms: Some(status.modified.0),
        last_access_time_ms: Some(accessed.0),
        completed: Some(status.completed),
        folder: Some(status.folder),
        cacheable: Some(status.cacheable),
        persistence_state: Some(status.persistence.name().to_owned()),
        mount_point: Some(status.mount_point),
        mount_id: Some(status.mount_id),
        owner: Some(status.owner.clone()),
        group: Some(status.group.clone()),
        mode: Some(status.mode.bits().into()),
        file_block_infos: if omits_blocks { Vec::new() } else { status.blocks.iter().map(block_info).collect() },
        in_goose_fs_percentage: Some(status.cached_percent.into()),
        ufs_fingerprint: Some(status.fingerprint.clone()),
        xattr: status.xattr.iter().map(|(name, value)| (name.clone(), value.clone().into())).collect(),
        symlink: status.symlink.clone(),
        ..FileInfo::default()
    }
}

fn block_info(block: &BlockStatus) -> FileBlockInfo {
    let info = BlockInfo {
        block_id: Some(block.block.to_wire()),
        length: Some(block.length.cast_signed()),
        locations: block.locations.iter().map(block_location).collect(),
        ..BlockInfo::default()
    };
    FileBlockInfo { block_info: Some(info), offset: Some(block.offset.cast_signed()), ..FileBlockInfo::default() }
}

fn block_location(location: &Location) -> BlockLocation {
    let (host, rpc_port) = (Some(location.host.clone()), Some(location.port.into()));
    BlockLocation {
        worker_id: Some(location.worker.0.cast_signed()),
        worker_address: Some(WorkerNetAddress { host, rpc_port, ..WorkerNetAddress::default() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::entry::blocks_without_locations;
    use proptest::collection::{btree_map, vec};
    use proptest::option;
    use proptest::prelude::*;
    use std::time::Duration;
    use types::{Acl, AclEntry, ContainerId, GfsPath, InodeId, Mode, WorkerId};

    fn location() -> impl Strategy<Value = Location> {
        (1..1_u64 << 62, "[a-z.]{1,9}", any::<u16>()).prop_map(|(worker, host, port)| Location {
            worker: WorkerId(worker),
            host,
            port,
        })
    }

    prop_compose! {
        fn status()(
            (container, block_bytes, length) in (1..1_u64 << 38, 100..1000_u64, 0..20_000_u64),
            path in "(/[a-zé ]{1,4}){1,3}",
            [ufs_path, owner, group, fingerprint] in proptest::array::uniform(".{0,6}"),
            [created, modified, mount_id] in any::<[i64; 3]>(),
            [completed, folder, cacheable, mount_point] in any::<[bool; 4]>(),
            (state, mode, cached_percent) in (0..4_usize, any::<u16>(), 0..=100_u8),
            xattr in btree_map(".{1,4}", vec(any::<u8>(), 0..4), 0..3),
            symlink in option::of(".{1,6}"),
            (issuer, locations) in (any::<u32>(), vec(location(), 0..3)),
        ) -> FileStatus {
            use PersistenceState::{Lost, NotPersisted, Persisted, ToBePersisted};
            let mut status = FileStatus {
                file: ContainerId(container).file(),
                issuer: Issuer::from_wire(issuer),
                path: GfsPath::parse(&path).expect("a valid path"),
                created: UnixMs(created),
                modified: UnixMs(modified),
                persistence: [Lost, NotPersisted, Persisted, ToBePersisted][state],
                mode: Mode::new(mode),
                blocks: Vec::new(),
                ufs_path, length, block_bytes, completed, folder, cacheable, mount_point, mount_id, owner, group,
                cached_percent, fingerprint, xattr, symlink,
            };
            if !folder {
                status.blocks = blocks_without_locations(&status);
                status.blocks.iter_mut().step_by(2).for_each(|block| block.locations.clone_from(&locations));
            }
            status
        }
    }

    prop_compose! {
        fn entry()(
            status in status(),
            (inode, changed, accessed, implicit, stable_ms) in any::<(u64, i64, i64, bool, u16)>(),
            stored in option::of(any::<i64>()),
            is_stored_estimated in any::<bool>(),
            (is_in_table_log, key_time, is_undated, is_listing_due) in any::<(bool, Option<i64>, bool, bool)>(),
            acl in option::of("u:[a-z]{1,4}:[0-7],g::[0-7],m::7(,d:u::7,d:g::[0-7],d:o::0)?"),
            parent in any::<Option<u64>>(),
            etag in option::of(".{0,6}"),
            headers in option::of(btree_map(".{1,4}", ".{0,4}", 0..3)),
        ) -> Entry {
            let entries = acl.map(|spec| AclEntry::parse_list(&spec).expect("a valid ACL"));
            Entry {
                acl: Acl::from_entries(entries.unwrap_or_default()),
                inode: InodeId(inode),
                parent: parent.map(InodeId),
                changed: UnixMs(changed),
                accessed: UnixMs(accessed),
                stable_for: Duration::from_millis(stable_ms.into()),
                stored: stored.map(UnixMs),
                origin: status.file,
                storage: headers.clone().unwrap_or_default(),
                patch_origin: if implicit { status.file } else { ContainerId(1).file() },
                key_time: key_time.map_or(status.modified, UnixMs),
                status, etag, headers, implicit, is_stored_estimated, is_in_table_log, is_undated, is_listing_due,
            }
        }
    }

    proptest! {
        #[test]
        fn entries_round_trip(mut entry in entry()) {
            let decoded = Entry::from_bytes(&entry.to_bytes()).expect("decoded");
            let status = &mut entry.status;
            if status.completed && status.persistence == PersistenceState::Persisted && status.blocks.len() > 64 {
                status.blocks.iter_mut().for_each(|block| block.locations.clear());
            }
            prop_assert_eq!(decoded, entry);
        }

        #[test]
        fn truncated_entries_are_rejected(entry in entry(), cut in any::<proptest::sample::Index>()) {
            let bytes = entry.to_bytes();
            prop_assert!(Entry::from_bytes(&bytes[..cut.index(bytes.len())]).is_err());
        }
    }
}
