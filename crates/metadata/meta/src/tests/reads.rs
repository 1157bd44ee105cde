//! Namespace queries.

use super::world::*;
use crate::*;

#[test]
fn listing_is_paged_in_name_order() {
    let world = World::with("/a/ /a/1 /a/2 /a/3/ /a/10");
    let mut names = Vec::new();
    let mut after = None;
    loop {
        let page = list(&world.store, &Caller::system(), &path("/a"), after.as_ref(), 2)
            .expect("the in-memory store does not fail")
            .expect("the path exists");
        assert_eq!(page.parent.spot.path, path("/a"));
        names.extend(page.entries.iter().map(|entry| entry.spot.path.file_name().to_owned()));
        match page.next {
            Some(next) => after = Some(next),
            None => break,
        }
    }
    assert_eq!(names, ["1", "10", "2", "3"]);
}

#[test]
fn file_lists_itself_and_missing_paths_are_rejected() {
    let world = World::with("/a/f");
    let page = list(&world.store, &Caller::system(), &path("/a/f"), None, 10)
        .expect("the in-memory store does not fail")
        .expect("the path exists");
    assert_eq!((page.entries.len(), page.next), (1, None));
    assert_eq!(page.entries[0], page.parent);
    assert_eq!(world.find("/b").err(), Some(Reject::NotFound(path("/b"))));
    assert_eq!(world.find("/a/f/g").err(), Some(Reject::ParentIsFile(path("/a/f"))));
}

#[test]
fn checksum_xattrs_have_one_and_four_bytes() {
    let mut world = World::with("/f?");
    let checksum = Some(Checksum { kind: 2, value: 0x0102_0304 });
    world
        .run(Op::CompleteFile(CompleteFile { checksum, ..complete_file("/f", 3) }))
        .outcome
        .expect("the file is being written");
    let xattrs = world.status("/f").xattrs();
    assert_eq!((xattrs[CRC_TYPE].as_slice(), xattrs[CRC_VALUE].as_slice()), (&[2][..], &[1, 2, 3, 4][..]));
}

#[test]
fn inode_is_found_by_its_ids_after_a_rename() {
    let mut world = World::with("/a/b/f~");
    let (inode, container) = (world.inode("/a/b/f"), world.container("/a/b/f"));
    world.run_ok("mv /a /c");
    let found = by_inode(&world.store, inode).expect("the in-memory store does not fail").expect("the inode exists");
    assert_eq!(found.spot.path, path("/c/b/f"));
    assert_eq!(by_container(&world.store, container).expect("the in-memory store does not fail"), Some(found));
    assert_eq!(persists(&world.store, None, 9).expect("the in-memory store does not fail").len(), 1);
    assert_eq!(persists(&world.store, Some(container), 9).expect("the in-memory store does not fail").len(), 0);
    let root =
        by_inode(&world.store, ROOT).expect("the in-memory store does not fail").expect("the root always exists");
    assert_eq!((root.spot.path, root.spot.name), (path("/"), None));
}

#[test]
fn tree_renamed_beyond_the_maximum_depth_can_still_be_listed() {
    let deep = |top: &str| format!("/{top}{}", "/x".repeat(types::MAX_DEPTH - 3));
    let mut world = World::with(&format!("{}/f /b/", deep("a")));
    world.run_ok("mkdir -p /b/1/2/3/4/5");
    world.run_ok("mv /a /b/1/2/3/4/5/a");
    let inode = {
        let mut current = world.inode("/b/1/2/3/4/5/a");
        loop {
            match children(&world.store, current, None, 1).expect("the in-memory store does not fail").pop() {
                Some((_, child)) => current = child.id,
                None => break current,
            }
        }
    };
    let leaf = by_inode(&world.store, inode).expect("the in-memory store does not fail").expect("the inode exists");
    assert!(leaf.spot.path.depth() > types::MAX_DEPTH);
    world.run_ok("rm -r /b");
}

#[test]
fn reads_of_an_unformatted_store_are_rejected() {
    let world = World::unformatted();
    assert_eq!(outcome_name(&world.find("/").map(|_| Done::Nothing)), "Refused");
    assert_eq!(by_inode(&world.store, ROOT).expect("the in-memory store does not fail"), None);
}
