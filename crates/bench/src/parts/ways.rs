//! Compares methods of sending a file from the page cache to a socket, which informs the worker's choice. Also measures
//! single range requests, the upper bound for random reads.

use super::own_reads::{block_files, buffer, cached, read_bare};
use super::own_writes::{STEP_BYTES, write};
use super::pieces::{READ_BYTES, places};
use super::probe::{self, BLOCK_BYTES, PIECE_BYTES, SEND_BYTES};
use super::servers::Servers;
use super::warm::{Cost, FILE_BYTES, cost, per_cpu, rate};
use super::{Figure, Ground, float, median};
use anyhow::Result;
use clap::ValueEnum;
use client::FileSystem;
use io_uring::{IoUring, opcode, types::Fd};
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, pipe, splice};
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};
use testkit::data::Data;
use types::GfsPath;

const ROUNDS: usize = 9;

/// How the barest server sends.
#[derive(Clone, Copy, ValueEnum, Debug)]
pub enum Way {
    /// Read into memory, then write to the socket
    Copy,
    /// From the page cache to the socket
    Sendfile,
    /// From the page cache to the socket through a pipe
    Splice,
    /// Read into memory and write to the socket, overlapping consecutive parts
    IoUring,
}

impl Way {
    /// Ends when all of it is sent, or with the first error.
    pub fn send(self, files: &[File], stream: &TcpStream) -> io::Result<()> {
        match self {
            Way::Copy => copy(files, stream),
            Way::Sendfile => sendfile(files, stream),
            Way::Splice => by_pipe(files, stream),
            Way::IoUring => by_ring(files, stream),
        }
    }
}

fn copy(files: &[File], mut stream: &TcpStream) -> io::Result<()> {
    let mut room = buffer();
    for file in files {
        let mut at = 0;
        loop {
            let read = file.read_at(&mut room, at)?;
            if read == 0 {
                break;
            }
            stream.write_all(&room[..read])?;
            at += read as u64;
        }
    }
    Ok(())
}

fn sendfile(files: &[File], stream: &TcpStream) -> io::Result<()> {
    for file in files {
        let mut at = 0;
        while rustix::fs::sendfile(stream, file, Some(&mut at), SEND_BYTES)? > 0 {}
    }
    Ok(())
}

fn by_pipe(files: &[File], stream: &TcpStream) -> io::Result<()> {
    let (end, begin) = pipe()?;
    fcntl_setpipe_size(&begin, SEND_BYTES)?;
    for file in files {
        let mut at = 0;
        loop {
            let mut left = splice(file, Some(&mut at), &begin, None, SEND_BYTES, SpliceFlags::MOVE)?;
            if left == 0 {
                break;
            }
            while left > 0 {
                left -= splice(&end, None, stream, None, left, SpliceFlags::MOVE)?;
            }
        }
    }
    Ok(())
}

fn by_ring(files: &[File], stream: &TcpStream) -> io::Result<()> {
    const READ: u64 = 0;
    let mut ring = IoUring::new(2)?;
    let socket = Fd(stream.as_raw_fd());
    let most = u32::try_from(SEND_BYTES).expect("a MiB");
    // One is filled while the other one is sent.
    let (mut filled, mut sent) = (buffer(), buffer());
    for file in files {
        let (file, mut at, mut ready) = (Fd(file.as_raw_fd()), 0, 0);
        loop {
            let read = opcode::Read::new(file, filled.as_mut_ptr(), most).offset(at).build().user_data(READ);
            let send = opcode::Send::new(socket, sent.as_ptr(), ready).flags(libc::MSG_WAITALL).build().user_data(1);
            let count = if ready > 0 { 2 } else { 1 };
            // SAFETY: both rooms live, and nothing else touches them, until the ring has said of both that they are done.
            unsafe { ring.submission().push_multiple(&[read, send][..count]) }.map_err(io::Error::other)?;
            ring.submit_and_wait(count)?;
            let (mut came, mut went) = (0, 0);
            for done in ring.completion() {
                let bytes = u32::try_from(done.result()).map_err(|_| io::Error::from_raw_os_error(-done.result()))?;
                *(if done.user_data() == READ { &mut came } else { &mut went }) = bytes;
            }
            if went < ready {
                return Err(io::ErrorKind::WriteZero.into());
            }
            if came == 0 {
                break;
            }
            (at, ready) = (at + u64::from(came), came);
            std::mem::swap(&mut filled, &mut sent);
        }
    }
    Ok(())
}

/// Each part of the blocks once, anywhere, one after the other: a thread sends what another one asks for and compares. Both look for what
/// comes, as workers and clients do.
fn ask_for_parts(blocks: &[PathBuf]) -> Result<Duration> {
    let files = blocks.iter().map(File::open).collect::<io::Result<Vec<_>>>()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut near = TcpStream::connect(listener.local_addr()?)?;
    let (far, _) = listener.accept()?;
    for stream in [&near, &far] {
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
    }
    let answering = thread::spawn(move || answer(&files, far));
    let (mut room, began) = (buffer(), Instant::now());
    for place in places() {
        near.write_all(&place.to_le_bytes())?;
        let (mut came, mut compared) = (0, 0);
        let part = &mut room[..usize::try_from(READ_BYTES)?];
        while came < part.len() {
            came += look(&mut near, &mut part[came..])?;
            for piece in part[compared..came].chunks_exact(PIECE_BYTES) {
                std::hint::black_box(rpc::crc32c(piece));
                compared += PIECE_BYTES;
            }
        }
    }
    let took = began.elapsed();
    drop(near);
    // It ends with the connection.
    let _ = answering.join();
    Ok(took)
}

fn answer(files: &[File], mut stream: TcpStream) -> io::Result<()> {
    let mut place = [0; 8];
    loop {
        look(&mut stream, &mut place)?;
        let place = u64::from_le_bytes(place);
        let file = &files[usize::try_from(place / BLOCK_BYTES).expect("a few")];
        let mut at = place % BLOCK_BYTES;
        let end = at + READ_BYTES;
        while at < end {
            let left = usize::try_from(end - at).expect("a part");
            match rustix::fs::sendfile(&stream, file, Some(&mut at), left) {
                Err(error) if error != rustix::io::Errno::AGAIN => return Err(error.into()),
                _ => {}
            }
        }
    }
}

/// What comes next, without sleeping until then.
fn look(stream: &mut TcpStream, room: &mut [u8]) -> io::Result<usize> {
    loop {
        match stream.read(room) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            other => return other,
        }
    }
}

pub async fn measure(ground: &Ground) -> Result<Vec<Figure>> {
    let dir = ground.directory("ways")?;
    let servers = Servers::start(&ground.binary, &dir, &[], &[])?;
    let fs = FileSystem::connect(servers.config()).await?;
    write(&fs, &GfsPath::parse("/large")?, &Data::new(5).bytes(0, STEP_BYTES), FILE_BYTES, cached()).await?;
    // In pages as a worker's own.
    let blocks = block_files(&dir)?;
    let mut ways = Vec::new();
    for way in Way::value_variants() {
        let (process, address) = probe::start(probe::Kind::Socket(&blocks, *way), &dir)?;
        ways.push((*way, process, address, Vec::<Cost>::new()));
    }
    let mut parts = Vec::new();
    for _ in 0..ROUNDS {
        let blocks = blocks.clone();
        parts.push(tokio::task::spawn_blocking(move || ask_for_parts(&blocks)).await??);
        for (_, process, address, costs) in &mut ways {
            let address = address.clone();
            let read = tokio::task::spawn_blocking(move || read_bare(&address));
            costs.push(cost(process.pid(), async { read.await? }).await?);
        }
    }
    let figures = ways.iter().map(|(way, _, _, costs)| {
        let what = format!("1 GiB over a socket, checksummed by the receiver, sent by {way:?}");
        let measured = format!("{:.2} GB/s, {:.2} GB per CPU-second of both ends", rate(costs), per_cpu(costs));
        Figure::shown("transport", what, measured)
    });
    let parts = float(FILE_BYTES) / 1e9 / median(&mut parts).as_secs_f64();
    let what = "the same in random 256 KiB parts, sent by Sendfile, one in flight";
    Ok(figures.chain([Figure::shown("transport", what, format!("{parts:.2} GB/s"))]).collect())
}
