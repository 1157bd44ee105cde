//! Golden bytes of the entries and records of remembered rights.

use super::*;
use crate::rights::{Priority, TableHolder};

#[test]
fn rights_entries_and_records_are_pinned() {
    let table = TableId(9);
    let since = UnixMs(8);
    let limit = RightsLimit::default();
    let access = Access { owner: "u".into(), group: "g".into(), mode: Mode::new(0o700), acl: types::Acl::EMPTY };
    let rights =
        Remembered { access, is_directory: true, follows_store: false, table: Some(table), since, needs_lookup: true };
    let mut text = line("remembered", &rights);
    text += &line("usage", &RightsUsage { entries: 3, owner_only_tables: 2, limit });
    for (holder, priority) in [
        (TableHolder::Loaded(InodeId(7)), Priority::Ordinary),
        (TableHolder::Forgotten(table, name()), Priority::Private),
    ] {
        text += &line("table", &RightsTable { holder, entries: 3, priority, is_owner_only: true });
    }
    let change = AccessChange::Attributes(crate::tests::world::attributes("/a"));
    for op in [
        RightsOp::SetLimit(limit),
        RightsOp::Forget { top: path("/a"), inodes: vec![InodeId(7)] },
        RightsOp::Review { table, key: "a/".into(), reviews: vec![Review { name: name(), since, is_absent: true }] },
        RightsOp::Clear(table),
        RightsOp::Change { table, names: vec![name()], change },
        RightsOp::Grant(Grant {
            path: path("/a"),
            owner: "u".into(),
            group: "g".into(),
            reader_users: vec!["r".into()],
            reader_groups: vec!["s".into()],
        }),
        RightsOp::Inherit { directory: InodeId(6), inodes: vec![InodeId(7)] },
        RightsOp::ConfirmAbsent(PendingLookup { table, name: name(), since }),
    ] {
        text += &line("entry", &entry(op.into()));
    }
    expect_file!["../../../golden/rights.txt"].assert_eq(&text);
}
