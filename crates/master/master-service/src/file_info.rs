//! Converts inodes and mounts to messages of the official protocol.

pub use master_shared::workers::addresses::net_address;

use master_shared::Shared;
use master_shared::workers::addresses::Endpoint;
use master_shared::workers::read_order::{Rank, arrange};
use meta::{Node, ResolvedInode, Status};
use proto::grpc::file::{FileBlockInfo, FileInfo, MountPointInfo};
use proto::grpc::{BlockInfo, BlockLocation};
use std::cell::LazyCell;
use std::net::IpAddr;
use std::time::Duration;
use types::history::Issuer;
use types::{Monotonic, PersistenceState, RateKind};

/// Block size shown for directories.
const NO_BLOCKS: i64 = 0;
/// A worker is listed last after this many heartbeat intervals of silence, long before it counts as lost.
const MISSED_HEARTBEATS: u32 = 2;
const SILENCE_MIN: Duration = Duration::from_secs(2);

/// Builds the `FileInfo` of an inode. For a file, this costs one lookup in the location table.
pub fn file_info(shared: &Shared, status: &Status) -> FileInfo {
    file_info_for(shared, status, None)
}

/// Like [`file_info`], but lists the copies on the host of `reader` first.
pub fn file_info_for(shared: &Shared, status: &Status, reader: Option<IpAddr>) -> FileInfo {
    let mut info = file_info_without_blocks(shared, status);
    if !status.spot.inode.is_directory() {
        add_blocks(shared, status, reader, &mut info);
    }
    info
}

/// Returns the address that a request came from.
pub fn source_ip<T>(request: &tonic::Request<T>) -> Option<IpAddr> {
    request.remote_addr().map(|address| address.ip().to_canonical())
}

pub fn file_info_without_blocks(shared: &Shared, status: &Status) -> FileInfo {
    info_in_context(InfoContext::new(shared, status), status)
}

/// The state of the master that a `FileInfo` without blocks depends on.
#[derive(Clone, Copy)]
pub(crate) struct InfoContext {
    pub hides_store: bool,
    pub is_rate_limited: bool,
    pub issuer: Option<Issuer>,
}

impl InfoContext {
    pub fn new(shared: &Shared, status: &Status) -> InfoContext {
        InfoContext {
            // Every user can list `/`, whereas the mount table shows a URI only to those who may see it.
            hides_store: status.mount.path == status.spot.path && shared.config.security.is_required(),
            is_rate_limited: shared.rates.limits.applies(status.mount.id, &RateKind::ALL),
            issuer: shared.issuer_of(status.spot.inode.container),
        }
    }
}

/// Builds a `FileInfo` without blocks. The digest of a listing must cover all that this reads.
pub(crate) fn info_in_context(context: InfoContext, status: &Status) -> FileInfo {
    let ResolvedInode { inode, path, .. } = &status.spot;
    let mut info = FileInfo {
        file_id: Some(inode.container.file().to_wire()),
        issuer: Some(Issuer::to_wire(context.issuer)),
        name: Some(path.file_name().to_owned()),
        path: Some(path.as_str().to_owned()),
        ufs_path: Some(if context.hides_store { String::new() } else { status.ufs_path() }),
        creation_time_ms: Some(inode.created.0),
        last_modification_time_ms: Some(inode.modified.0),
        last_access_time_ms: Some(inode.extension().accessed.unwrap_or(inode.modified).0),
        symlink: inode.extension().symlink.clone(),
        owner: Some(inode.owner.to_string()),
        group: Some(inode.group.to_string()),
        mode: Some(i32::from(status.spot.shown_mode().bits())),
        mount_id: Some(status.mount.id.0.cast_signed()),
        mount_point: Some(status.mount.path == *path),
        cacheable: Some(true),
        in_memory_percentage: Some(0),
        in_goose_fs_percentage: Some(0),
        xattr: status.xattrs().into_iter().map(|(name, value)| (name, value.into())).collect(),
        ..FileInfo::default()
    };
    proto::convert::acl::add_to_info(&mut info, status.spot.shown_mode(), inode.acl());
    match &inode.node {
        Node::Directory(directory) => {
            info.folder = Some(true);
            info.completed = Some(true);
            info.length = Some(directory.children.cast_signed());
            info.block_size_bytes = Some(NO_BLOCKS);
            info.persisted = Some(directory.persisted);
            let state = if directory.persisted { PersistenceState::Persisted } else { PersistenceState::NotPersisted };
            info.persistence_state = Some(state.name().to_owned());
        }
        Node::File(file) => {
            info.folder = Some(false);
            info.completed = Some(file.complete);
            info.length = Some(file.length.cast_signed());
            info.block_size_bytes = Some(file.block_bytes.cast_signed());
            info.persisted = Some(file.persistence == PersistenceState::Persisted);
            info.persistence_state = Some(file.persistence.name().to_owned());
            info.ufs_fingerprint = file.fingerprint.as_ref().map(ToString::to_string);
            if context.is_rate_limited {
                info.xattr.insert(RateKind::XATTR.to_owned(), b"true".to_vec().into());
            }
        }
    }
    info
}

/// Describes a mount point. The properties exclude its credentials, and the store's capacity is unknown.
pub fn mount_point_info(mount: meta::Mount) -> MountPointInfo {
    let scheme = mount.uri.split_once("://").map(|(scheme, _)| scheme).filter(|scheme| *scheme != "file");
    MountPointInfo {
        ufs_type: Some(scheme.unwrap_or("local").to_owned()),
        ufs_uri: Some(mount.uri),
        read_only: Some(mount.read_only),
        shared: Some(mount.shared),
        properties: mount.properties.into_iter().collect(),
        mount_id: Some(mount.id.0.cast_signed()),
        ..MountPointInfo::default()
    }
}

/// Fills in the block list, in index order and with actual lengths, and the percentage that is cached.
pub(crate) fn add_blocks(shared: &Shared, status: &Status, reader: Option<IpAddr>, info: &mut FileInfo) {
    let reported = shared.locations.of(status.spot.inode.container);
    let mut remaining = reported.as_slice();
    let addresses = shared.addresses.load();
    let now = LazyCell::new(|| shared.clock.monotonic());
    // All blocks share one turn, and a file with single copies takes none.
    let turn = LazyCell::new(|| shared.locations.rotation.next_turn(status.spot.inode.container));
    let mut cached_bytes = 0;
    let mut length = 0;
    for block in status.blocks() {
        // Both lists are in index order, and the blocks have no gaps.
        let index = block.id.index();
        let count = remaining.iter().take_while(|(other, _, _)| *other == index).count();
        let (held, later) = remaining.split_at(count);
        remaining = later;
        let journaled = block.workers.iter().filter(|worker| !held.iter().any(|(_, holder, _)| holder == *worker));
        let block_replicas = journaled.map(|worker| (index, *worker, block.length)).chain(held.iter().copied());
        length += block.length;
        cached_bytes += block_replicas.clone().map(|(_, _, bytes)| bytes).max().unwrap_or(0).min(block.length);
        let mut copies: Vec<(Rank, BlockLocation)> = block_replicas
            .filter_map(|(_, worker, bytes)| {
                let endpoint = addresses.get(worker)?;
                let address = endpoint.address.clone();
                let rank = rank(shared, endpoint, reader, *now);
                let rank = if bytes < block.length { rank.max(Rank::Partial) } else { rank };
                Some((rank, BlockLocation { worker_id: Some(worker.0.cast_signed()), worker_address: Some(address) }))
            })
            .collect();
        arrange(&mut copies, || *turn);
        let locations = copies.into_iter().map(|(_, location)| location).collect();
        info.block_ids.push(block.id.to_wire());
        info.file_block_infos.push(FileBlockInfo {
            block_info: Some(BlockInfo {
                block_id: Some(block.id.to_wire()),
                length: Some(block.length.cast_signed()),
                locations,
                ..BlockInfo::default()
            }),
            offset: Some(block.offset.cast_signed()),
            ..FileBlockInfo::default()
        });
    }
    let complete = status.spot.inode.file().is_some_and(|file| file.complete);
    let percent = (cached_bytes * 100).checked_div(length).unwrap_or(if complete { 100 } else { 0 });
    info.in_goose_fs_percentage = i32::try_from(percent).ok();
}

/// Returns the rank of a worker's whole copies.
fn rank(shared: &Shared, worker: &Endpoint, reader: Option<IpAddr>, now: Monotonic) -> Rank {
    let silence_max = (shared.config.heartbeat_interval * MISSED_HEARTBEATS).max(SILENCE_MIN);
    if now - worker.last_contact() > silence_max {
        Rank::Silent
    } else if worker.is_departing {
        Rank::Departing
    } else if reader.is_some() && worker.source_ip == reader {
        Rank::Local
    } else {
        Rank::Remote
    }
}
