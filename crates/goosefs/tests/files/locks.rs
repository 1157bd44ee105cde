//! Sessions and their locks: conflicts, waiting, expiry, restarts, fencing and permissions.

use crate::files::world::{Mount, TIMEOUT, World, assert_fails, commit, with_write_type};
use client::files::{
    Begin, Entry, Existing, Lock, LockKind, LockOutcome, LockOwner, Lookup, Reason, Session, SessionId,
};
use client::{MakeDirectory, Remove};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};
use testkit::proxy::{Fault, Rule};
use testkit::{eventually, eventually_async};
use types::{InodeId, Mode, WriteType};

const SHORT: Duration = Duration::from_secs(2);
const ALL: RangeInclusive<u64> = 0..=u64::MAX;

pub async fn open_session(mount: &Mount, timeout: Duration) -> (SessionId, Session) {
    let id = SessionId::random();
    mount.files.session(id).open("host:/mnt", timeout).await.expect("opened");
    (id, mount.files.session(id))
}

fn posix(id: u64, is_exclusive: bool, range: RangeInclusive<u64>) -> Lock {
    Lock { owner: LockOwner { kind: LockKind::Posix, id }, is_exclusive, range, pid: 7 }
}

fn flock(is_exclusive: bool) -> Lock {
    Lock { owner: LockOwner { kind: LockKind::Flock, id: 1 }, is_exclusive, range: ALL, pid: 8 }
}

async fn is_granted(session: &Session, inode: InodeId, lock: &Lock) -> bool {
    matches!(session.lock(inode, lock).await.expect("answered"), LockOutcome::Granted(_))
}

async fn granted_entry(session: &Session, inode: InodeId) -> Option<Box<Entry>> {
    let LockOutcome::Granted(entry) = session.lock(inode, &flock(true)).await.expect("answered") else {
        panic!("the lock was refused")
    };
    entry
}

async fn applied_index(mount: &Mount) -> u64 {
    mount.fs.master_info().await.expect("answered").applied_index
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_conflict_across_sessions_and_owners_but_not_across_families() {
    let world = World::start().await;
    let mount = &world.disk;
    let inode = mount.write("file", "data").await.inode;
    let ((_, first), (_, second)) = (open_session(mount, TIMEOUT).await, open_session(mount, TIMEOUT).await);

    assert!(is_granted(&first, inode, &posix(1, true, 0..=99)).await);
    let before = applied_index(mount).await;
    for _ in 0..50 {
        assert!(!is_granted(&second, inode, &posix(1, false, 99..=100)).await);
    }
    assert!(applied_index(mount).await < before + 25, "a refusal writes no log entry");
    assert!(first.unlock(inode, posix(1, true, ALL).owner, 10..=19).await.expect("unlocked"));
    assert!(is_granted(&second, inode, &posix(1, true, 10..=19)).await);
    let conflict = first.conflict(inode, &posix(2, false, 20..=u64::MAX), Duration::ZERO).await.expect("answered");
    assert_eq!(
        conflict.map(|it| (it.is_exclusive, it.range, it.pid, it.is_same_session)),
        Some((true, 20..=99, 7, true))
    );

    assert!(is_granted(&first, inode, &flock(false)).await && is_granted(&second, inode, &flock(false)).await);
    assert!(!is_granted(&first, inode, &flock(true)).await);
    assert!(is_granted(&second, inode, &flock(true)).await, "the refused conversion dropped the shared lock");

    first.close().await.expect("closed");
    assert_fails(first.renew(&[]).await, Reason::SessionEnded);
    assert_fails(first.lock(inode, &flock(true)).await, Reason::SessionEnded);
    assert!(!second.unlock(inode, posix(1, true, ALL).owner, ALL).await.expect("unlocked"));
    let listed = mount.files.locks().await.expect("listed");
    let [file] = &listed[..] else { panic!("{listed:?}") };
    let locks: Vec<_> = file.locks.iter().map(|it| (it.kind, it.pid, it.session.as_str())).collect();
    assert_eq!((file.path.as_deref(), locks), (Some("/disk/file"), vec![(LockKind::Flock, 8, "host:/mnt")]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_rewrites_renames_syncs_and_a_master_restart() {
    let mut world = World::start().await;
    let mount = world.disk.clone();
    let inode = mount.write("file", "old").await.inode;
    let ((_, holder), (_, other)) = (open_session(&mount, TIMEOUT).await, open_session(&mount, TIMEOUT).await);
    assert!(is_granted(&holder, inode, &flock(true)).await);
    let new = mount.write("file", "newer").await;
    mount.files.rename(&mount.at("file"), &mount.at("moved"), Existing::Replace).await.expect("renamed");
    mount.delete_object("moved");
    assert_eq!(mount.names("").await, ["moved"]);
    assert_eq!(mount.synced_entry("moved").await.expect("a locked inode is kept").inode, inode);
    world.cluster.kill9_master();
    world.cluster.start_master();
    holder.renew(&[]).await.expect("renewed");
    assert!(!is_granted(&other, inode, &flock(true)).await);

    holder.unlock(inode, flock(true).owner, ALL).await.expect("unlocked");
    assert_fails(mount.synced_entry("moved").await, Reason::NotFound);
    assert!(granted_entry(&other, inode).await.is_none(), "a removed inode can be locked");
    assert_eq!(new.inode, inode);
    assert!(!is_granted(&holder, inode, &flock(false)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_wakes_waiters_and_the_next_holder_gets_the_last_generation() {
    let world = World::start().await;
    let mount = &world.s3;
    let inode = mount.write("file", "old").await.inode;
    let ((_, holder), (_, waiter)) = (open_session(mount, TIMEOUT).await, open_session(mount, TIMEOUT).await);
    assert!(is_granted(&holder, inode, &flock(true)).await);
    // These exceed the number of calls that one connection can carry.
    let wait = |waiter: Session| tokio::spawn(async move { waiter.conflict(inode, &flock(true), TIMEOUT).await });
    let waiting: Vec<_> = (0..1_100).map(|_| wait(waiter.clone())).collect();
    assert!(waiter.conflict(inode, &flock(true), Duration::from_millis(200)).await.expect("answered").is_some());
    let new = mount.write("file", "newer").await;
    assert!(!waiting.iter().any(tokio::task::JoinHandle::is_finished));
    holder.unlock(inode, flock(true).owner, ALL).await.expect("unlocked");
    for waiting in waiting {
        assert_eq!(waiting.await.expect("no panic").expect("answered"), None);
    }
    assert_eq!(granted_entry(&waiter, inode).await.expect("the file exists").status.file, new.status.file);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_session_expires_and_its_drafts_are_refused() {
    let world = World::start().await;
    let mount = &world.disk;
    let inode = mount.write("file", "old").await.inode;
    let (_, waiter) = open_session(mount, TIMEOUT).await;
    let mut stored = mount.draft("file", "late", Begin::default()).await.expect("started");
    let mut cached = mount.draft("cached", "late", with_write_type(WriteType::MustCache)).await.expect("started");
    let (id, holder) = open_session(mount, SHORT).await;
    assert!(is_granted(&holder, inode, &flock(true)).await);
    let mut renewed = Instant::now();
    for _ in 0..6 {
        assert!(waiter.conflict(inode, &flock(true), SHORT / 4).await.expect("answered").is_some());
        renewed = Instant::now();
        holder.renew(&[]).await.expect("renewed");
    }
    assert_eq!(waiter.conflict(inode, &flock(true), TIMEOUT).await.expect("answered"), None);
    assert!(renewed.elapsed() >= SHORT);
    assert_fails(holder.renew(&[]).await, Reason::SessionEnded);
    holder.hold_entry(&mount.at("file"), Lookup::default()).await.expect("a lookup needs no session");

    stored.fence(id);
    cached.fence(id);
    assert_fails(commit(stored).await, Reason::SessionEnded);
    assert_fails(commit(cached).await, Reason::SessionEnded);
    mount.assert_content("file", "old").await;
    assert_eq!(mount.names("").await, ["file"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn time_without_a_serving_master_does_not_expire_a_session() {
    let mut world = World::start().await;
    let timeout = 2 * SHORT;
    let (_, session) = open_session(&world.disk, timeout).await;
    world.cluster.pause_master();
    outlast(timeout).await;
    world.cluster.resume_master();
    outlast(SHORT / 4).await;
    session.renew(&[]).await.expect("renewed after a pause");
    world.cluster.kill9_master();
    outlast(timeout).await;
    world.cluster.start_master();
    session.renew(&[]).await.expect("renewed after a restart");
}

/// Waits until a timer of the master that has this period is due. Any call would disturb what is being tested.
async fn outlast(period: Duration) {
    let due = Instant::now() + period;
    eventually_async(period + TIMEOUT, || async { Instant::now() > due }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_holder_waits_for_a_draft_that_was_sealed_before_its_session_ended() {
    check_wait_for_sealed_draft(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grant_waits_for_a_sealed_draft_that_names_no_session() {
    check_wait_for_sealed_draft(false).await;
}

async fn check_wait_for_sealed_draft(is_fenced: bool) {
    let world = World::start().await;
    let (mount, proxy) = (&world.s3, &world.bucket.proxy);
    let inode = mount.write("file", "old").await.inode;
    let ((id, holder), (_, next)) = (open_session(mount, TIMEOUT).await, open_session(mount, TIMEOUT).await);
    assert!(is_granted(&holder, inode, &flock(true)).await);
    let mut draft = mount.draft("file", "newer", Begin::default()).await.expect("started");
    if is_fenced {
        draft.fence(id);
    }
    let (generation, held) = (draft.file(), proxy.inject(Rule::once(Fault::Late).method("PUT")));
    let committing = tokio::spawn(commit(draft));
    eventually(TIMEOUT, || proxy.hits(held) == 1);
    holder.close().await.expect("closed");

    let mut locking = tokio::spawn(async move {
        while next.conflict(inode, &flock(true), SHORT).await.expect("answered").is_some() {}
        granted_entry(&next, inode).await
    });
    tokio::time::timeout(SHORT / 4, &mut locking).await.expect_err("the grant waits for the commit");
    proxy.clear();
    committing.await.expect("no panic").expect("a sealed draft is committed");
    assert_eq!(locking.await.expect("no panic").expect("the file exists").status.file, generation);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locking_needs_access_to_the_file_and_unlocking_does_not() {
    let world = World::start().await;
    let (root, ann) = (&world.s3, world.s3.as_user("ann"));
    let (id, _) = open_session(root, TIMEOUT).await;
    let session = ann.files.session(id);
    let unlisted = MakeDirectory { mode: Mode::new(0o711), ..MakeDirectory::default() };
    root.files.make_directory(&root.at("dir"), unlisted).await.expect("created");
    let inode = root.write("dir/secret-name", "data").await.inode;
    let entry = granted_entry(&session, inode).await.expect("the file exists");
    assert!(!format!("{entry:?}").contains("secret-name"), "{entry:?}");

    for (key, closed, open) in [("dir/secret-name", 0o600, 0o644), ("dir", 0o700, 0o755)] {
        root.chmod(key, closed).await.expect("changed");
        assert_fails(session.lock(inode, &flock(false)).await, Reason::Denied);
        assert_fails(session.conflict(inode, &flock(false), Duration::ZERO).await, Reason::Denied);
        session.unlock(inode, flock(true).owner, ALL).await.expect("unlocked");
        root.chmod(key, open).await.expect("changed");
    }
    assert_fails(ann.files.locks().await, Reason::Denied);
    root.files.remove(&root.at("dir/secret-name"), Remove::default()).await.expect("removed");
    assert!(granted_entry(&session, inode).await.is_none());
}
