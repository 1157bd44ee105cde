//! Calls every RPC in the proto files as a user without permission, over gRPC and the native protocol.
//!
//! A refused call must leave the cluster unchanged and send no request to the under store.

mod call;
mod native;
mod secured;
mod table;

use crate::group::support::{Group, TIMEOUT};
use crate::support::{BUCKET, Bucket, path, read_all};
use call::{Ports, Row};
use client::files::{Begin, Draft};
use client::jobs::{JobKind, NewJob};
use client::{FileStatus, FileSystem, SetAttributes, WriteOptions};
use std::collections::BTreeSet;
use tonic::Code;
use types::{FreshnessPolicy, InodeId, Mode};

/// Everything belongs to root. `private` has mode 0700; `public` has 0755, and its files have 0600.
const DIRECTORIES: [&str; 2] = ["private", "public"];

/// The files of one directory. It also holds the directory `tree`, which was never listed, and the object `unloaded`.
struct Files {
    cached: FileStatus,
    cold: FileStatus,
    incomplete: FileStatus,
    cached_inode: InodeId,
    draft: Draft,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_rpc_refuses_a_user_without_permission_before_any_side_effect() {
    let dir = tempfile::tempdir().expect("a directory");
    let bucket = Bucket::start(&dir.path().join("s3"));
    // The calls go to one master, which must stay the leader on a loaded machine.
    let group = Group::start(dir.path(), &["goosefs.master.embedded.journal.election.timeout=5s"]);
    let root = FileSystem::connect(group.client_config()).await.expect("connected");
    let (private, public) = prepare(&root, &bucket).await;

    let ports = Ports::of(&group);
    let rows = table::rows(&private, &public, &bucket.namespace("other"), &ports);
    let listed: BTreeSet<String> = rows.iter().filter_map(|row| row.rpc.clone()).collect();
    let declared = declared_rpcs();
    let unmatched: Vec<_> = declared.symmetric_difference(&listed).collect();
    assert!(unmatched.is_empty(), "the proto files and permissions/table.rs differ in {unmatched:#?}");

    run(rows, &ports, &root, &bucket).await;
}

/// Makes the calls, and checks their results and that they have no effect.
async fn run(rows: Vec<Row>, ports: &Ports, root: &FileSystem, bucket: &Bucket) {
    let mut failures = Vec::new();
    let mut before = snapshot(root).await;
    for Row { label, expected, call, .. } in rows {
        bucket.proxy.reset_stats();
        let result = tokio::time::timeout(TIMEOUT, call(ports.clone())).await.expect(&label);
        if result.as_ref().map_or_else(tonic::Status::code, |()| Code::Ok) != expected {
            failures.push(format!("{label}: expected {expected:?}, got {result:?}"));
        }
        let after = snapshot(root).await;
        if bucket.proxy.stats().total_requests() > 0 {
            failures.push(format!("{label}: sent {:?} to the store", bucket.proxy.stats().requests));
        }
        if let Some((old, new)) = before.iter().zip(&after).find(|(old, new)| old != new) {
            failures.push(format!("{label}: changed {old} to {new}"));
        }
        before = after;
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Creates the files of both [`DIRECTORIES`], and a job.
async fn prepare(root: &FileSystem, bucket: &Bucket) -> (Files, Files) {
    root.create_namespace(bucket.namespace("lake")).await.expect("mounted");
    // On a slow machine, a routine recheck would count as a store request of whichever call is running.
    root.set_freshness("lake", FreshnessPolicy::Never).await.expect("set");
    root.files().staging_directory().await.expect("created");
    let private = populate(root, bucket, "private").await;
    let public = populate(root, bucket, "public").await;
    chmod(root, "/lake/private", 0o700).await;
    for file in [&public.cached, &public.cold, &public.incomplete] {
        chmod(root, file.path.as_str(), 0o600).await;
    }

    let job =
        NewJob { kind: JobKind::Free.into(), paths: vec!["/lake".to_owned()], dry_run: true, ..NewJob::default() };
    root.submit_job(job).await.expect("submitted");
    (private, public)
}

async fn populate(root: &FileSystem, bucket: &Bucket, directory: &str) -> Files {
    let file_path = |name: &str| path(&format!("/lake/{directory}/{name}"));
    let put = |name: &str| drop(bucket.store.put(BUCKET, &format!("{directory}/{name}"), b"data").expect("put"));
    ["cached", "cold", "tree/file"].into_iter().for_each(put);
    root.list_all(&path(&format!("/lake/{directory}"))).await.expect("listed");
    put("unloaded");
    read_all(root, &file_path("cached")).await.expect("read");
    drop(root.create(&file_path("incomplete"), WriteOptions::default()).await.expect("created"));
    let status = async |name| root.status(&file_path(name)).await.expect("the file exists");
    testkit::eventually_async(TIMEOUT, || async { status("cached").await.cached_percent == 100 }).await;
    let cached_inode = root.files().entry(&file_path("cached")).await.expect("the file exists").inode;
    let draft = root.files().begin(&file_path("draft"), Begin::default()).await.expect("started");
    Files {
        cached: status("cached").await,
        cold: status("cold").await,
        incomplete: status("incomplete").await,
        cached_inode,
        draft,
    }
}

async fn chmod(root: &FileSystem, file: &str, mode: u16) {
    let change = SetAttributes { mode: Some(Mode::new(mode)), ..SetAttributes::default() };
    root.set_attributes(&path(file), change).await.expect("changed");
}

/// Describes the state that a refused call could have changed, without a store request.
async fn snapshot(root: &FileSystem) -> Vec<String> {
    let mut state = vec![
        format!("{} inodes", root.metadata_report().await.expect("reported").inodes),
        format!("pins {:?}", root.pins().await.expect("listed")),
        format!("{} masters", root.master_info().await.expect("reported").members.len()),
    ];
    for mut namespace in root.namespaces().await.expect("listed") {
        let properties: BTreeSet<_> = namespace.properties.drain().collect();
        state.push(format!("{namespace:?} {properties:?}"));
    }
    for directory in DIRECTORIES {
        let entries = root.list_all(&path(&format!("/lake/{directory}"))).await.expect("listed");
        state.extend(entries.iter().map(|entry| format!("{entry:?}")));
    }
    state
}

/// Returns `/package.Service/Method` for every RPC in the proto files.
fn declared_rpcs() -> BTreeSet<String> {
    let mut rpcs = BTreeSet::new();
    for file in crate::support::files(&testkit::checkout().join("crates/common/proto/proto"), "proto") {
        let text = std::fs::read_to_string(file).expect("readable");
        let (mut package, mut service) = ("", "");
        for line in text.lines() {
            let mut words = line.split([' ', '\t', '(', '{', ';']).filter(|word| !word.is_empty());
            match (words.next(), words.next()) {
                (Some("package"), Some(name)) => package = name,
                (Some("service"), Some(name)) => service = name,
                (Some("rpc"), Some(name)) => drop(rpcs.insert(format!("/{package}.{service}/{name}"))),
                _ => {}
            }
        }
    }
    rpcs
}
