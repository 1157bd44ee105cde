//! Golden bytes of the entries and records of sessions, locks and retained generations.

use super::*;
use crate::fence::{Fence, fence_key};
use crate::retention::FormerPlace;
use crate::tests::world::World;

#[test]
fn session_entries_and_records_are_pinned() {
    let (id, inode, range) = (SessionId(300), InodeId(9), LockRange { first: 1, last: u64::MAX });
    let lock = Lock { owner: LockOwner { kind: LockKind::Posix, id: 4 }, is_exclusive: true, range, pid: 5 };
    let ops = [
        SessionOp::Open { description: "h:/m".into(), timeout_ms: 2_000 },
        SessionOp::Close,
        SessionOp::Lock { inode, lock },
        SessionOp::Unlock { inode, owner: LockOwner { kind: LockKind::Flock, id: 4 }, range },
        SessionOp::Fenced(NativeOp::Seal(ContainerId(5), Completion::default())),
    ];
    let mut text = ops.map(|op| line("entry", &entry(Op::Session(id, op)))).concat();
    text += &line("session", &Session { user: "u".into(), description: "h:/m".into(), timeout_ms: 2_000 });
    text += &line("locks", &InodeLocks(vec![HeldLock { session: id, lock, user: "u".into() }]));

    let ancestors =
        vec![AncestorAccess { owner: "o".into(), group: "g".into(), mode: Mode::new(0o750), acl: types::Acl::EMPTY }];
    let placement = Placement { path: path("/a"), mount: MountId(1), key: "a/".into() };
    text += &line("former-place", &FormerPlace { placement, ancestors: ancestors.clone() });
    let mut retained = Inode::clone(&World::native("/a").status("/a").spot.inode);
    retained.extend(|extension| extension.retention = Some(Retention { ancestors, has_grace: true }));
    text += &line("inode-retained", &retained);
    for key in [session::session_key(id), lock::locks_key(inode), retention::former_place_key(inode)] {
        text += &format!("key {}\n", hex(&key));
    }
    let held = InodeLocks(vec![HeldLock { session: id, lock, user: "u".into() }]);
    text += &line("fence", &Fence { session: id, locks: [].into() });
    text += &line("fence-ended", &Fence { session: id, locks: [(inode, held)].into() });
    text += &format!("key {}\n", hex(&fence_key(IntentId(7))));
    expect_file!["../../../golden/sessions.txt"].assert_eq(&text);
}
