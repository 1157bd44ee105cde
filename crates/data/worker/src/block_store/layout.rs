//! File names in a storage directory, and the identity of its owner.
//!
//! ```text
//! <dir>/identity.json                 format, worker, cluster
//! <dir>/lock                          held while a worker runs
//! <dir>/blocks/<shard>/<stem>.data    the bytes
//! <dir>/blocks/<shard>/<stem>.meta    the sidecar: present pieces and checksums
//! <dir>/blocks/packs/<id>.pack        the bytes and sidecars of small blocks
//! <dir>/blocks/packs/<id>.index       their places in that pack
//! <dir>/blocks/order                  the eviction order, in one directory
//! <dir>/blocks/00/<stem 0>.meta.tmp   the leaderships under which the blocks arrived
//! <dir>/damaged/                      blocks with an unreadable sidecar that may exist nowhere else
//! ```
//! A stem is `<container>-<index>.<serial>` in hexadecimal. The serial is new for each copy, so that removing an old
//! copy late never hits a new one of the same block. Other files ending in `.tmp` are being written.

use super::disk::Disk;
use super::io::{BlockFile, BlockIo};
use super::pack::PackId;
use crate::error::WorkerError;
use durable::{Durability, FileOps};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use types::history::Leadership;
use types::{BlockId, ClusterId, ContainerId, DirIndex, Incarnation, WorkerId};

/// Version of the on-disk format of a storage directory.
pub const FORMAT: u32 = 1;
/// Number of subdirectories of `blocks`.
pub const SHARDS: u64 = 256;
/// Size limit for reading an identity file, which has a few hundred bytes.
const IDENTITY_BYTES_MAX: u64 = 64 * 1024;

/// The list of leaderships is named like a leftover of a block that cannot exist. Releases before 0.7.0 therefore delete
/// it when they start. They would not update it, and it would then discredit the blocks that they add.
pub const LEADERSHIPS_NAME: &str = "0000000000-000000.000000000000.meta.tmp";

/// A worker's identity, which is stored in each of its directories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// A random number, generated with the worker's first directory.
    pub identity: u128,
    /// `None` until a master assigns an id.
    pub worker: Option<WorkerId>,
    /// `None` until the worker joins a cluster.
    pub cluster: Option<ClusterId>,
    pub incarnation: Incarnation,
}

impl Identity {
    /// Returns whether both identities belong to the same worker and cluster, ignoring the other fields. Either may
    /// lack the cluster id.
    pub fn is_same_worker(&self, other: &Identity) -> bool {
        let differs = |(ours, theirs)| ours != theirs;
        self.identity == other.identity && !self.cluster.zip(other.cluster).is_some_and(differs)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    format: u32,
    identity: String,
    worker: u64,
    cluster: String,
    incarnation: u64,
    /// Checksum of the other fields. Files from the first release have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    crc32c: Option<String>,
}

impl IdentityFile {
    fn checksum(&self) -> String {
        let IdentityFile { format, identity, worker, cluster, incarnation, crc32c: _ } = self;
        let fields = format!("{format} {identity} {worker} {cluster} {incarnation}");
        format!("{:08x}", crc32c::crc32c(fields.as_bytes()))
    }
}

/// One storage directory.
#[derive(Clone, Debug)]
pub struct Dir {
    pub index: DirIndex,
    pub root: PathBuf,
    pub disk: Arc<Disk>,
    /// The free space that a write must leave, or 0 while it need not check.
    pub guarded_bytes: Arc<AtomicU64>,
    /// The newest entry of the list on disk. The lock is held while that list is replaced.
    pub saved_leadership: Arc<Mutex<Option<Leadership>>>,
}

/// One copy of a block on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BlockCopy {
    pub block: BlockId,
    pub serial: u64,
}

/// The kind of a file in a shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FileKind {
    Data,
    Meta,
    /// A temporary file that was still being written when the worker stopped.
    Temporary,
}

impl Dir {
    pub fn new(index: DirIndex, root: PathBuf) -> Dir {
        Dir { index, root, disk: Arc::default(), guarded_bytes: Arc::default(), saved_leadership: Arc::default() }
    }
    pub fn lock(&self) -> PathBuf {
        self.root.join("lock")
    }
    pub fn blocks(&self) -> PathBuf {
        self.root.join("blocks")
    }
    pub fn damaged(&self) -> PathBuf {
        self.root.join("damaged")
    }
    pub fn order(&self) -> PathBuf {
        self.blocks().join("order")
    }
    pub fn leaderships(&self) -> PathBuf {
        self.shard(0).join(LEADERSHIPS_NAME)
    }
    pub fn packs(&self) -> PathBuf {
        self.blocks().join("packs")
    }
    pub fn pack(&self, id: PackId) -> PathBuf {
        self.packs().join(format!("{:08x}.pack", id.0))
    }
    pub fn pack_index(&self, id: PackId) -> PathBuf {
        self.pack(id).with_extension("index")
    }
    pub fn shard(&self, shard: u64) -> PathBuf {
        self.blocks().join(format!("{shard:02x}"))
    }
    pub fn shard_of(&self, block: BlockId) -> PathBuf {
        self.shard(block.container().0.wrapping_add(block.index()) % SHARDS)
    }
    pub fn data(&self, copy: BlockCopy) -> PathBuf {
        self.file(copy, "data")
    }
    pub fn meta(&self, copy: BlockCopy) -> PathBuf {
        self.file(copy, "meta")
    }
    fn file(&self, BlockCopy { block, serial }: BlockCopy, kind: &str) -> PathBuf {
        let (container, index) = (block.container().0, block.index());
        self.shard_of(block).join(format!("{container:010x}-{index:06x}.{serial:012x}.{kind}"))
    }

    /// Reads the identity of the directory's owner, or returns `None` if the directory is new. Fails if the file is
    /// corrupt or has another format.
    pub fn identity(&self, io: &dyn BlockIo) -> Result<Option<Identity>, WorkerError> {
        let path = self.root.join("identity.json");
        let bytes = match io.read(&path, IDENTITY_BYTES_MAX) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(WorkerError::disk("read", &path, error)),
        };
        let damaged = |why: String| WorkerError::Layout {
            why: format!(
                "{} is damaged ({why}); restore it from another directory of this worker, or empty the directory",
                path.display()
            ),
        };
        let file: IdentityFile = serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
        if file.format != FORMAT {
            return Err(WorkerError::Layout {
                why: format!(
                    "{} has format {}, this release supports {FORMAT}; use the release that wrote it, or empty the directory",
                    path.display(),
                    file.format
                ),
            });
        }
        if file.crc32c.as_ref().is_some_and(|stored| *stored != file.checksum()) {
            return Err(damaged("its checksum is wrong".into()));
        }
        let hex = |text: &str, field: &str| {
            u128::from_str_radix(text, 16).map_err(|error| damaged(format!("{field} {text:?}: {error}")))
        };
        let cluster = hex(&file.cluster, "cluster")?;
        Ok(Some(Identity {
            identity: hex(&file.identity, "identity")?,
            worker: (file.worker > 0).then_some(WorkerId(file.worker)),
            cluster: (cluster > 0).then_some(ClusterId(cluster)),
            incarnation: Incarnation(file.incarnation),
        }))
    }

    /// Writes the identity of the directory's owner, atomically and durably.
    pub fn set_identity(&self, io: &dyn BlockIo, identity: &Identity) -> Result<(), WorkerError> {
        let mut file = IdentityFile {
            format: FORMAT,
            identity: format!("{:032x}", identity.identity),
            worker: identity.worker.map_or(0, |worker| worker.0),
            cluster: format!("{:032x}", identity.cluster.map_or(0, |cluster| cluster.0)),
            incarnation: identity.incarnation.0,
            crc32c: None,
        };
        file.crc32c = Some(file.checksum());
        let bytes = serde_json::to_vec_pretty(&file).map_err(|error| WorkerError::Bug(error.to_string()))?;
        write_atomically(io, &self.root.join("identity.json"), &bytes, Durability::Full)
    }
}

/// Atomically creates or replaces a small file.
pub fn write_atomically(
    io: &dyn BlockIo,
    path: &Path,
    bytes: &[u8],
    durability: Durability,
) -> Result<(), WorkerError> {
    let temporary = temporary_path(path);
    io.remove(&temporary).map_err(|error| WorkerError::disk("remove", &temporary, error))?;
    let file = io.create(&temporary).map_err(|error| WorkerError::disk("create", &temporary, error))?;
    file.write_at(bytes, 0).map_err(|error| WorkerError::disk("write", &temporary, error))?;
    durable::commit(&BlockFileOps(io), file.as_ref(), &temporary, path, durability)
}

/// Routes the steps of an atomic replacement through [`BlockIo`], so that tests can inject faults.
struct BlockFileOps<'a>(&'a dyn BlockIo);

impl FileOps for BlockFileOps<'_> {
    type File = dyn BlockFile;
    type Error = WorkerError;

    fn sync_file(&self, file: &Self::File, path: &Path) -> Result<(), WorkerError> {
        file.sync().map_err(|error| WorkerError::disk("sync", path, error))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), WorkerError> {
        self.0.rename(from, to).map_err(|error| WorkerError::disk("rename into place", to, error))
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), WorkerError> {
        self.0.sync_dir(dir).map_err(|error| WorkerError::disk("sync", dir, error))
    }
}

/// Returns the temporary path under which `path` is written before it is renamed.
pub fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    PathBuf::from(name)
}

/// Parses the name of a file in a shard. Returns `None` for names that the worker does not create.
pub fn parse_name(name: &str) -> Option<(BlockCopy, FileKind)> {
    let (name, is_temporary) = match name.strip_suffix(".tmp") {
        Some(name) => (name, true),
        None => (name, false),
    };
    let (stem, kind) = match (name.strip_suffix(".data"), name.strip_suffix(".meta")) {
        (Some(stem), None) => (stem, FileKind::Data),
        (None, Some(stem)) => (stem, FileKind::Meta),
        (None, None) | (Some(_), Some(_)) => return None,
    };
    let (id, serial) = stem.split_once('.')?;
    let (container, index) = id.split_once('-')?;
    let hex = |text: &str| u64::from_str_radix(text, 16).ok();
    let block = ContainerId(hex(container)?).block(hex(index)?)?;
    let copy = BlockCopy { block, serial: hex(serial)? };
    Some((copy, if is_temporary { FileKind::Temporary } else { kind }))
}

/// Parses the name of a pack or of its index.
pub fn parse_pack_name(name: &str) -> Option<PackId> {
    let id = name.strip_suffix(".pack").or_else(|| name.strip_suffix(".index"))?;
    u32::from_str_radix(id, 16).ok()?.try_into().ok().map(PackId)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block_store::io::memory::MemoryIo;

    #[test]
    fn file_names_round_trip() {
        let dir = Dir::new(DirIndex(0), "/d".into());
        let copy = BlockCopy { block: ContainerId(5092).block(3).expect("small"), serial: 17 };
        let name = |path: &Path| path.file_name().expect("a file").to_string_lossy().into_owned();
        assert_eq!(parse_name(&name(&dir.data(copy))), Some((copy, FileKind::Data)));
        assert_eq!(parse_name(&name(&dir.meta(copy))), Some((copy, FileKind::Meta)));
        assert_eq!(parse_name(&name(&temporary_path(&dir.meta(copy)))), Some((copy, FileKind::Temporary)));
        assert_eq!(dir.data(copy), Path::new("/d/blocks/e7/00000013e4-000003.000000000011.data"));
        assert_eq!(parse_name(LEADERSHIPS_NAME).map(|(_, kind)| kind), Some(FileKind::Temporary));
        for other in ["lost+found", "x.data", "1-2.3", "zz-1.1.data"] {
            assert_eq!(parse_name(other), None, "{other}");
        }
    }

    #[test]
    fn identity_round_trips_and_invalid_files_are_rejected() {
        let io = MemoryIo::default();
        let dir = Dir::new(DirIndex(0), "/d".into());
        io.make_dir(&dir.root).expect("memory");
        assert_eq!(dir.identity(&io).expect("new"), None);
        let identity = Identity {
            identity: 7,
            worker: Some(WorkerId(3)),
            cluster: Some(ClusterId(9)),
            incarnation: Incarnation(1),
        };
        dir.set_identity(&io, &identity).expect("memory");
        assert_eq!(dir.identity(&io).expect("read"), Some(identity));
        let newer = br#"{"format":2,"identity":"7","worker":3,"cluster":"9","incarnation":1}"#;
        write_atomically(&io, Path::new("/d/identity.json"), newer, Durability::None).expect("memory");
        let error = dir.identity(&io).expect_err("newer").to_string();
        assert!(error.contains("has format 2, this release supports 1"), "{error}");
        write_atomically(&io, Path::new("/d/identity.json"), b"{", Durability::None).expect("memory");
        assert!(dir.identity(&io).expect_err("truncated").to_string().contains("is damaged"));
    }

    #[test]
    fn first_release_identity_is_read_and_bit_flips_never_change_it() {
        let io = MemoryIo::default();
        let dir = Dir::new(DirIndex(0), "/d".into());
        io.make_dir(&dir.root).expect("memory");
        let first = br#"{"format":1,"identity":"7","worker":3,"cluster":"9","incarnation":1}"#;
        let path = Path::new("/d/identity.json");
        write_atomically(&io, path, first, Durability::None).expect("memory");
        let identity = dir.identity(&io).expect("read").expect("the identity exists");
        dir.set_identity(&io, &identity).expect("memory");
        let whole = io.read(path, IDENTITY_BYTES_MAX).expect("memory");
        for bit in 0..whole.len() * 8 {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            write_atomically(&io, path, &bytes, Durability::None).expect("memory");
            match dir.identity(&io) {
                Ok(read) => assert_eq!(read, Some(identity), "bit {bit}"),
                Err(error) => assert!(error.to_string().contains("identity.json"), "{error}"),
            }
        }
    }

    #[test]
    fn fuzz_worker_files() {
        let dir = Dir::new(DirIndex(0), "/d".into());
        let copy = BlockCopy { block: ContainerId(5092).block(3).expect("small"), serial: 17 };
        let identity = br#"{"format":1,"identity":"7","worker":3,"cluster":"9","incarnation":1}"#.to_vec();
        let name = |path: PathBuf| path.file_name().expect("a file").to_string_lossy().into_owned();
        let samples = [identity, name(dir.data(copy)).into_bytes(), name(temporary_path(&dir.meta(copy))).into_bytes()];
        testkit::fuzz::fuzz("worker_files", &samples, |bytes| {
            if let Some((copy, kind)) = parse_name(&String::from_utf8_lossy(bytes)) {
                let path = if kind == FileKind::Meta { dir.meta(copy) } else { dir.data(copy) };
                assert_eq!(parse_name(&name(path)).expect("the name round-trips").0, copy);
            }
            let io = MemoryIo::default();
            io.make_dir(&dir.root).expect("memory");
            io.create(&dir.root.join("identity.json")).and_then(|file| file.write_at(bytes, 0)).expect("memory");
            if let Ok(Some(owner)) = dir.identity(&io) {
                dir.set_identity(&io, &owner).expect("memory");
                assert_eq!(dir.identity(&io).expect("the identity was just written"), Some(owner));
            }
        });
    }
}
