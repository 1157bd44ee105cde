//! The `group` file in the journal directory: this member's id, the founders, and each known peer's disk id.
//!
//! A known member that presents a different disk is rejected. Current membership is in the replicated state. Layout:
//! design/formats/journal.md.

use crate::record_file;
use journal::{MAX_VOTERS, MemberId, Membership};
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "group";
const MAGIC: &str = "goosefs-group-1";

/// The reason why a group file cannot be used.
#[derive(thiserror::Error, Debug)]
pub enum GroupError {
    #[error("cannot {verb} {}: {source}; {}", path.display(), types::remedy(source))]
    Io { verb: &'static str, path: PathBuf, source: io::Error },
    #[error("{} is damaged ({what}); restore this master's own copy, because the file differs between masters", path.display())]
    Damaged { path: PathBuf, what: &'static str },
    #[error("{} begins with {found:?}, but this release supports {MAGIC:?}; use a newer release", path.display())]
    Newer { path: PathBuf, found: String },
    #[error(
        "{member} ({address}) has a different disk than before: its journal was reformatted or replaced, so counting \
         its vote could lose acknowledged changes. Restore its old journal; or format it with `goosefs formatMaster \
         --force --join`, start it, and run `goosefs fsadmin journal quorum replace -address {address}`"
    )]
    OtherDisk { member: MemberId, address: String },
}

/// The sorted addresses of the group's founders. The first one is member 1.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Founders(Vec<(MemberId, String)>);

impl Founders {
    /// Assigns member ids to the addresses, regardless of their order. The error is a clause that explains why they
    /// cannot form a group.
    pub fn new(addresses: &[String]) -> Result<Founders, String> {
        let mut sorted = addresses.to_vec();
        sorted.sort();
        if let Some(duplicate) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(format!("{} is listed twice; list each master once", duplicate[0]));
        }
        if sorted.len() > MAX_VOTERS {
            return Err(format!(
                "{} masters are too many; the limit is {MAX_VOTERS}, and three or five are recommended",
                sorted.len()
            ));
        }
        Ok(Founders((1..).map(MemberId).zip(sorted).collect()))
    }

    pub fn iter(&self) -> impl Iterator<Item = (MemberId, &str)> {
        self.0.iter().map(|(id, address)| (*id, address.as_str()))
    }
    pub fn addresses(&self) -> Vec<String> {
        self.0.iter().map(|(_, address)| address.clone()).collect()
    }
    pub fn address(&self, id: MemberId) -> Option<&str> {
        self.iter().find(|(other, _)| *other == id).map(|(_, address)| address)
    }
    /// Returns the membership before the first log entry.
    pub fn membership(&self) -> Membership {
        Membership::founding(self.iter().map(|(id, address)| (id, address.to_owned())))
    }
    pub fn id(&self, address: &str) -> Option<MemberId> {
        self.iter().find(|(_, other)| *other == address).map(|(id, _)| id)
    }
}

/// The id of a master that waits to join a group.
const UNASSIGNED: MemberId = MemberId(0);

/// The contents of the group file.
#[derive(Debug)]
pub struct Group {
    path: PathBuf,
    pub own_id: MemberId,
    /// Identifies this member's journal. Each format generates a new id.
    pub disk_id: u128,
    pub founders: Founders,
    /// The disk id of each member that this one has completed a handshake with.
    peer_disks: Vec<(MemberId, u128)>,
}

impl Group {
    /// Writes the file of a new member.
    pub fn create(dir: &Path, own_id: MemberId, founders: Founders, disk: u128) -> Result<Group, GroupError> {
        let group = Group { path: dir.join(FILE), own_id, disk_id: disk, founders, peer_disks: Vec::new() };
        group.save()?;
        Ok(group)
    }

    /// Writes the file of a master that will join a group. A leader later supplies the founders and the member id.
    pub fn create_waiting(dir: &Path, disk: u128) -> Result<Group, GroupError> {
        Group::create(dir, UNASSIGNED, Founders(Vec::new()), disk)
    }

    /// Returns whether this master waits to join a group.
    pub fn is_waiting(&self) -> bool {
        self.own_id == UNASSIGNED
    }

    /// Permanently adopts the member id that a leader has assigned.
    pub fn admit(&mut self, own_id: MemberId, founders: Founders) -> Result<(), GroupError> {
        assert!(self.is_waiting(), "a member id never changes");
        (self.own_id, self.founders) = (own_id, founders);
        self.save().inspect_err(|_| self.own_id = UNASSIGNED)
    }

    /// Removes the file of an earlier group, if there is one.
    pub fn remove(dir: &Path) -> Result<(), GroupError> {
        let path = dir.join(FILE);
        record_file::remove(&path).map_err(|source| GroupError::Io { verb: "remove", path, source })
    }

    /// Reads the file. Returns None if the journal belongs to a single master.
    pub fn open(dir: &Path) -> Result<Option<Group>, GroupError> {
        let path = dir.join(FILE);
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) if source.kind() == io::ErrorKind::InvalidData => {
                return Err(GroupError::Damaged { path, what: "it is not valid text" });
            }
            Err(source) => return Err(GroupError::Io { verb: "read", path, source }),
        };
        parse(path, &text).map(Some)
    }

    /// Durably records the disk id of `member`. Fails if a different disk id is already recorded for it.
    ///
    /// - `address`: the member's address, for the error message.
    pub fn record_peer_disk(&mut self, member: MemberId, disk: u128, address: &str) -> Result<(), GroupError> {
        match self.peer_disks.iter().find(|(known, _)| *known == member) {
            Some((_, known)) if *known == disk => return Ok(()),
            Some(_) => {
                let address = address.to_owned();
                return Err(GroupError::OtherDisk { member, address });
            }
            None => {}
        }
        self.peer_disks.push((member, disk));
        self.peer_disks.sort_unstable();
        self.save().inspect_err(|_| self.peer_disks.retain(|(known, _)| *known != member))
    }

    fn text(&self) -> String {
        let mut text = format!("{MAGIC}\nown {} {:032x}\n", self.own_id.0, self.disk_id);
        for (id, address) in self.founders.iter() {
            writeln!(text, "member {} {address}", id.0).expect("writing to a String cannot fail");
        }
        for (id, disk) in &self.peer_disks {
            writeln!(text, "met {} {disk:032x}", id.0).expect("writing to a String cannot fail");
        }
        text
    }

    /// Replaces the file atomically.
    fn save(&self) -> Result<(), GroupError> {
        let path = self.path.clone();
        record_file::replace(&path, &self.text()).map_err(|source| GroupError::Io { verb: "replace", path, source })
    }
}

fn parse(path: PathBuf, text: &str) -> Result<Group, GroupError> {
    let first = text.lines().next().unwrap_or_default();
    if first != MAGIC && first.starts_with("goosefs-group-") {
        return Err(GroupError::Newer { found: first.to_owned(), path });
    }
    let Some(text) = record_file::verify(text).filter(|_| first == MAGIC) else {
        return Err(GroupError::Damaged { path, what: "its checksum is wrong" });
    };
    let (mut own_id, mut founders, mut peer_disks) = (None, Vec::new(), Vec::new());
    for line in text.lines().skip(1) {
        let mut words = line.split(' ');
        let (kind, number, value) = (words.next(), words.next(), words.next());
        let id = number.and_then(|number| number.parse().ok()).map(MemberId);
        let disk = || value.and_then(|value| u128::from_str_radix(value, 16).ok());
        match (kind, id) {
            (Some("own"), Some(id)) => own_id = disk().map(|disk| (id, disk)),
            (Some("member"), Some(id)) => founders.extend(value.map(|address| (id, address.to_owned()))),
            (Some("met"), Some(id)) => peer_disks.extend(disk().map(|disk| (id, disk))),
            _ => return Err(GroupError::Damaged { path, what: "a line cannot be parsed" }),
        }
    }
    let Some((own_id, disk)) = own_id else {
        return Err(GroupError::Damaged { path, what: "this member's id is missing" });
    };
    Ok(Group { path, own_id, disk_id: disk, founders: Founders(founders), peer_disks })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founders() -> Founders {
        let list = ["c:9202", "a:9202", "b:9202"].map(str::to_owned);
        Founders::new(&list).expect("three masters")
    }

    #[test]
    fn founders_are_numbered_in_address_order() {
        let founders = founders();
        assert_eq!(founders.addresses(), ["a:9202", "b:9202", "c:9202"]);
        assert_eq!((founders.id("b:9202"), founders.id("d:9202")), (Some(MemberId(2)), None));
        let duplicate = Founders::new(&["a:1".to_owned(), "a:1".to_owned()]).expect_err("a duplicate is rejected");
        assert!(duplicate.contains("a:1 is listed twice"), "{duplicate}");
    }

    #[test]
    fn file_round_trips_and_a_changed_peer_disk_is_rejected() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(Group::open(dir.path()).expect("readable").is_none(), "a single master has no group file");
        let mut group = Group::create(dir.path(), MemberId(2), founders(), 0xabc).expect("written");
        group.record_peer_disk(MemberId(1), 7, "a:9202").expect("a new member is recorded");
        group.record_peer_disk(MemberId(1), 7, "a:9202").expect("the same disk is accepted");
        let text = std::fs::read_to_string(dir.path().join(FILE)).expect("written");
        let golden = "goosefs-group-1\nown 2 00000000000000000000000000000abc\nmember 1 a:9202\nmember 2 b:9202\nmember 3 \
                      c:9202\nmet 1 00000000000000000000000000000007\ncrc32c ";
        assert!(text.starts_with(golden), "a change here is a change of the format: {text}");
        let mut reopened = Group::open(dir.path()).expect("readable").expect("the file exists");
        assert_eq!((reopened.own_id, reopened.disk_id, &reopened.founders), (MemberId(2), 0xabc, &founders()));
        let error = reopened.record_peer_disk(MemberId(1), 8, "a:9202").expect_err("another disk").to_string();
        assert!(error.starts_with("member-1 (a:9202) has a different disk"), "{error}");
    }

    #[test]
    fn waiting_master_stores_its_assigned_id() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut group = Group::create_waiting(dir.path(), 0xabc).expect("written");
        assert!(group.is_waiting());
        group.admit(MemberId(4), founders()).expect("written");
        let reopened = Group::open(dir.path()).expect("readable").expect("the file exists");
        assert_eq!((reopened.own_id, reopened.disk_id, &reopened.founders), (MemberId(4), 0xabc, &founders()));
        assert!(!reopened.is_waiting());
    }

    #[test]
    fn any_corruption_or_truncation_is_detected() {
        let dir = tempfile::tempdir().expect("a directory");
        Group::create(dir.path(), MemberId(2), founders(), 5).expect("written");
        let path = dir.path().join(FILE);
        let text = std::fs::read(&path).expect("written");
        for (offset, bit) in (0..text.len() - 1).flat_map(|offset| [(offset, 1), (offset, 0x80)]) {
            let mut corrupt = text.clone();
            corrupt[offset] ^= bit;
            std::fs::write(&path, &corrupt).expect("written");
            let error = Group::open(dir.path()).expect_err("damaged");
            assert!(matches!(error, GroupError::Damaged { .. } | GroupError::Newer { .. }), "byte {offset}: {error}");
        }
        for length in 0..text.len() - 1 {
            std::fs::write(&path, &text[..length]).expect("written");
            assert!(Group::open(dir.path()).is_err(), "cut to {length} bytes");
        }
        std::fs::write(&path, "goosefs-group-2\n").expect("written");
        assert!(Group::open(dir.path()).expect_err("newer").to_string().contains("use a newer release"));
    }
}
