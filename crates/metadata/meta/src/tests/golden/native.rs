//! Golden bytes of the native service's entries, and of inode record version 3.

use super::*;
use crate::tests::world::World;

fn completion() -> Completion {
    Completion {
        depth: 2,
        length: 300,
        checksum: Some(Checksum { kind: 2, value: 7 }),
        locations: vec![(block(), vec![WorkerId(4)])],
        persist_after_ms: Some(5),
        etag: Some("e".into()),
        modified: Some(UnixMs(6)),
        xattrs: [("x".into(), Some(vec![1])), ("y".into(), None)].into(),
    }
}

#[test]
fn native_entries_and_records_are_pinned() {
    let (container, headers) = (ContainerId(5), Headers::from([("h".into(), "v".into())]));
    let file =
        CreateFile { path: path("/a"), block_bytes: 4, recursive: true, mode: Mode::new(0o640), write_type: None };
    let ops = [
        NativeOp::Begin(BeginGeneration {
            file,
            condition: Condition::Generation(container),
            headers: Some(headers.clone()),
        }),
        NativeOp::Seal(container, completion()),
        NativeOp::Commit(container, completion()),
        NativeOp::Abort(container),
        NativeOp::Settle(IntentId(7), Some(ufs_entry())),
        NativeOp::Discard(vec![container]),
        NativeOp::Replace(Rename { path: path("/a"), to: path("/b") }),
        NativeOp::Symlink { path: path("/a"), target: "t".into() },
        NativeOp::SetTimes { path: path("/a"), modified: Some(NewTime::Now), accessed: Some(NewTime::At(UnixMs(6))) },
        NativeOp::SetXattr(SetXattr { path: path("/a"), name: "x".into(), value: None }, XattrMode::Replace),
        NativeOp::RecordHeaders(container, headers.clone()),
        NativeOp::RemovePlaceholder(path("/a"), container),
    ];
    let mut text = ops.map(|op| line("entry", &entry(Op::Native(op)))).concat();
    let listed = TreeStep::Listed { objects: Vec::new(), next: AfterListing::Replacing(recorded_copy().version) };
    let not_empty = TreeFailure { cause: FailureCause::NotEmpty, message: "w".into() };
    text += &line("step", &entry(advance(listed, Some(not_empty))));

    let mut world = World::native("/a! /b!");
    world.run_ok("mv -f /a /b");
    text += &line("intent-replace", world.intent());
    let kind = IntentKind::Publish { path: path("/a"), key: "a".into(), container };
    text += &line("intent-publish", &Intent { kind, ..world.intent().clone() });

    let placement = Placement { path: path("/a"), mount: MountId(1), key: "a".into() };
    let draft = Draft {
        placement: placement.clone(),
        recursive: true,
        condition: Condition::Absent,
        if_absent: true,
        replaces: some_etag(),
        owner: "o".into(),
        sealed: Some((IntentId(7), completion())),
    };
    let mut inode = Inode::clone(&world.status("/a").spot.inode);
    inode.extend(|extension| {
        (extension.changed, extension.accessed, extension.implicit, extension.hidden) =
            (Some(UnixMs(1)), Some(UnixMs(2)), true, true);
        (extension.symlink, extension.etag, extension.headers) = (Some("t".into()), Some("e".into()), Some(headers));
        (extension.draft, extension.retired) = (Some(Box::new(draft)), Some(Retired { placement, since: AgeMs(900) }));
    });
    text += &line("inode-extended", &inode);
    expect_file!["../../../golden/native.txt"].assert_eq(&text);
}

#[test]
fn append_entries_and_records_are_pinned() {
    let file =
        CreateFile { path: path("/a"), block_bytes: 4, recursive: true, mode: Mode::new(0o640), write_type: None };
    let begin = BeginGeneration { file, condition: Condition::Generation(ContainerId(5)), headers: None };
    let ops = [NativeOp::BeginAppend(begin), NativeOp::SettleInDoubt(IntentId(7), ufs_entry())];
    let mut text = ops.map(|op| line("entry", &entry(Op::Native(op)))).concat();
    let mut inode = Inode::clone(&World::native("/a!").status("/a").spot.inode);
    inode.extend(|extension| (extension.origin, extension.extended_in) = (Some(ContainerId(5)), Some(InodeId(6))));
    text += &line("inode-appended", &inode);
    text += &format!("commit-operation {}\n", commit_operation(ContainerId(5)));
    expect_file!["../../../golden/appends.txt"].assert_eq(&text);
}

#[test]
fn patch_entries_and_records_are_pinned() {
    let file =
        CreateFile { path: path("/a"), block_bytes: 4, recursive: true, mode: Mode::new(0o640), write_type: None };
    let begin = BeginGeneration { file, condition: Condition::Generation(ContainerId(5)), headers: None };
    let mut text = line("entry", &entry(Op::Native(NativeOp::BeginPatch(begin))));
    let mut inode = Inode::clone(&World::native("/a!").status("/a").spot.inode);
    inode.extend(|extension| extension.patch_origin = Some(ContainerId(5)));
    text += &line("inode-patched", &inode);
    expect_file!["../../../golden/patches.txt"].assert_eq(&text);
}

#[test]
fn edits_claims_and_store_directories_are_pinned() {
    let file =
        CreateFile { path: path("/a"), block_bytes: 4, recursive: true, mode: Mode::new(0o640), write_type: None };
    let begin = BeginGeneration { file, condition: Condition::Generation(ContainerId(5)), headers: None };
    let ops = [
        Op::Native(NativeOp::BeginEdit(begin)),
        Op::Native(NativeOp::RecordStoreDirectory(MountId(1), 7)),
        Op::Session(SessionId(300), SessionOp::Claim(ContainerId(5), Completion::default())),
    ];
    let mut text = ops.map(|op| line("entry", &entry(op))).concat();
    let mut inode = Inode::clone(&World::native("/a!").status("/a").spot.inode);
    inode.extend(|extension| (extension.claimant, extension.store_directory) = (Some(SessionId(300)), Some(7)));
    text += &line("inode", &inode);
    expect_file!["../../../golden/claims.txt"].assert_eq(&text);
}

#[test]
fn a_presumed_directory_is_pinned() {
    let mut inode = Inode::clone(&World::native("/a/f!").status("/a").spot.inode);
    inode.extend(|extension| extension.presumed = true);
    expect_file!["../../../golden/presumed.txt"].assert_eq(&line("inode-presumed", &inode));
}

#[test]
fn the_time_of_a_rename_is_pinned() {
    let mut inode = Inode::clone(&World::native("/a/f!").status("/a").spot.inode);
    inode.extend(|extension| extension.renamed = Some(types::UnixMs(5)));
    expect_file!["../../../golden/renamed.txt"].assert_eq(&line("inode-renamed", &inode));
}

#[test]
fn object_changes_are_pinned() {
    let changes = vec![
        ObjectChange::Deleted { path: path("/a"), generation: Some(ContainerId(5)) },
        ObjectChange::MarkerDeleted { path: path("/a") },
        ObjectChange::Unmarked { directory: InodeId(6), is_implicit: true },
        ObjectChange::Emptied { directory: InodeId(6), is_gone: false },
    ];
    let text = line("entry", &entry(Op::Native(NativeOp::ChangeObjects(changes))));
    expect_file!["../../../golden/objects.txt"].assert_eq(&text);
}

#[test]
fn loaded_headers_are_pinned() {
    let headers = [("a".to_owned(), "b".to_owned())].into();
    let batch = vec![LoadedHeaders { container: ContainerId(5), modified: UnixMs(6), headers }];
    let text = line("entry", &entry(Op::Native(NativeOp::LoadHeaders(batch))));
    expect_file!["../../../golden/loaded_headers.txt"].assert_eq(&text);
}
