//! The socket between the supervisor and a daemon or a keeper.
//!
//! A message is one line of text with at most one descriptor. The two sides may be different releases, so both ignore
//! messages that they do not know.

mod asynchronous;

pub(crate) use asynchronous::AsyncChannel;

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};

const MESSAGE_BYTES_MAX: usize = 2048;
/// The name of the descriptor of `/dev/fuse`.
pub(crate) const DEVICE: &str = "device";
/// The name of the file with the daemon's records.
pub(crate) const RECORDS: &str = "records";

/// Descriptors by name.
pub(crate) type Descriptors = BTreeMap<String, OwnedFd>;

pub(crate) enum Message<Fd = OwnedFd> {
    /// The receiver stores this descriptor under its name.
    Keep(String, Fd),
    /// The supervisor closes the descriptor of this name.
    Close(String),
    /// The daemon has checked its settings, and waits for [`Message::Start`].
    Ready,
    /// The supervisor has sent all descriptors, and no other daemon runs.
    Start(Protocol),
    /// The daemon is receiving requests.
    Serving,
    /// The mount is gone, and the daemon has finished its last upload. The text describes all lost writes.
    Ended(String),
    /// The sender gives up, for this reason.
    Failed(String),
    /// The directory to mount does not exist. `Failed` follows.
    NotFound,
    /// The supervisor wants to exit. The keeper's echo promises that it waits for the next one.
    Leave,
}

/// What the kernel offered when the file system was mounted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Protocol {
    pub minor_version: u32,
    pub capabilities: u64,
}

impl Protocol {
    /// A bit of `capabilities` that the kernel does not use. Handshakes set it since release 0.4.0: the kernel leaves
    /// the umask to the daemon, and its permission checks include ACLs.
    pub const ACLS: u64 = 1 << 63;
}

pub(crate) struct Channel(OwnedFd);

impl Channel {
    pub fn pair() -> io::Result<(Channel, OwnedFd)> {
        let (ours, theirs) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        Ok((Channel(ours), theirs))
    }

    /// Returns the daemon's end, which is its standard input.
    pub fn inherited() -> io::Result<Channel> {
        io::stdin().as_fd().try_clone_to_owned().map(Channel::from)
    }

    /// Sends a message. It reaches the other side even if this process is killed right afterwards.
    pub fn send(&self, message: Message<BorrowedFd<'_>>) -> io::Result<()> {
        let (text, descriptor) = match message {
            Message::Keep(name, descriptor) => (format!("keep {name}"), Some(descriptor)),
            Message::Close(name) => (format!("close {name}"), None),
            Message::Ready => ("ready".to_owned(), None),
            Message::Start(protocol) => (format!("start {} {}", protocol.minor_version, protocol.capabilities), None),
            Message::Serving => ("serving".to_owned(), None),
            Message::Ended(report) => (format!("ended {report}"), None),
            Message::Failed(cause) => (format!("failed {cause}"), None),
            Message::NotFound => ("not-found".to_owned(), None),
            Message::Leave => ("leave".to_owned(), None),
        };
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if descriptor.is_some() {
            control.push(SendAncillaryMessage::ScmRights(descriptor.as_slice()));
        }
        let text = [IoSlice::new(&text.as_bytes()[..text.floor_char_boundary(MESSAGE_BYTES_MAX)])];
        rustix::io::retry_on_intr(|| sendmsg(&self.0, &text, &mut control, SendFlags::NOSIGNAL))?;
        Ok(())
    }

    /// Sends all descriptors of a mount, and then [`Message::Start`].
    pub fn send_mount(
        &self,
        kept: &Descriptors,
        others: &[(&str, BorrowedFd<'_>)],
        protocol: Protocol,
    ) -> io::Result<()> {
        let kept = kept.iter().map(|(name, descriptor)| (name.as_str(), descriptor.as_fd()));
        for (name, descriptor) in kept.chain(others.iter().copied()) {
            self.send(Message::Keep(name.to_owned(), descriptor))?;
        }
        self.send(Message::Start(protocol))
    }

    /// Waits for a message. Errors: `UnexpectedEof` once the other side has exited.
    pub fn receive(&self) -> io::Result<Message> {
        self.receive_with(RecvFlags::empty())
    }

    /// Like [`Channel::receive`], but fails with `WouldBlock` instead of waiting.
    pub fn try_receive(&self) -> io::Result<Message> {
        self.receive_with(RecvFlags::DONTWAIT)
    }

    /// Like [`Channel::try_receive`], but the message stays queued until [`Channel::discard`].
    pub fn try_peek(&self) -> io::Result<Message> {
        self.receive_with(RecvFlags::DONTWAIT | RecvFlags::PEEK)
    }

    /// Removes the first queued message.
    pub fn discard(&self) {
        retry(|| rustix::net::recv(&self.0, &mut [0_u8; 1], RecvFlags::DONTWAIT)).ok();
    }

    fn receive_with(&self, flags: RecvFlags) -> io::Result<Message> {
        loop {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let (mut text, mut control) = ([0; MESSAGE_BYTES_MAX], RecvAncillaryBuffer::new(&mut space));
            let flags = flags | RecvFlags::CMSG_CLOEXEC;
            let receive = || recvmsg(&self.0, &mut [IoSliceMut::new(&mut text)], &mut control, flags);
            let length = retry(receive)?.bytes;
            if length == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let descriptor = control.drain().find_map(|message| match message {
                RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
                _ => None,
            });
            if let Some(message) = parse(&text[..length], descriptor) {
                return Ok(message);
            }
            if flags.contains(RecvFlags::PEEK) {
                self.discard();
            }
        }
    }
}

impl From<OwnedFd> for Channel {
    fn from(socket: OwnedFd) -> Channel {
        Channel(socket)
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl AsRawFd for Channel {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

/// Repeats a receive after a signal, and after the one error which reports that the other side left messages unread.
fn retry<T>(mut receive: impl FnMut() -> rustix::io::Result<T>) -> rustix::io::Result<T> {
    match rustix::io::retry_on_intr(&mut receive) {
        Err(rustix::io::Errno::CONNRESET) => rustix::io::retry_on_intr(receive),
        received => received,
    }
}

fn parse<Fd>(text: &[u8], descriptor: Option<Fd>) -> Option<Message<Fd>> {
    let mut words = str::from_utf8(text).ok()?.split(' ');
    Some(match words.next()? {
        "keep" => Message::Keep(words.next()?.to_owned(), descriptor?),
        "close" => Message::Close(words.next()?.to_owned()),
        "ready" => Message::Ready,
        "start" => {
            let (minor_version, capabilities) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            Message::Start(Protocol { minor_version, capabilities })
        }
        "serving" => Message::Serving,
        "ended" => Message::Ended(words.collect::<Vec<_>>().join(" ")),
        "failed" => Message::Failed(words.collect::<Vec<_>>().join(" ")),
        "not-found" => Message::NotFound,
        "leave" => Message::Leave,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_outlive_their_sender_and_unknown_ones_are_skipped() {
        let ((ours, theirs), file) = (Channel::pair().unwrap(), tempfile::tempfile().unwrap());
        file.set_len(7).unwrap();
        rustix::io::write(&theirs, b"from a later release").unwrap();
        Channel(theirs).send(Message::Keep("spool".into(), file.as_fd())).unwrap();
        drop(file);
        let Ok(Message::Keep(name, file)) = ours.try_receive() else { panic!("no descriptor") };
        assert_eq!((name.as_str(), std::fs::File::from(file).metadata().unwrap().len()), ("spool", 7));
        assert_eq!(ours.receive().err().unwrap().kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn a_peeked_message_stays_queued_even_if_its_sender_left_messages_unread() {
        let (ours, theirs) = Channel::pair().unwrap();
        ours.send(Message::Ready).unwrap();
        rustix::io::write(&theirs, b"from a later release").unwrap();
        Channel(theirs).send(Message::Failed("é".repeat(MESSAGE_BYTES_MAX))).unwrap();
        for _ in 0..2 {
            assert!(matches!(ours.try_peek(), Ok(Message::Failed(cause)) if cause.starts_with("éé")));
        }
        ours.discard();
        assert_eq!(ours.try_peek().err().unwrap().kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn fuzz_supervisor_messages() {
        testkit::fuzz::fuzz("supervisor_messages", &[b"start 45 1023".to_vec(), b"keep device".to_vec()], |text| {
            assert!(!matches!(parse::<()>(text, None), Some(Message::Keep(..))), "a descriptor was invented");
        });
    }
}
