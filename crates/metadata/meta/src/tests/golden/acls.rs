//! Golden bytes of the entries and records that hold ACLs.

use super::*;
use crate::retention::FormerPlace;
use crate::tests::world::{World, user};
use types::{Acl, AclAction, AclChange, AclEntry};

#[test]
fn acl_entries_and_records_are_pinned() {
    let entries = AclEntry::parse_list("u::7,u:a:6,g::5,g:b:4,m::3,o::2,d:u:c:X").unwrap();
    let change = AclChange::new(AclAction::Modify, entries);
    let (mode, acl) = change.apply(Mode::new(0), &Acl::EMPTY, true).unwrap();
    let set = SetAcl { path: path("/a"), change: change.clone(), recursive: true };
    let creation = Creation { unmasked_mode: Some(Mode::new(0o777)), takes_directory_group: true };
    let file = CreateFile { path: path("/a"), block_bytes: 4, recursive: true, mode, write_type: None };
    let directory = CreateDirectory { path: path("/a"), recursive: true, allow_exists: false, mode };
    let spec = JobSpec::new(JobWork::SetAcl(change.clone()));
    let ops = [
        Op::Native(NativeOp::SetAcl(set.clone())),
        Op::Native(NativeOp::BeginWith(BeginGeneration { file, condition: Condition::Any, headers: None }, creation)),
        Op::Native(NativeOp::CreateDirectoryWith(directory, creation)),
        Op::Job(Box::new(JobOp::Submit { token: OperationId(1), spec, paths: vec![path("/a")] })),
        Op::Job(Box::new(JobOp::SetAcl { inode: InodeId(9), change })),
    ];
    let mut text = ops.map(|op| line("entry", &entry(op))).concat();

    let change = Box::new(AccessChange::Acl(set));
    let kind = IntentKind::ChangeAccess { key: "a".into(), inode: InodeId(9), caller: user("u"), change };
    let intent =
        Intent { id: IntentId(7), mount: MountId(1), attempt: Attempt(1), operation: None, opened: AgeMs(2), kind };
    text += &line("intent", &intent);
    let ancestors = vec![AncestorAccess { owner: "o".into(), group: "g".into(), mode, acl: acl.clone() }];
    let placement = Placement { path: path("/a"), mount: MountId(1), key: "a/".into() };
    text += &line("former-place", &FormerPlace { placement, ancestors: ancestors.clone() });
    let mut inode = Inode::clone(&World::native("/a").status("/a").spot.inode);
    inode.extend(|extension| {
        extension.acl = acl;
        extension.retention = Some(Retention { ancestors, has_grace: true });
    });
    text += &line("inode", &inode);
    expect_file!["../../../golden/acls.txt"].assert_eq(&text);
}
