//! Short-circuit reads from file descriptors leased by a worker on this host.
//!
//! Data is verified against its stored checksums. A lease is released when its last reader is dropped.

pub(super) mod local_copy;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use rpc::{Borrower, Identity, LOANS_AT_ONCE, LeaseUse, Lent};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{consume_budget, yield_now};
use tokio::time::{Instant, sleep, timeout};
use types::BlockId;

/// Where parts of much begin.
const PIECE_BYTES: u64 = rpc::wire::PIECE_BYTES as u64;
/// Most that is read at once: half as much is nearer when it is checksummed, and yet slower by what the second call costs.
const READ_BYTES: u64 = 1 << 20;
/// How long a block that was not lent is read another way before it is asked for again: it may be here as a whole by then.
const REFUSED_FOR: Duration = Duration::from_secs(1);
/// Refusals remembered.
const REFUSALS_MAX: usize = 10_000;
/// How long a loan is kept, though somebody holds it: the worker ends it after five minutes. A block that leaves then would take room on
/// its disk for as long as the file is open here.
const KEPT_FOR: Duration = Duration::from_secs(270);
/// How often it is looked for loans that are so old.
const LOOKED_AFTER: Duration = Duration::from_secs(10);
/// How long a worker may take to lend; it has nothing to wait for but its disks and a word of the master.
const PATIENCE: Duration = Duration::from_secs(1);

/// Where one worker lends.
pub(super) struct FdLeases {
    counter: Arc<Counter>,
    books: Arc<Mutex<Books>>,
}

#[derive(Default)]
struct Books {
    known: HashMap<BlockId, Known>,
    /// Those that somebody waits for and the worker was not asked for yet.
    wanted: Vec<BlockId>,
    /// A task asks for them, until there are none.
    is_asking: bool,
    /// A task ends loans that are old, until there are none.
    is_looked_after: bool,
}

enum Known {
    /// Somebody reads it.
    Lent(Weak<FdLease>),
    Refused(Instant),
    /// These wait to be told.
    Wanted(Vec<oneshot::Sender<Option<Arc<FdLease>>>>),
}

/// A loan that was asked for, if there is one. The block stays lent while somebody has this.
pub(crate) enum Answer {
    Here(Option<Arc<FdLease>>),
    Later(oneshot::Receiver<Option<Arc<FdLease>>>),
}

/// The connection. It lives as long as a loan does, for the end of it ends them all.
struct Counter {
    borrower: tokio::sync::Mutex<Borrower>,
    /// Loans that are over; the worker does not know yet.
    returned: Mutex<Vec<(u64, LeaseUse)>>,
}

/// A block that is lent to us.
pub(crate) struct FdLease {
    counter: Arc<Counter>,
    since: Instant,
    /// None: it is over.
    lent: Mutex<Option<Arc<Lent>>>,
    /// Reported to the worker when the lease ends.
    used: Mutex<LeaseUse>,
}

impl FdLease {
    fn new(counter: Arc<Counter>, since: Instant, lent: Lent) -> Arc<FdLease> {
        Arc::new(FdLease { counter, since, lent: Mutex::new(Some(Arc::new(lent))), used: Mutex::default() })
    }

    /// Counts bytes that a caller received, and the reads that began with them.
    fn count(&self, bytes: u64, reads: u64) {
        let mut used = self.used.lock();
        used.bytes += bytes;
        used.reads += reads;
    }

    fn lent(&self) -> Option<Arc<Lent>> {
        self.lent.lock().clone()
    }

    fn end(&self) {
        if let Some(lent) = self.lent.lock().take() {
            self.counter.give_back(lent.loan, *self.used.lock());
        }
    }
}

impl Counter {
    /// None: the worker does not answer, and nothing can be borrowed any more.
    async fn borrow(&self, blocks: &[BlockId]) -> Option<Vec<Option<Lent>>> {
        let asked = async {
            let mut borrower = self.borrower.lock().await;
            if !borrower.is_free() {
                return None;
            }
            let lent = borrower.borrow(blocks.iter().map(|block| block.to_wire().cast_unsigned()).collect()).await;
            self.say_returned(&mut borrower);
            lent.inspect_err(|status| tracing::debug!(why = status.message(), "short-circuit lease request failed"))
                .ok()
        };
        timeout(PATIENCE, asked).await.ok().flatten()
    }

    fn give_back(&self, loan: u64, used: LeaseUse) {
        self.returned.lock().push((loan, used));
        // Who asks just now says it afterwards.
        if let Ok(mut borrower) = self.borrower.try_lock() {
            self.say_returned(&mut borrower);
        }
    }

    fn say_returned(&self, borrower: &mut Borrower) {
        let mut returned = self.returned.lock();
        if !returned.is_empty() && borrower.give_back_used(&returned) {
            returned.clear();
        }
    }
}

impl Drop for FdLease {
    fn drop(&mut self) {
        self.end();
    }
}

impl FdLeases {
    /// None: it cannot be reached, as from every other host.
    pub(super) async fn open(address: &str, identity: &Identity) -> Option<FdLeases> {
        let borrower = Borrower::open(address, identity, Instant::now() + PATIENCE).await;
        let borrower =
            borrower.inspect_err(|error| tracing::debug!(%error, "short-circuit reads are unavailable")).ok()?;
        let counter = Counter { borrower: tokio::sync::Mutex::new(borrower), returned: Mutex::default() };
        Some(FdLeases { counter: Arc::new(counter), books: Arc::default() })
    }

    /// Asks for `blocks`, without waiting. Cost: nothing for what is lent already, else a question for [`LOANS_AT_ONCE`], which those
    /// share who ask at the same time.
    pub(super) fn ask_for(&self, blocks: &[BlockId]) -> Vec<Answer> {
        let mut books = self.books.lock();
        let answers = blocks.iter().map(|block| books.look_up(*block)).collect();
        if !books.wanted.is_empty() && !std::mem::replace(&mut books.is_asking, true) {
            tokio::spawn(ask(self.counter.clone(), self.books.clone()));
        }
        answers
    }

    /// Those of `blocks` that the worker lends, at the cost of [`FdLeases::ask_for`].
    pub(super) async fn borrow(&self, blocks: &[BlockId]) -> Vec<Option<Arc<FdLease>>> {
        let mut found = Vec::with_capacity(blocks.len());
        for answer in self.ask_for(blocks) {
            found.push(match answer {
                Answer::Here(loan) => loan,
                Answer::Later(told) => told.await.ok().flatten(),
            });
        }
        found
    }

    /// Whether nothing can be borrowed here any more.
    pub(super) fn is_over(&self) -> bool {
        self.counter.borrower.try_lock().is_ok_and(|borrower| !borrower.is_free())
    }
}

impl Books {
    fn look_up(&mut self, block: BlockId) -> Answer {
        match self.known.get(&block) {
            Some(Known::Lent(loan)) => {
                if let Some(loan) = loan.upgrade() {
                    return Answer::Here(Some(loan));
                }
            }
            Some(Known::Refused(at)) if at.elapsed() < REFUSED_FOR => return Answer::Here(None),
            Some(Known::Wanted(_) | Known::Refused(_)) | None => {}
        }
        let (tell, told) = oneshot::channel();
        if let Some(Known::Wanted(waiting)) = self.known.get_mut(&block) {
            waiting.push(tell);
        } else {
            self.known.insert(block, Known::Wanted(vec![tell]));
            self.wanted.push(block);
        }
        Answer::Later(told)
    }

    /// What the worker says of `blocks`. None: it did not answer.
    fn note(&mut self, counter: &Arc<Counter>, blocks: &[BlockId], answer: Option<Vec<Option<Lent>>>) {
        if self.known.len() >= REFUSALS_MAX {
            self.known.retain(|_, known| match known {
                Known::Lent(loan) => loan.strong_count() > 0,
                Known::Wanted(_) => true,
                Known::Refused(_) => false,
            });
        }
        let Some(answer) = answer else {
            // Who waits is told by that.
            blocks.iter().for_each(|block| drop(self.known.remove(block)));
            return;
        };
        for (block, lent) in blocks.iter().zip(answer) {
            let loan = lent.map(|lent| FdLease::new(counter.clone(), Instant::now(), lent));
            let now =
                loan.as_ref().map_or_else(|| Known::Refused(Instant::now()), |loan| Known::Lent(Arc::downgrade(loan)));
            if let Some(Known::Wanted(waiting)) = self.known.insert(*block, now) {
                // Who does not wait any more needs none.
                waiting.into_iter().for_each(|tell| drop(tell.send(loan.clone())));
            }
        }
    }

    /// Ends loans that are old by then. Whether there are others.
    fn end_old(&mut self, now: Instant) -> bool {
        let mut are_left = false;
        self.known.retain(|_, known| {
            let Known::Lent(loan) = known else { return true };
            let Some(loan) = loan.upgrade() else { return false };
            let is_old = now.duration_since(loan.since) >= KEPT_FOR;
            if is_old {
                loan.end();
            }
            are_left |= !is_old;
            !is_old
        });
        are_left
    }
}

/// Ends loans when they are old, until there are none.
async fn look_after(books: Weak<Mutex<Books>>) {
    loop {
        sleep(LOOKED_AFTER).await;
        let Some(books) = books.upgrade() else { return };
        let mut books = books.lock();
        books.is_looked_after = books.end_old(Instant::now());
        if !books.is_looked_after {
            return;
        }
    }
}

/// Asks for what is wanted, until nothing is.
async fn ask(counter: Arc<Counter>, books: Arc<Mutex<Books>>) {
    loop {
        let blocks: Vec<BlockId> = {
            let mut books = books.lock();
            let count = books.wanted.len().min(LOANS_AT_ONCE);
            books.is_asking = count > 0;
            books.wanted.drain(..count).collect()
        };
        if blocks.is_empty() {
            return;
        }
        let answer = counter.borrow(&blocks).await;
        let is_looked_after = {
            let mut books = books.lock();
            books.note(&counter, &blocks, answer);
            std::mem::replace(&mut books.is_looked_after, true)
        };
        if !is_looked_after {
            tokio::spawn(look_after(Arc::downgrade(&books)));
        }
    }
}

/// Reads one block that is lent.
pub(super) struct ShortCircuitRead {
    loan: Arc<FdLease>,
    /// What was read last: used again if nobody else has it any more.
    room: Bytes,
    has_read: bool,
}

impl ShortCircuitRead {
    pub(super) fn new(loan: Arc<FdLease>) -> ShortCircuitRead {
        ShortCircuitRead { loan, room: Bytes::new(), has_read: false }
    }

    pub(super) fn loan(&self) -> &Arc<FdLease> {
        &self.loan
    }

    /// Whether it was lent for too long: it has to be borrowed again.
    pub(super) fn is_over(&self) -> bool {
        self.loan.lent.lock().is_none()
    }

    /// Bytes from `at` on: `most_bytes`, or fewer where much is asked for. As much is read around them as their comparison takes. Waits
    /// for a disk where others do not wait for it.
    ///
    /// Errors: the disk's; `InvalidData` for bytes that do not agree with their checksum; `NotConnected` when the loan is over.
    pub(super) async fn read(&mut self, at: u64, most_bytes: u64) -> io::Result<Bytes> {
        let data = self.read_uncounted(at, most_bytes).await?;
        self.loan.count(data.len() as u64, u64::from(!std::mem::replace(&mut self.has_read, true)));
        Ok(data)
    }

    async fn read_uncounted(&mut self, at: u64, most_bytes: u64) -> io::Result<Bytes> {
        let lent = self.loan.lent().ok_or(io::ErrorKind::NotConnected)?;
        let most_until = at / PIECE_BYTES * PIECE_BYTES + READ_BYTES;
        let end = at.saturating_add(most_bytes).min(lent.sums.bytes()).min(most_until);
        if at >= end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let expected = lent.sums.around(&(at..end));
        let begin = expected.range.start;
        let bytes = size(expected.range.end - begin);
        let mut buffer = std::mem::take(&mut self.room).try_into_mut().unwrap_or_default();
        buffer.clear();
        let how = if lent.is_in_memory { 0 } else { libc::RWF_NOWAIT };
        // What fails here fails again where it may wait, and is told there.
        let _ = read_into(&lent.file, &mut buffer, bytes, begin, how);
        if buffer.len() < bytes {
            let lent = lent.clone();
            let rest = move || {
                while buffer.len() < bytes {
                    if read_into(&lent.file, &mut buffer, bytes, begin, 0)? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                io::Result::Ok(buffer)
            };
            buffer = tokio::task::spawn_blocking(rest).await.map_err(io::Error::other)??;
        }
        expected.compare(&buffer).map_err(|_| io::ErrorKind::InvalidData)?;
        let whole = buffer.freeze();
        let data = whole.slice(size(at - begin)..size(end - begin));
        // A small part would keep all of it. And one reader who never waits would keep the thread to itself.
        if bytes > size(READ_BYTES / 4) {
            self.room = whole;
            yield_now().await;
        } else {
            consume_budget().await;
        }
        Ok(data)
    }
}

/// Appends to `buffer`, until it holds `bytes` at most, what the file has behind `begin` and what is there already.
fn read_into(file: &File, buffer: &mut BytesMut, bytes: usize, begin: u64, flags: i32) -> io::Result<usize> {
    let had = buffer.len();
    rpc::make_room(buffer, bytes - had);
    let room = &mut buffer.spare_capacity_mut()[..bytes - had];
    let part = libc::iovec { iov_base: room.as_mut_ptr().cast(), iov_len: room.len() };
    let offset = libc::off_t::try_from(begin).map_err(io::Error::other)?
        + libc::off_t::try_from(had).map_err(io::Error::other)?;
    // SAFETY: `part` names memory that is ours for as long as the call takes, and nothing reads it before.
    let read = unsafe { libc::preadv2(file.as_raw_fd(), &raw const part, 1, offset, flags) };
    let Ok(read) = usize::try_from(read) else { return Err(io::Error::last_os_error()) };
    // SAFETY: the system has written so many bytes there.
    unsafe { buffer.set_len(had + read) };
    Ok(read)
}

pub(super) fn size(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a usize has 64 bits here")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rpc::{
        AuthType, Channels, FrameService, Groups, Identify, IdentityRules, Impersonation, LoanDesk, Routes, Server,
        ServerConfig, SystemClock,
    };
    use std::path::Path;
    use testkit::eventually_async;
    use types::ContainerId;

    const PATIENCE: Duration = Duration::from_secs(20);

    /// How often this process has the file open.
    fn open_here(path: &Path) -> usize {
        let open =
            std::fs::read_dir("/proc/self/fd").expect("Linux").filter_map(|entry| entry.ok()?.path().read_link().ok());
        open.filter(|target| target == path).count()
    }

    #[tokio::test]
    async fn a_file_is_not_kept_open_for_longer_than_it_is_lent() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().canonicalize().expect("it is there").join("block");
        std::fs::write(&path, b"lent").expect("written");
        let rules = IdentityRules { auth: AuthType::Simple, nosasl_user: "nobody".to_owned(), strict_channel: false };
        let identify = Identify::new(rules, Channels::in_memory(), Groups::system(Arc::new(SystemClock)));
        let (desk, lent) = (LoanDesk::bind(None).expect("a free name"), path.clone());
        let address = desk.address().to_owned();
        let frames = FrameService::new(identify, Impersonation::none());
        let frames =
            frames.with_reads(|_, _, _| Box::pin(futures::stream::empty())).with_loans(desk, move |blocks, _| {
                let loan = || rpc::Loan {
                    file: File::open(&lent).expect("there").into(),
                    sums: rpc::Sums::of(b"lent"),
                    hold: Box::new(()),
                };
                let loans = blocks.iter().map(|_| Some(loan())).collect();
                async move { loans }
            });
        let server = Server::bind("127.0.0.1:0", ServerConfig::default()).expect("a free port").with_frames(frames);
        let _running = server.serve(|_| Routes::new()).expect("threads");

        let identity = Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None };
        let desk = FdLeases::open(&address, &identity).await.expect("on this host");
        let block = ContainerId(7).block(0).expect("a small index");
        let loan = desk.borrow(&[block]).await.pop().flatten().expect("lent");
        let mut held = ShortCircuitRead::new(loan.clone());
        assert_eq!(held.read(0, 4).await.expect("read"), &b"lent"[..]);
        assert!(desk.books.lock().end_old(loan.since + KEPT_FOR / 2) && !held.is_over());
        assert!(!desk.books.lock().end_old(loan.since + KEPT_FOR) && held.is_over());
        eventually_async(PATIENCE, || async { open_here(&path) == 0 }).await;
        let again = desk.borrow(&[block]).await.pop().flatten().expect("lent again");
        assert_eq!(ShortCircuitRead::new(again).read(0, 4).await.expect("read"), &b"lent"[..]);
    }
}
