//! Checks that a page's digest follows every field of its entries.

use super::{InfoContext, InodeNumbers, Inputs, digest_of};
use meta::{Checksum, Directory, Extension, File, Inode, Mount, Node, ResolvedInode, Status, StoreTime};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use types::history::Issuer;
use types::{
    Acl, AclEntry, AclScope, AclTag, AgeMs, ContainerId, Fingerprint, FreshnessPolicy, GfsPath, InodeId, LogIndex,
    Mode, MountId, PersistenceState, Right, UnixMs, WriteType,
};

type Change = fn(&mut Inputs);

/// The fields of `Entry` and `FileInfo`, with one change for each input that reaches them.
const CHANGES: &[(&str, Change)] = &[
    ("inode", |it| it.numbers.own += 1),
    ("parent", |it| it.numbers.parent += 1),
    ("changed_unix_ms", |it| extend(it, |extension| extension.changed = Some(UnixMs(9)))),
    ("etag", |it| extend(it, |extension| extension.etag = Some("other".into()))),
    ("headers", |it| extend(it, |extension| extension.headers = Some(BTreeMap::new()))),
    ("implicit", |it| extend(it, |extension| extension.implicit = true)),
    ("origin", |it| extend(it, |extension| extension.origin = Some(ContainerId(9)))),
    ("patch_origin", |it| extend(it, |extension| extension.patch_origin = Some(ContainerId(9)))),
    ("stable_for_ms", |it| it.stable_for_ms = 9),
    ("stored_unix_ms", |it| extend(it, |extension| extension.store_time = Some(StoreTime::Reported(9)))),
    ("is_stored_estimated", |it| extend(it, |extension| extension.store_time = Some(StoreTime::Estimated(1)))),
    ("key_time_unix_ms", |it| extend(it, |extension| extension.key_time = Some(UnixMs(9)))),
    ("key_time_unix_ms", |it| it.status.spot.renamed_above = Some(UnixMs(i64::MAX))),
    ("is_undated", |it| {
        inode(it).node = Node::Directory(Directory::default());
        extend(it, |extension| extension.store_time = Some(StoreTime::Estimated(1)));
        extend(it, |extension| extension.follows_time = true);
    }),
    ("is_listing_due", |it| it.is_listing_due = true),
    ("is_in_table_log", |it| it.is_in_table_log = true),
    ("file_id", |it| inode(it).container = ContainerId(9)),
    ("issuer", |it| it.context.issuer = Issuer::from_wire(9)),
    ("name", |it| it.status.spot.path = path("/data/d/other")),
    ("path", |it| it.status.spot.path = path("/data/other/f")),
    ("ufs_path", |it| it.status.spot.key = "other".into()),
    ("ufs_path", |it| mount(it).uri = "s3://other".into()),
    ("ufs_path", |it| it.context.hides_store = true),
    ("length", |it| file(it).length += 1),
    ("block_size_bytes", |it| file(it).block_bytes += 1),
    ("creation_time_ms", |it| inode(it).created = UnixMs(9)),
    ("completed", |it| file(it).complete = false),
    ("folder", |it| inode(it).node = Node::Directory(Directory::default())),
    ("persisted", |it| file(it).persistence = PersistenceState::NotPersisted),
    ("persistence_state", |it| file(it).persistence = PersistenceState::ToBePersisted),
    ("last_modification_time_ms", |it| inode(it).modified = UnixMs(9)),
    ("last_access_time_ms", |it| extend(it, |extension| extension.accessed = Some(UnixMs(9)))),
    ("owner", |it| inode(it).owner = "other".into()),
    ("group", |it| inode(it).group = "other".into()),
    ("mode", |it| inode(it).mode = Mode::new(0o600)),
    ("mount_point", |it| mount(it).path = path("/data/d/f")),
    ("mount_id", |it| mount(it).id = MountId(9)),
    ("ufs_fingerprint", |it| file(it).fingerprint = Some(Fingerprint::Etag("other".into()))),
    ("acl", |it| extend(it, |extension| extension.acl = acl(AclScope::Access))),
    ("default_acl", |it| extend(it, |extension| extension.acl = acl(AclScope::Default))),
    ("xattr", |it| inode(it).xattrs = BTreeMap::from([("user.a".into(), vec![9])])),
    ("xattr", |it| file(it).checksum = Some(Checksum { kind: 1, value: 9 })),
    ("xattr", |it| it.context.is_rate_limited = true),
    ("symlink", |it| extend(it, |extension| extension.symlink = Some("other".into()))),
];

/// The fields that have the same value in all entries of the pages that have a digest.
const CONSTANT_FIELDS: [&str; 8] = [
    "storage",
    "uses_kms_key",
    "has_remembered_rights",
    "cacheable",
    "block_ids",
    "file_block_infos",
    "in_memory_percentage",
    "capability",
];
/// The field that depends on `lists_blocks`, which has a test of its own.
const CACHED_PERCENTAGE: &str = "in_goose_fs_percentage";

fn path(text: &str) -> GfsPath {
    GfsPath::parse(text).unwrap()
}

fn inode(inputs: &mut Inputs) -> &mut Inode {
    Arc::make_mut(&mut inputs.status.spot.inode)
}

fn extend(inputs: &mut Inputs, change: fn(&mut Extension)) {
    inode(inputs).extend(change);
}

fn file(inputs: &mut Inputs) -> &mut File {
    let Node::File(file) = &mut inode(inputs).node else { panic!("the entry is a directory") };
    file
}

fn mount(inputs: &mut Inputs) -> &mut Mount {
    Arc::make_mut(&mut inputs.status.mount)
}

fn acl(scope: AclScope) -> Acl {
    let tags = [AclTag::Owner, AclTag::User("ann".into()), AclTag::OwningGroup, AclTag::Mask, AclTag::Other];
    Acl::from_entries(tags.map(|tag| AclEntry::new(scope, tag, Right::READ)).into())
}

/// Returns the inputs of a file that was loaded from a bucket, after `change`.
fn changed(change: Change) -> Inputs {
    let file = File {
        complete: true,
        length: 100,
        block_bytes: 1 << 20,
        write_type: WriteType::CacheThrough,
        persistence: PersistenceState::Persisted,
        fingerprint: Some(Fingerprint::Etag("tag".into())),
        closed: None,
        checksum: None,
        locations: Vec::new(),
        opened: AgeMs(0),
    };
    let inode = Inode {
        id: InodeId(3),
        container: ContainerId(3),
        owner: "ann".into(),
        group: "staff".into(),
        mode: Mode::new(0o644),
        created: UnixMs(1000),
        modified: UnixMs(1000),
        changed: LogIndex(1),
        store_key: None,
        xattrs: BTreeMap::new(),
        node: Node::File(file),
        extension: None,
    };
    let mount = Mount {
        id: MountId(2),
        path: path("/data"),
        uri: "s3://bucket".into(),
        read_only: false,
        shared: false,
        properties: BTreeMap::new(),
        secrets: BTreeMap::new(),
        write_policy: None,
        read_policy: None,
        created: UnixMs(0),
        cached: Vec::new(),
        share: None,
        freshness: FreshnessPolicy::Unset,
        capabilities: None,
    };
    let spot = ResolvedInode {
        inode: Arc::new(inode),
        parent: InodeId(2),
        name: None,
        path: path("/data/d/f"),
        mount: mount.id,
        key: "d/f".into(),
        renamed_above: None,
    };
    let mut inputs = Inputs {
        status: Status { spot, mount: Arc::new(mount), write_type: None },
        context: InfoContext { hides_store: false, is_rate_limited: false, issuer: None },
        numbers: InodeNumbers { own: 3, parent: 2 },
        lists_blocks: false,
        stable_for_ms: 0,
        is_in_table_log: false,
        is_listing_due: false,
    };
    change(&mut inputs);
    inputs
}

fn unchanged() -> Inputs {
    changed(|_| {})
}

/// Splits the debug output of a message, which has every field of its definition.
fn fields_of_message(message: &impl Debug) -> Vec<(String, String)> {
    let mut fields: Vec<(String, String)> = Vec::new();
    for line in format!("{message:#?}").lines().filter_map(|line| line.strip_prefix("    ")) {
        match line.split_once(": ").filter(|_| !line.starts_with(' ')) {
            Some((name, value)) => fields.push((name.to_owned(), value.to_owned())),
            None => fields.last_mut().unwrap().1.push_str(line),
        }
    }
    fields
}

fn fields_of(inputs: &Inputs) -> BTreeMap<String, String> {
    let entry = inputs.entry();
    let own = fields_of_message(&entry).into_iter().filter(|(name, _)| name != "info");
    own.chain(fields_of_message(entry.info.as_ref().unwrap())).collect()
}

#[test]
fn a_change_of_any_field_changes_the_digest() {
    let fields = fields_of(&unchanged());
    let digest = digest_of(&[unchanged()]).unwrap();
    for name in fields.keys().map(String::as_str) {
        let has_change = CHANGES.iter().any(|(field, _)| *field == name);
        let is_known = has_change || CONSTANT_FIELDS.contains(&name) || name == CACHED_PERCENTAGE;
        assert!(is_known, "make sure that the digest covers the new field {name}, and add it to CHANGES");
    }
    for (name, change) in CHANGES {
        let inputs = changed(*change);
        let new_fields = fields_of(&inputs);
        assert_ne!(new_fields[*name], fields[*name], "the change does not reach {name}");
        for constant in CONSTANT_FIELDS {
            assert_eq!(new_fields[constant], fields[constant], "{constant} is not constant");
        }
        assert_ne!(digest_of(&[inputs]).unwrap(), digest, "the digest misses {name}");
    }
}

#[test]
fn the_digest_follows_the_write_type_that_a_directory_inherits() {
    let directory = || changed(|it| inode(it).node = Node::Directory(Directory::default()));
    let mut inheriting = directory();
    inheriting.status.write_type = Some(WriteType::Through);
    assert_ne!(inheriting.entry(), directory().entry());
    assert_ne!(digest_of(&[inheriting]), digest_of(&[directory()]));
}

#[test]
fn only_the_same_entries_in_the_same_order_have_the_same_digest() {
    let other = || changed(|it| it.numbers.own += 1);
    let digest = digest_of(&[unchanged(), other()]).unwrap();
    assert_eq!(digest_of(&[unchanged(), other()]).unwrap(), digest);
    for page in [vec![], vec![unchanged()], vec![other(), unchanged()], vec![unchanged(), other(), other()]] {
        assert_ne!(digest_of(&page).unwrap(), digest);
    }
}

#[test]
fn a_page_with_locations_has_no_digest() {
    assert_eq!(digest_of(&[unchanged(), changed(|it| it.lists_blocks = true)]), None);
    // An empty file has no locations, but counts as cached only where its blocks are listed.
    let empty = || changed(|it| file(it).length = 0);
    let with_blocks = Inputs { lists_blocks: true, ..empty() };
    assert_ne!(digest_of(&[with_blocks]).unwrap(), digest_of(&[empty()]).unwrap());
}
