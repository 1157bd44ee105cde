//! Sessions and their locks across a change of the leader.

use crate::group::support::{Group, TIMEOUT};
use crate::support::path;
use client::files::{Lock, LockKind, LockOutcome, LockOwner, Lookup, Reason, SessionId};
use client::{FileSystem, MakeDirectory};
use std::time::{Duration, Instant};

const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_a_failover_and_the_new_leader_expires_its_session() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::start(dir.path(), &[]);
    let files = FileSystem::connect(group.client_config()).await.expect("connected").files();
    let inode = files.make_directory(&path("/dir"), MakeDirectory::default()).await.expect("created").inode;
    let [holder, waiter] = [(); 2].map(|()| files.session(SessionId::random()));
    waiter.open("waiter", Duration::from_secs(600)).await.expect("opened");
    holder.open("holder", SESSION_TIMEOUT).await.expect("opened");
    let lock = Lock { owner: LockOwner { kind: LockKind::Flock, id: 1 }, is_exclusive: true, range: 0..=0, pid: 1 };
    assert!(matches!(holder.lock(inode, &lock).await.expect("answered"), LockOutcome::Granted(_)));

    group.kill9(group.leader());
    let failed_at = Instant::now();
    assert!(matches!(waiter.lock(inode, &lock).await.expect("answered"), LockOutcome::Refused));
    assert_eq!(waiter.conflict(inode, &lock, SESSION_TIMEOUT + TIMEOUT).await.expect("answered"), None);
    assert!(failed_at.elapsed() >= SESSION_TIMEOUT, "the new leader gives the session a full timeout");
    assert!(matches!(waiter.lock(inode, &lock).await.expect("answered"), LockOutcome::Granted(_)));
    let listed = group.run(&["fsadmin", "locks"]);
    assert!(["/dir", "flock", "exclusive", "0-EOF", "waiter"].iter().all(|cell| listed.contains(cell)), "{listed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_are_unsupported_while_an_absent_master_holds_the_feature_level_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::format(dir.path(), &[]);
    (0..2).for_each(|n| group.start_master(n));
    group.leader();
    let session = FileSystem::connect(group.client_config()).await.expect("connected").files().session(SessionId(1));
    let error = session.open("mount", SESSION_TIMEOUT).await.expect_err("the level is too low");
    assert_eq!(error.reason(), Reason::Unsupported, "{error}");
    session.hold_entry(&path("/"), Lookup::default()).await.expect("a lookup needs no session");
}
