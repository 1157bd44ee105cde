//! Group membership, changed one step at a time.
//!
//! Every member derives the same value from the log entries of kind [`crate::EntryKind::Change`]. Member ids are never
//! reused. The encoding is in `design/formats/journal.md`.

use crate::{Error, MAX_VOTERS, MemberId};
use bytes::Bytes;
use std::collections::BTreeMap;

const VERSION: u8 = 1;
const ADD_LEARNER: u8 = 1;
const PROMOTE: u8 = 2;
const REMOVE: u8 = 3;
const REDUCE: u8 = 4;
/// Maximum length of a member's address.
const MAX_ADDRESS_BYTES: usize = 1024;

/// A single-step membership change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Adds a member that receives the log but cannot vote yet. `replaces` is the member to remove before the new one
    /// is promoted.
    AddLearner { address: String, replaces: Option<MemberId> },
    /// Makes a learner a voter.
    Promote(MemberId),
    /// Removes a member. Its id is never reused.
    Remove(MemberId),
    /// Removes all members except this one. Only a forced recovery from quorum loss writes this change.
    Reduce(MemberId),
}

/// The effect of a change on one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MemberUpdate {
    AddLearner(MemberId),
    AddVoter(MemberId),
    Remove(MemberId),
}

/// A member of the group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The address at which other members reach this one.
    pub address: String,
    pub voter: bool,
    pub replaces: Option<MemberId>,
}

/// The members of the group as of one log index.
///
/// Invariants: ids are above 0 and below `next_id`, which never decreases; at least one member is a voter; each member
/// is either a voter or a learner.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Membership {
    members: BTreeMap<MemberId, Member>,
    next_id: u64,
}

impl Membership {
    /// Creates the initial membership of a group, in which every member is a voter.
    pub fn founding(voters: impl IntoIterator<Item = (MemberId, String)>) -> Membership {
        let to_member = |(id, address)| (id, Member { address, voter: true, replaces: None });
        let members: BTreeMap<MemberId, Member> = voters.into_iter().map(to_member).collect();
        let next_id = members.keys().next_back().map_or(0, |last| last.0) + 1;
        Membership { members, next_id }
    }

    pub fn iter(&self) -> impl Iterator<Item = (MemberId, &Member)> {
        self.members.iter().map(|(id, member)| (*id, member))
    }
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.get(&id)
    }
    pub fn is_voter(&self, id: MemberId) -> bool {
        self.members.get(&id).is_some_and(|member| member.voter)
    }
    pub fn voters(&self) -> impl Iterator<Item = MemberId> {
        self.iter().filter(|(_, member)| member.voter).map(|(id, _)| id)
    }
    pub fn learners(&self) -> impl Iterator<Item = MemberId> {
        self.iter().filter(|(_, member)| !member.voter).map(|(id, _)| id)
    }
    /// Returns the members with this address. There are two while one replaces the other.
    pub fn with_address<'a>(&'a self, address: &'a str) -> impl Iterator<Item = MemberId> + 'a {
        self.iter().filter(move |(_, member)| member.address == address).map(|(id, _)| id)
    }
    pub fn addresses(&self) -> Vec<String> {
        self.members.values().map(|member| member.address.clone()).collect()
    }
    /// Returns the id that the next added member will get.
    pub fn next_id(&self) -> MemberId {
        MemberId(self.next_id)
    }
    /// Returns whether `id` is a former member. Messages from such members are rejected.
    pub fn was_removed(&self, id: MemberId) -> bool {
        id.0 < self.next_id && !self.members.contains_key(&id)
    }

    /// Returns a message that explains why `change` is invalid, or `None` if it is valid.
    pub fn rejection_reason(&self, change: &Change) -> Option<String> {
        match change {
            Change::AddLearner { address, .. } if address.is_empty() || address.len() > MAX_ADDRESS_BYTES => {
                Some(format!("an address must have 1 to {MAX_ADDRESS_BYTES} bytes"))
            }
            Change::AddLearner { .. } if self.members.len() > MAX_VOTERS => {
                Some(format!("the group has the maximum of {} members; remove one first", self.members.len()))
            }
            Change::AddLearner { replaces: Some(old), .. } if !self.members.contains_key(old) => {
                Some(format!("{old} is not a member and cannot be replaced"))
            }
            Change::AddLearner { address, replaces } => self
                .with_address(address)
                .find(|existing| Some(*existing) != *replaces)
                .map(|existing| format!("{address} is already {existing}")),
            Change::Promote(id) => match self.members.get(id) {
                Some(member) if !member.voter && self.voters().count() < MAX_VOTERS => None,
                Some(member) if !member.voter => {
                    Some(format!("the group already has the maximum of {MAX_VOTERS} voters"))
                }
                Some(_) | None => Some(format!("{id} is not a learner")),
            },
            Change::Remove(id) if !self.members.contains_key(id) => Some(format!("{id} is not a member")),
            Change::Remove(id) if self.voters().all(|voter| voter == *id) => {
                Some(format!("{id} is the only voter; add another voter first"))
            }
            Change::Remove(_) => None,
            Change::Reduce(id) => (!self.members.contains_key(id)).then(|| format!("{id} is not a member")),
        }
    }

    /// Applies a change and returns its effects on individual members. An invalid change has no effect.
    pub(crate) fn apply(&mut self, change: &Change) -> Vec<MemberUpdate> {
        if self.rejection_reason(change).is_some() {
            return Vec::new();
        }
        match change {
            Change::AddLearner { address, replaces } => {
                let id = self.next_id();
                self.next_id += 1;
                self.members.insert(id, Member { address: address.clone(), voter: false, replaces: *replaces });
                vec![MemberUpdate::AddLearner(id)]
            }
            Change::Promote(id) => {
                let member = self.members.get_mut(id).expect("the change was validated");
                (member.voter, member.replaces) = (true, None);
                vec![MemberUpdate::AddVoter(*id)]
            }
            Change::Remove(id) => {
                self.members.remove(id);
                vec![MemberUpdate::Remove(*id)]
            }
            Change::Reduce(survivor) => {
                let (was_voter, others) = (
                    self.is_voter(*survivor),
                    self.members.keys().copied().filter(|id| id != survivor).collect::<Vec<_>>(),
                );
                self.reduce_to(*survivor);
                // Promote the survivor first, so that the group has a voter after every step.
                let promotion = (!was_voter).then_some(MemberUpdate::AddVoter(*survivor));
                promotion.into_iter().chain(others.into_iter().map(MemberUpdate::Remove)).collect()
            }
        }
    }

    /// Makes `survivor` the only member and a voter, after a loss of quorum. It keeps its id, and the other ids are not
    /// reused.
    pub fn reduce_to(&mut self, survivor: MemberId) {
        self.members.retain(|id, _| *id == survivor);
        if let Some(member) = self.members.get_mut(&survivor) {
            (member.voter, member.replaces) = (true, None);
        }
    }

    /// Encodes the membership for storage in the state machine.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        out.extend_from_slice(&self.next_id.to_le_bytes());
        for (id, member) in &self.members {
            out.extend_from_slice(&id.0.to_le_bytes());
            out.push(u8::from(member.voter));
            put_address_and_replaces(&mut out, &member.address, member.replaces);
        }
        out.into()
    }

    /// Decodes the output of [`Membership::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Membership, Error> {
        let mut decoder = Decoder(bytes);
        decoder.version()?;
        let next_id = decoder.u64()?;
        let mut members = BTreeMap::new();
        while !decoder.0.is_empty() {
            let (id, voter) = (MemberId(decoder.u64()?), decoder.u8()? != 0);
            let (address, replaces) = decoder.address_and_replaces()?;
            members.insert(id, Member { address, voter, replaces });
        }
        let is_valid =
            members.keys().all(|id| id.0 > 0 && id.0 < next_id) && members.values().any(|member| member.voter);
        if is_valid { Ok(Membership { members, next_id }) } else { Err(decode_error("its ids or voters are invalid")) }
    }

    /// Panics if an invariant of the type is violated.
    pub fn check_invariants(&self) {
        assert!(self.members.keys().all(|id| id.0 > 0 && id.0 < self.next_id), "ids: {self:?}");
        assert!(self.voters().next().is_some(), "voters: {self:?}");
    }
}

impl Change {
    /// Encodes the change as the payload of an entry of kind [`crate::EntryKind::Change`].
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Change::AddLearner { address, replaces } => {
                let mut out = vec![VERSION, ADD_LEARNER];
                put_address_and_replaces(&mut out, address, *replaces);
                out
            }
            Change::Promote(id) => [&[VERSION, PROMOTE][..], &id.0.to_le_bytes()].concat(),
            Change::Remove(id) => [&[VERSION, REMOVE][..], &id.0.to_le_bytes()].concat(),
            Change::Reduce(id) => [&[VERSION, REDUCE][..], &id.0.to_le_bytes()].concat(),
        }
    }

    /// Decodes the payload of a membership change entry.
    pub fn decode(bytes: &[u8]) -> Result<Change, Error> {
        let mut decoder = Decoder(bytes);
        decoder.version()?;
        let change = match decoder.u8()? {
            ADD_LEARNER => {
                let (address, replaces) = decoder.address_and_replaces()?;
                Change::AddLearner { address, replaces }
            }
            PROMOTE => Change::Promote(MemberId(decoder.u64()?)),
            REMOVE => Change::Remove(MemberId(decoder.u64()?)),
            REDUCE => Change::Reduce(MemberId(decoder.u64()?)),
            other => return Err(decode_error(&format!("step {other} is unknown; use a newer release"))),
        };
        if decoder.0.is_empty() { Ok(change) } else { Err(decode_error("it has trailing bytes")) }
    }
}

fn put_address_and_replaces(out: &mut Vec<u8>, address: &str, replaces: Option<MemberId>) {
    out.extend_from_slice(&replaces.map_or(0, |id| id.0).to_le_bytes());
    let len = u16::try_from(address.len()).expect("addresses are bounded");
    out.extend_from_slice(&len.to_le_bytes());
    out.extend_from_slice(address.as_bytes());
}

fn decode_error(reason: &str) -> Error {
    Error::BadMembership { why: reason.to_owned() }
}

struct Decoder<'a>(&'a [u8]);

impl<'a> Decoder<'a> {
    fn slice(&mut self, len: usize) -> Result<&'a [u8], Error> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or_else(|| decode_error("it is truncated"))?;
        self.0 = rest;
        Ok(taken)
    }
    fn u8(&mut self) -> Result<u8, Error> {
        Ok(self.slice(1)?[0])
    }
    fn u64(&mut self) -> Result<u64, Error> {
        Ok(u64::from_le_bytes(self.slice(8)?.try_into().expect("eight bytes")))
    }
    fn version(&mut self) -> Result<(), Error> {
        match self.u8()? {
            VERSION => Ok(()),
            other => Err(decode_error(&format!(
                "it has version {other}, but this release supports {VERSION}; use a newer release"
            ))),
        }
    }
    fn address_and_replaces(&mut self) -> Result<(String, Option<MemberId>), Error> {
        let replaces = Some(MemberId(self.u64()?)).filter(|id| id.0 != 0);
        let len = u16::from_le_bytes(self.slice(2)?.try_into().expect("two bytes"));
        let address = self.slice(usize::from(len))?.to_vec();
        Ok((String::from_utf8(address).map_err(|_| decode_error("an address is not UTF-8"))?, replaces))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three_voters() -> Membership {
        Membership::founding((1..=3).map(|id| (MemberId(id), format!("m{id}:9202"))))
    }

    fn add(address: &str, replaces: Option<u64>) -> Change {
        Change::AddLearner { address: address.to_owned(), replaces: replaces.map(MemberId) }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn member_ids_are_not_reused() {
        let mut members = three_voters();
        assert_eq!(members.apply(&add("m4:9202", None)), [MemberUpdate::AddLearner(MemberId(4))]);
        assert_eq!(members.apply(&Change::Remove(MemberId(4))), [MemberUpdate::Remove(MemberId(4))]);
        assert!(members.was_removed(MemberId(4)) && !members.was_removed(MemberId(5)));
        assert_eq!(members.apply(&add("m4:9202", None)), [MemberUpdate::AddLearner(MemberId(5))]);
        members.check_invariants();
        let removals = [1, 3, 5].map(|id| MemberUpdate::Remove(MemberId(id)));
        assert_eq!(members.apply(&Change::Reduce(MemberId(2))), removals);
        assert_eq!((members.next_id(), members.voters().collect::<Vec<_>>()), (MemberId(6), vec![MemberId(2)]));
    }

    #[test]
    fn replacement_shares_the_address_until_the_old_member_is_removed() {
        let mut members = three_voters();
        assert!(
            members
                .rejection_reason(&add("m2:9202", None))
                .expect("the address is in use")
                .contains("is already member-2")
        );
        let new = members.next_id();
        assert_eq!(members.apply(&add("m2:9202", Some(2))), [MemberUpdate::AddLearner(new)]);
        assert_eq!(members.with_address("m2:9202").count(), 2);
        assert_eq!(members.apply(&Change::Remove(MemberId(2))), [MemberUpdate::Remove(MemberId(2))]);
        assert_eq!(members.apply(&Change::Promote(new)), [MemberUpdate::AddVoter(new)]);
        assert_eq!(members.voters().collect::<Vec<_>>(), [1, 3, 4].map(MemberId));
        assert_eq!(members.member(new).expect("the member exists").replaces, None);
    }

    #[test]
    fn invalid_changes_are_rejected_without_effect() {
        let mut members = three_voters();
        for change in [
            add("", None),
            add("x:1", Some(9)),
            Change::Promote(MemberId(1)),
            Change::Promote(MemberId(7)),
            Change::Remove(MemberId(7)),
        ] {
            assert!(members.rejection_reason(&change).is_some(), "{change:?}");
            assert_eq!(members.apply(&change), []);
        }
        assert_eq!(members, three_voters());
        let mut single = Membership::founding([(MemberId(1), "a:1".to_owned())]);
        assert!(single.apply(&Change::Remove(MemberId(1))).is_empty());
        for n in 1..=7 {
            assert!(!single.apply(&add(&format!("b:{n}"), None)).is_empty());
        }
        assert!(single.rejection_reason(&add("c:1", None)).expect("the group is full").contains("has the maximum of"));
    }

    #[test]
    fn golden_bytes() {
        let mut members = Membership::founding([(MemberId(1), "a:1".to_owned())]);
        members.apply(&add("a:1", Some(1)));
        let expected = concat!(
            "01",
            "0300000000000000",
            "0100000000000000",
            "01",
            "0000000000000000",
            "0300613a31",
            "0200000000000000",
            "00",
            "0100000000000000",
            "0300613a31",
        );
        assert_eq!(hex(&members.encode()), expected);
        assert_eq!(Membership::decode(&members.encode()).expect("the encoding is valid"), members);
        assert_eq!(hex(&add("a:1", None).encode()), "010100000000000000000300613a31");
        assert_eq!(hex(&Change::Promote(MemberId(2)).encode()), "01020200000000000000");
        assert_eq!(hex(&Change::Remove(MemberId(2)).encode()), "01030200000000000000");
        assert_eq!(hex(&Change::Reduce(MemberId(2)).encode()), "01040200000000000000");
    }

    #[test]
    fn truncated_encodings_are_rejected() {
        let two = MemberId(2);
        for change in [add("a:1", Some(2)), Change::Promote(two), Change::Remove(two), Change::Reduce(two)] {
            let bytes = change.encode();
            assert_eq!(Change::decode(&bytes).expect("the encoding is valid"), change);
            (0..bytes.len()).for_each(|len| assert!(Change::decode(&bytes[..len]).is_err(), "{change:?} at {len}"));
        }
        assert!(Change::decode(&[1, 9]).expect_err("the change type is unknown").to_string().contains("newer release"));
        assert!(Membership::decode(&[2]).is_err() && Membership::decode(&[]).is_err());
    }
}
