//! The socket between the supervisor and a daemon.
//!
//! A message is one line of text with at most one descriptor. The two sides may be different releases, so both ignore
//! messages that they do not know.

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};

const MESSAGE_BYTES_MAX: usize = 256;
/// The name of the descriptor of `/dev/fuse`.
pub(crate) const DEVICE: &str = "device";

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
}

/// What the kernel offered when the file system was mounted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Protocol {
    pub minor_version: u32,
    pub capabilities: u64,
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
        };
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if descriptor.is_some() {
            control.push(SendAncillaryMessage::ScmRights(descriptor.as_slice()));
        }
        let text = [IoSlice::new(text.as_bytes())];
        rustix::io::retry_on_intr(|| sendmsg(&self.0, &text, &mut control, SendFlags::NOSIGNAL))?;
        Ok(())
    }

    /// Waits for a message. Errors: `UnexpectedEof` once the other side has exited.
    pub fn receive(&self) -> io::Result<Message> {
        self.receive_with(RecvFlags::empty())
    }

    /// Like [`Channel::receive`], but fails with `WouldBlock` instead of waiting.
    pub fn try_receive(&self) -> io::Result<Message> {
        self.receive_with(RecvFlags::DONTWAIT)
    }

    fn receive_with(&self, flags: RecvFlags) -> io::Result<Message> {
        loop {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let (mut text, mut control) = ([0; MESSAGE_BYTES_MAX], RecvAncillaryBuffer::new(&mut space));
            let flags = flags | RecvFlags::CMSG_CLOEXEC;
            let receive = || recvmsg(&self.0, &mut [IoSliceMut::new(&mut text)], &mut control, flags);
            let length = rustix::io::retry_on_intr(receive)?.bytes;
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
    fn fuzz_supervisor_messages() {
        testkit::fuzz::fuzz("supervisor_messages", &[b"start 45 1023".to_vec(), b"keep device".to_vec()], |text| {
            assert!(!matches!(parse::<()>(text, None), Some(Message::Keep(..))), "a descriptor was invented");
        });
    }
}
