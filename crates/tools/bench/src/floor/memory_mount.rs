//! `bench memory-mount`: a FUSE server that answers from memory.
//!
//! Each `open` makes one TCP round trip, which stands for the check that close-to-open consistency needs. The kernel
//! keeps names and attributes for a second and pages across opens, as it does for a GooseFS mount.

use anyhow::{Context, Result};
use clap::Args;
use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, MountOption, OpenFlags, ReplyAttr, ReplyData, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry,
    ReplyOpen, Request,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(1);
const REQUEST_BYTES: u32 = 1 << 20;

/// Mount a copy in memory of a directory. A name that appears there later is copied at its first lookup
#[derive(Args, Debug)]
pub struct MemoryMount {
    source: PathBuf,
    mount_point: PathBuf,
}

impl MemoryMount {
    pub fn run(self) -> Result<()> {
        let mut tree = Tree::default();
        tree.load(self.source).context("read the source")?;
        let server = Server { tree: Mutex::new(tree), echo: connect_to_echo()? };
        let mut config = Config::default();
        config.mount_options.push(MountOption::RO);
        fuser::mount(server, &self.mount_point, &config).context("serve the mount")
    }
}

/// Starts a thread that sends every byte back, and returns a connection to it.
fn connect_to_echo() -> io::Result<TcpStream> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (mut server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    std::thread::spawn(move || {
        let mut byte = [0];
        while server.read_exact(&mut byte).and_then(|()| server.write_all(&byte)).is_ok() {}
    });
    Ok(client)
}

struct Node {
    source: PathBuf,
    attributes: FileAttr,
    data: Vec<u8>,
    children: BTreeMap<OsString, INodeNo>,
}

/// The nodes, in the order of their inode numbers. None is ever removed.
#[derive(Default)]
struct Tree(Vec<Node>);

impl Tree {
    fn node(&self, inode: INodeNo) -> &Node {
        &self.0[Tree::index(inode)]
    }

    fn index(inode: INodeNo) -> usize {
        (inode.0 - INodeNo::ROOT.0) as usize
    }

    /// Copies a file, or a directory with everything below it.
    fn load(&mut self, source: PathBuf) -> io::Result<INodeNo> {
        let metadata = source.metadata()?;
        let inode = INodeNo(INodeNo::ROOT.0 + self.0.len() as u64);
        let modified = metadata.modified()?;
        let data = if metadata.is_dir() { Vec::new() } else { std::fs::read(&source)? };
        let attributes = FileAttr {
            ino: inode,
            size: data.len() as u64,
            blocks: metadata.blocks(),
            atime: modified,
            mtime: modified,
            ctime: modified,
            crtime: modified,
            kind: if metadata.is_dir() { FileType::Directory } else { FileType::RegularFile },
            perm: 0o555,
            nlink: 1,
            uid: metadata.uid(),
            gid: metadata.gid(),
            rdev: 0,
            blksize: REQUEST_BYTES,
            flags: 0,
        };
        self.0.push(Node { source: source.clone(), attributes, data, children: BTreeMap::new() });
        if metadata.is_dir() {
            for entry in source.read_dir()? {
                self.child(inode, &entry?.file_name())?;
            }
        }
        Ok(inode)
    }

    fn child(&mut self, parent: INodeNo, name: &OsStr) -> io::Result<INodeNo> {
        if let Some(child) = self.node(parent).children.get(name) {
            return Ok(*child);
        }
        let source = self.node(parent).source.join(name);
        let child = self.load(source)?;
        self.0[Tree::index(parent)].children.insert(name.to_owned(), child);
        Ok(child)
    }
}

/// One thread serves all requests, so the lock is never contended, and round trips do not overlap.
struct Server {
    tree: Mutex<Tree>,
    echo: TcpStream,
}

impl Filesystem for Server {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // The kernel derives the largest read from this size.
        config.set_max_write(REQUEST_BYTES).expect("the size is within fuser's range");
        config
            .add_capabilities(InitFlags::FUSE_DO_READDIRPLUS)
            .map_err(|lacks| io::Error::other(format!("the kernel lacks {lacks:?}")))
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut tree = self.tree.lock();
        match tree.child(parent, name) {
            Ok(child) => reply.entry(&TIMEOUT, &tree.node(child).attributes, Generation(0)),
            Err(error) => reply.error(error.into()),
        }
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&TIMEOUT, &self.tree.lock().node(inode).attributes);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let mut echo = &self.echo;
        match echo.write_all(&[0]).and_then(|()| echo.read_exact(&mut [0])) {
            Ok(()) => reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE),
            Err(_) => reply.error(Errno::EIO),
        }
    }

    fn read(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let tree = self.tree.lock();
        let rest = tree.node(inode).data.get(offset as usize..).unwrap_or_default();
        reply.data(&rest[..rest.len().min(size as usize)]);
    }

    /// A mount with locks must see every `close`, so this request belongs to the floor.
    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn readdirplus(&self, _: &Request, inode: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectoryPlus) {
        let tree = self.tree.lock();
        for (next_offset, (name, child)) in (1..).zip(&tree.node(inode).children).skip(offset as usize) {
            if reply.add(next_offset, name, &TIMEOUT, &tree.node(*child).attributes, Generation(0)) {
                break;
            }
        }
        reply.ok();
    }
}
