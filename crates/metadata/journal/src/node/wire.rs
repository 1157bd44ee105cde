//! Encoding of messages between members: versioned and little endian (`design/formats/journal.md`).
//!
//! Message types that raft-rs uses only within one member have no encoding. The indexes of entries are not encoded, so
//! the entries of a message must be consecutive.

use crate::Error;
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

const VERSION: u8 = 1;
const REJECT_FLAG: u8 = 1;
/// The length of the fixed part of a message: version, type, flags and a reserved byte, then ten 64-bit fields.
const FIXED_BYTES: usize = 4 + 10 * 8;
/// The length of an entry's term and payload length.
const ENTRY_HEADER_BYTES: usize = 12;
/// Flag in an entry's payload length that marks a membership change.
const CHANGE_FLAG: u32 = 1 << 31;

/// The message types that members exchange, with their wire codes. Existing codes must never change.
const TYPES: [(u8, MessageType); 10] = [
    (1, MessageType::MsgAppend),
    (2, MessageType::MsgAppendResponse),
    (3, MessageType::MsgHeartbeat),
    (4, MessageType::MsgHeartbeatResponse),
    (5, MessageType::MsgRequestVote),
    (6, MessageType::MsgRequestVoteResponse),
    (7, MessageType::MsgRequestPreVote),
    (8, MessageType::MsgRequestPreVoteResponse),
    (9, MessageType::MsgTimeoutNow),
    (10, MessageType::MsgSnapshot),
];

/// Encodes a message. A snapshot is encoded as only its index and term. Panics on a local-only message type, which
/// raft-rs does not emit as long as proposals and reads are not forwarded.
pub(super) fn encode(message: &Message) -> Bytes {
    let kind = message.get_msg_type();
    let (number, _) =
        TYPES.into_iter().find(|&(_, candidate)| candidate == kind).unwrap_or_else(|| panic!("{kind:?} is local"));
    let entry_bytes: usize = message.entries.iter().map(|entry| ENTRY_HEADER_BYTES + entry.data.len()).sum();
    let mut out = Vec::with_capacity(FIXED_BYTES + 8 + message.context.len() + entry_bytes);
    out.extend_from_slice(&[VERSION, number, if message.reject { REJECT_FLAG } else { 0 }, 0]);
    let snapshot_meta = message.get_snapshot().get_metadata();
    let is_snapshot = kind == MessageType::MsgSnapshot;
    let (log_term, index) =
        if is_snapshot { (snapshot_meta.term, snapshot_meta.index) } else { (message.log_term, message.index) };
    let fields = [
        message.to,
        message.from,
        message.term,
        log_term,
        index,
        message.commit,
        message.commit_term,
        message.reject_hint,
        message.request_snapshot,
        message.priority.cast_unsigned(),
    ];
    fields.iter().for_each(|field| out.extend_from_slice(&field.to_le_bytes()));
    put_bytes(&mut out, &message.context);
    put_len(&mut out, message.entries.len());
    for (entry, prev_index) in message.entries.iter().zip(message.index..) {
        assert_eq!(entry.index, prev_index + 1, "entries must be consecutive, because indexes are not encoded");
        out.extend_from_slice(&entry.term.to_le_bytes());
        match entry.get_entry_type() {
            EntryType::EntryNormal => put_bytes(&mut out, &entry.data),
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                let len = u32::try_from(entry.context.len()).expect("changes are small");
                out.extend_from_slice(&(len | CHANGE_FLAG).to_le_bytes());
                out.extend_from_slice(&entry.context);
            }
        }
    }
    Bytes::from(out)
}

/// Returns whether `bytes` is an append message. Such messages can be large, so others should not queue behind them.
pub(super) fn carries_log(bytes: &[u8]) -> bool {
    bytes.get(1) == Some(&TYPES[0].0)
}

fn put_len(out: &mut Vec<u8>, len: usize) {
    let len = u32::try_from(len).expect("messages are bounded far below 4 GiB");
    out.extend_from_slice(&len.to_le_bytes());
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_len(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Decodes the output of [`encode`]. Errors: `BadMessage` for any invalid input.
pub(super) fn decode(bytes: &[u8]) -> Result<Message, Error> {
    let mut decoder = Decoder(bytes);
    let [version, number, flags, _] = decoder.array::<4>()?;
    if version != VERSION {
        return Err(bad_message(format!("it has version {version}, but this release supports {VERSION}")));
    }
    let kind = TYPES.into_iter().find(|&(candidate, _)| candidate == number);
    let (_, kind) = kind.ok_or_else(|| bad_message(format!("type {number} is unknown")))?;
    let mut message = Message::default();
    message.set_msg_type(kind);
    message.reject = flags & REJECT_FLAG != 0;
    message.to = decoder.u64()?;
    message.from = decoder.u64()?;
    message.term = decoder.u64()?;
    message.log_term = decoder.u64()?;
    message.index = decoder.u64()?;
    message.commit = decoder.u64()?;
    message.commit_term = decoder.u64()?;
    message.reject_hint = decoder.u64()?;
    message.request_snapshot = decoder.u64()?;
    message.priority = decoder.u64()?.cast_signed();
    message.context = decoder.length_prefixed()?.to_vec();
    let entry_count = u64::from(u32::from_le_bytes(decoder.array()?));
    let last = message.index.checked_add(entry_count).ok_or_else(|| bad_message("its indexes overflow".to_owned()))?;
    if entry_count > 0 && kind != MessageType::MsgAppend {
        return Err(bad_message(format!("{kind:?} must not contain entries")));
    }
    for index in message.index..last {
        let (term, len) = (decoder.u64()?, u32::from_le_bytes(decoder.array()?));
        let payload = decoder.slice(usize::try_from(len & !CHANGE_FLAG).expect("u32 fits usize"))?.to_vec();
        let index = index + 1;
        message.entries.push(match len & CHANGE_FLAG {
            0 => Entry { index, term, data: payload, ..Entry::default() },
            _ => super::tail::change_entry(index, term, payload),
        });
    }
    if kind == MessageType::MsgSnapshot {
        let (index, term) = (std::mem::take(&mut message.index), std::mem::take(&mut message.log_term));
        let snapshot_meta = message.mut_snapshot().mut_metadata();
        (snapshot_meta.index, snapshot_meta.term) = (index, term);
    }
    if message.term == 0 || !decoder.0.is_empty() {
        return Err(bad_message("it has no term, or has trailing bytes".to_owned()));
    }
    Ok(message)
}

fn bad_message(why: String) -> Error {
    Error::BadMessage { why }
}

struct Decoder<'a>(&'a [u8]);

impl<'a> Decoder<'a> {
    fn slice(&mut self, len: usize) -> Result<&'a [u8], Error> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or_else(|| bad_message("it is truncated".to_owned()))?;
        self.0 = rest;
        Ok(taken)
    }
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        Ok(self.slice(N)?.try_into().expect("the slice has N bytes"))
    }
    fn u64(&mut self) -> Result<u64, Error> {
        Ok(u64::from_le_bytes(self.array()?))
    }
    fn length_prefixed(&mut self) -> Result<&'a [u8], Error> {
        let len = u32::from_le_bytes(self.array()?);
        self.slice(usize::try_from(len).expect("u32 fits usize"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append() -> Message {
        let mut message = Message { to: 2, from: 1, term: 7, log_term: 6, index: 40, commit: 39, ..Message::default() };
        message.set_msg_type(MessageType::MsgAppend);
        for (index, data) in [(41, &b""[..]), (42, b"mv")] {
            message.entries.push(Entry { index, term: 7, data: data.to_vec(), ..Entry::default() });
        }
        message
    }

    /// Changing these bytes changes the protocol, which members of two releases share during an upgrade.
    #[test]
    fn message_golden_bytes() {
        let hex: String = encode(&append()).iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = concat!(
            "01010000",
            "0200000000000000",
            "0100000000000000",
            "0700000000000000",
            "0600000000000000",
            "2800000000000000",
            "2700000000000000",
            "0000000000000000",
            "0000000000000000",
            "0000000000000000",
            "0000000000000000",
            "00000000",
            "02000000",
            "0700000000000000",
            "00000000",
            "0700000000000000",
            "02000000",
            "6d76",
        );
        assert_eq!(hex, expected);
        assert_eq!(decode(&encode(&append())).expect("the encoding is valid"), append());
    }

    #[test]
    fn every_type_round_trips_and_truncation_is_rejected() {
        for (_, kind) in TYPES {
            let mut message = append();
            message.set_msg_type(kind);
            message.context = b"context".to_vec();
            (message.reject, message.priority, message.reject_hint) = (true, -3, 9);
            if kind != MessageType::MsgAppend {
                message.entries.clear();
            }
            if kind == MessageType::MsgSnapshot {
                (message.index, message.log_term) = (0, 0);
                let snapshot_meta = message.mut_snapshot().mut_metadata();
                (snapshot_meta.index, snapshot_meta.term) = (40, 6);
            }
            let bytes = encode(&message);
            assert_eq!(carries_log(&bytes), kind == MessageType::MsgAppend);
            assert_eq!(decode(&bytes).expect("the encoding is valid"), message);
            (0..bytes.len()).for_each(|len| assert!(decode(&bytes[..len]).is_err(), "{kind:?} cut at {len}"));
        }
    }

    #[test]
    fn membership_change_round_trips() {
        let mut message = append();
        message.entries[1] = super::super::tail::change_entry(42, 7, b"mv".to_vec());
        let bytes = encode(&message);
        assert_eq!(bytes[bytes.len() - 6..], [2, 0, 0, 0x80, b'm', b'v'], "the top bit of the length is set");
        assert_eq!(decode(&bytes).expect("the encoding is valid"), message);
    }

    #[test]
    fn unknown_types_versions_and_misplaced_entries_are_rejected() {
        let mut bytes = encode(&append()).to_vec();
        bytes[1] = 200;
        assert!(matches!(decode(&bytes), Err(Error::BadMessage { .. })));
        bytes[1] = 3;
        assert!(decode(&bytes).is_err(), "a heartbeat must not contain entries");
        bytes[0] = 2;
        assert!(decode(&bytes).expect_err("the version is too new").to_string().contains("version 2"));
    }

    #[test]
    fn out_of_range_index_round_trips() {
        let mut message = Message { index: u64::MAX, entries: Vec::new(), ..append() };
        message.set_msg_type(MessageType::MsgRequestVote);
        assert_eq!(decode(&encode(&message)).expect("the encoding is valid"), message);
    }

    #[test]
    fn fuzz_message_of_a_member() {
        let mut samples = vec![encode(&append()).to_vec()];
        for (_, kind) in TYPES.into_iter().skip(1) {
            let mut message = Message { context: b"context".to_vec(), entries: Vec::new(), ..append() };
            message.set_msg_type(kind);
            samples.push(encode(&message).to_vec());
        }
        testkit::fuzz::fuzz("message_of_a_member", &samples, |bytes| {
            let Ok(message) = decode(bytes) else { return };
            assert_eq!(decode(&encode(&message)).expect("the message round-trips"), message);
            carries_log(bytes);
        });
    }
}
