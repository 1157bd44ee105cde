//! Journaled groups and disabled users on plaintext connections that are already open.

use super::asserted_groups::{in_groups, login_as, names, team_file};
use crate::files::world::{Mount, TIMEOUT, World, assert_fails};
use client::files::{Entry, Reason};
use testkit::eventually_async;

/// Only a change to the user table can end a worker's cached permission during the test.
const LASTING_PERMISSIONS: &str = "goosefs.master.right.lifetime=1h";

/// Reads from the worker, without a lookup at the master.
async fn worker_serves(mount: &Mount, file: &Entry) -> bool {
    let reader = mount.fs.open_pinned(file.status.clone()).expect("opened");
    reader.read_at(0, file.status.length).await.is_ok()
}

async fn assert_admitted(mount: &Mount, file: &Entry) {
    mount.entry("team/file").await;
    // A streamed listing uses gRPC.
    assert_eq!(mount.fs.list_all(&mount.at("team")).await.expect("listed").len(), 1);
    eventually_async(TIMEOUT, || worker_serves(mount, file)).await;
}

async fn assert_refused(mount: &Mount, file: &Entry) {
    assert_fails(mount.files.entry(&mount.at("team/file")).await, Reason::Denied);
    assert!(mount.fs.list_all(&mount.at("team")).await.is_err());
    eventually_async(TIMEOUT, || async { !worker_serves(mount, file).await }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_changes_reach_open_connections_and_cached_permissions() {
    let world = World::start_with(&[LASTING_PERMISSIONS]).await;
    let file = team_file(&world.s3).await;
    for ann in [login_as(&world, "ann"), in_groups(&world.s3, "ann", "100")] {
        assert_refused(&ann, &file).await;
        world.s3.fs.add_to_group("34567", &names("ann")).await.expect("added");
        assert_admitted(&ann, &file).await;
        world.s3.fs.remove_from_group("34567", &names("ann")).await.expect("removed");
        assert_refused(&ann, &file).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabling_ends_impersonation_of_and_by_the_user() {
    let rule = "goosefs.master.security.impersonation.portal.groups=34567";
    let world = World::start_with(&[LASTING_PERMISSIONS, rule]).await;
    let file = team_file(&world.s3).await;
    world.s3.fs.add_to_group("34567", &names("ann")).await.expect("added");
    let ann = login_as(&world, "portal").as_user("ann");
    assert_admitted(&ann, &file).await;
    for user in ["ann", "portal"] {
        world.s3.fs.disable_user(user).await.expect("disabled");
        assert_refused(&ann, &file).await;
        world.s3.fs.enable_user(user).await.expect("enabled");
        assert_admitted(&ann, &file).await;
    }
}
