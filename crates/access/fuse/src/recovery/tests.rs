//! Continues from the log of a daemon of release 0.3.0. `tests/python/upgrade/mount_records.py` has its workload.

use super::record::{EditRecord, HandleRecord, Identity, ListingRecord, LocksRecord};
use super::*;
use crate::channel::RECORDS;
use crate::edit::Edit;
use crate::node::Link;
use std::fs::File;

const LOG: &str = "../../goosefs/tests/fixtures/0.3.0/mount-records.bin";
const LOG_OF_EDITS: &str = "../../goosefs/tests/fixtures/0.3.0/mount-edits.bin";

struct OpenFile {
    node_id: u64,
    link: Link,
    entry: Entry,
    handle_id: u64,
    handle: HandleRecord,
}

fn recover(log: &str) -> Records {
    let (channel, _supervisor) = Channel::pair().unwrap();
    let mut kept = HashMap::from([(RECORDS.to_owned(), File::open(log).unwrap().into())]);
    let (records, root) = Records::open(Arc::new(channel), &mut kept, None, Kind::Mount).unwrap();
    assert!(root.status.folder && root.status.path.is_root());
    records
}

fn value<T: Message + Default>(records: &Records, kind: Kind, id: u64) -> T {
    records.values(kind).unwrap().into_iter().find(|(found, _)| *found == id).expect("the record exists").1
}

fn open_file(records: &Records, path: &str) -> OpenFile {
    let mut files = records.values::<HandleRecord>(Kind::Handle).unwrap().into_iter().map(|(handle_id, handle)| {
        let node: NodeRecord = value(records, Kind::Node, handle.node);
        let entry = Entry::from_bytes(&node.entry).unwrap();
        OpenFile { node_id: handle.node, link: node.link(), entry, handle_id, handle }
    });
    files.find(|file| file.entry.status.path.as_str() == path).expect("the file is open")
}

#[test]
fn the_identity_and_open_files_of_an_earlier_release_are_recovered() {
    let records = recover(LOG);
    assert_eq!(records.epoch, 2);
    let unlinked = open_file(&records, "/unlinked");
    assert!(unlinked.link == Link::Unlinked && !unlinked.handle.is_writable);
    assert_eq!(unlinked.entry.status.length, 3);
    assert_eq!(value::<Identity>(&records, Kind::Identity, 0).user, unlinked.entry.status.owner);
    let listing: ListingRecord = value(&records, Kind::Listing, open_file(&records, "/").handle_id);
    assert_eq!(listing.sent, ["appended", "locked", "rewritten"]);
}

#[test]
fn uncommitted_changes_of_an_earlier_release_are_recovered() {
    let records = recover(LOG);
    for (path, start, is_append) in [("/appended", 3, true), ("/rewritten", 0, false)] {
        let file = open_file(&records, path);
        assert!(file.link == Link::Current && file.handle.is_writable, "{path}");
        let edit: EditRecord = value(&records, Kind::Edit, file.node_id);
        assert_eq!(edit.base, file.entry.status.file.container().0, "{path}");
        assert_eq!((edit.start, edit.only_appends, edit.overwrites), (start, is_append, !is_append), "{path}");
        assert!(edit.spool_file.is_some() && edit.dirty_length.is_some() && !edit.is_unspooled, "{path}");
    }
}

#[test]
fn locks_of_an_earlier_release_keep_their_session() {
    let records = recover(LOG);
    let file = open_file(&records, "/locked");
    let locks: LocksRecord = value(&records, Kind::Locks, file.entry.inode.0);
    let [holder] = locks.holders[..] else { panic!("expected one holder: {locks:?}") };
    assert!(holder.is_flock && holder.is_exclusive);
    assert_eq!(holder.handle, file.handle_id);
    assert_eq!(records.session(), Some(SessionId(holder.session.into())));
}

#[test]
fn every_kind_of_edit_is_recorded_again_as_an_earlier_release_did() {
    let records = recover(LOG_OF_EDITS);
    let data_ends = [
        ("/appended", 12),
        ("/created", 0),
        ("/extended", 3),
        ("/patched", 3),
        ("/ranges", 3),
        ("/rewritten", 5),
        ("/shortened", 2),
        ("/synced", 3),
    ];
    for (path, end) in data_ends {
        let file = open_file(&records, path);
        let old: EditRecord = value(&records, Kind::Edit, file.node_id);
        let edit = Edit::from_record((&file.entry).into(), &old, end).expect(path);
        let dirty_length = old.dirty_length.map(|length| length.max(end));
        edit.check_invariants(dirty_length);
        let new = EditRecord { spool_file: old.spool_file.clone(), ..edit.to_record(dirty_length, path == "/ranges") };
        assert_eq!(new.encode_to_vec(), old.encode_to_vec(), "{path}");
    }
    let streamed = open_file(&records, "/streamed");
    let record = value(&records, Kind::Edit, streamed.node_id);
    assert!(Edit::from_record((&streamed.entry).into(), &record, 0).is_none());
}
