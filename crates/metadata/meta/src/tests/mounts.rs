//! Mounting and unmounting namespaces.

use super::files::update;
use super::world::*;
use crate::*;
use types::{CachePolicy, CacheShare, PersistenceState, Quirk, Quirks, ReadPolicy, WriteType};

fn world_with_mount(setup: &str) -> World {
    let mut world = World::with("");
    world
        .run(Op::CreateMount(CreateMount { name: name("n"), spec: spec("s3://bucket/n") }))
        .outcome
        .expect("the namespace is new");
    for word in setup.split_whitespace() {
        match word.strip_suffix('/') {
            Some(directory) => world.run_ok(&format!("mkdir -p {directory}")),
            None => world.run_ok(&format!("create -p {word}")),
        }
    }
    world
}

fn mount(name_: &str, uri: &str) -> Op {
    Op::CreateMount(CreateMount { name: name(name_), spec: spec(uri) })
}

#[test]
fn a_namespace_has_its_own_keys() {
    let world = world_with_mount("/n/a/f /x/");
    let status = world.status("/n/a/f");
    assert_eq!((&*status.spot.key, status.ufs_path().as_str()), ("a/f", "s3://bucket/n/a/f"));
    assert_eq!(world.status("/n").spot.key, "");
    assert_eq!(world.status("/n").ufs_path(), "s3://bucket/n");
    assert_eq!(world.status("/x").ufs_path(), "mem://root/x");
    let found = by_key(&world.store, status.spot.mount, "a/f")
        .expect("the in-memory store does not fail")
        .expect("the key belongs to an inode");
    assert_eq!(found.spot.path, path("/n/a/f"));
    let all: Vec<_> =
        mounts(&world.store).expect("the in-memory store does not fail").into_iter().map(|mount| mount.path).collect();
    assert_eq!(all, [path("/"), path("/n")]);
}

#[test]
fn mount_rejects_overlapping_stores_existing_names_and_ordinary_users() {
    let mut world = world_with_mount("/x/");
    for (op, outcome) in [
        (mount("n", "s3://other"), "AlreadyExists"),
        (mount("x", "s3://other"), "AlreadyExists"),
        (mount("m", "s3://bucket"), "Refused"),
        (mount("m", "s3://bucket/n/"), "Refused"),
        (mount("m", "s3://bucket/n/deep"), "Refused"),
        (mount("m", "mem://root/sub"), "Refused"),
    ] {
        assert_eq!(outcome_name(&world.run(op.clone()).outcome), outcome, "{op:?}");
    }
    assert_eq!(outcome_name(&world.run_as(user("bob"), None, mount("m", "s3://other")).outcome), "NotSuperuser");
    assert_eq!(outcome_name(&world.run(mount("m", "s3://bucket/nn")).outcome), "ok");
}

#[test]
fn renames_cannot_cross_stores_and_mount_roots_cannot_move() {
    let mut world = world_with_mount("/n/f /x/");
    assert_eq!(outcome_name(&world.command("mv /n/f /x/f")), "AcrossStores");
    assert_eq!(outcome_name(&world.command("mv /x /n/x")), "AcrossStores");
    assert_eq!(outcome_name(&world.command("mv /n /m")), "MountRoot");
    assert_eq!(outcome_name(&world.command("rm -r /n")), "MountRoot");
    world.run_ok("complete /n/f 1");
    world.run_ok("mv /n/f /n/g");
}

#[test]
fn read_only_namespace_rejects_changes() {
    let mut world = world_with_mount("/n/f /n/d/");
    let op = UpdateMount { read_only: Some(true), ..update("n") };
    world.run(Op::UpdateMount(op)).outcome.expect("the target exists");
    for command in
        ["create /n/g", "mkdir /n/e", "rm /n/f", "mv /n/f /n/g", "chmod 700 /n/f", "rm -r /n/d", "xattr /n a=b"]
    {
        assert_eq!(outcome_name(&world.command(command)), "ReadOnly", "{command}");
    }
    world.run_ok("mkdir /elsewhere");
    world.run_ok("rm -g /n/f");
}

#[test]
fn quirks_accumulate_until_the_settings_change() {
    let mut world = world_with_mount("");
    world.run(Op::RaiseRules(RaiseRules { version: MAX_FEATURE_LEVEL })).outcome.expect("a known level");
    let mount = world.status("/n").mount;
    let record = |world: &mut World, quirk| {
        let capabilities =
            StoreCapabilities { has_modes: true, quirks: Quirks::NONE.with(quirk), ..mount.store_capabilities() };
        world
            .run(Op::RecordCapabilities(RecordCapabilities { mount: mount.id, capabilities }))
            .outcome
            .expect("allowed");
        world.status("/n").mount.store_capabilities().quirks.iter().collect::<Vec<_>>()
    };
    assert_eq!(record(&mut world, Quirk::NoPartCopy), [Quirk::NoPartCopy]);
    assert_eq!(record(&mut world, Quirk::EqualParts), [Quirk::NoPartCopy, Quirk::EqualParts]);
    let op = UpdateMount { properties: Some(mount.properties.clone()), ..update("n") };
    world.run(Op::UpdateMount(op)).outcome.expect("the target exists");
    assert!(record(&mut world, Quirk::EqualParts).is_empty(), "the report is about the previous settings");
    assert!(world.status("/n").mount.has_modes(), "the record takes precedence over the URI");
}

#[test]
fn directories_report_the_effective_write_policy() {
    let mut world = world_with_mount("/n/a/");
    let inner = |world: &World, text: &str| {
        world.status(text).xattrs().get(INNER_WRITE_TYPE).map(|value| String::from_utf8_lossy(value).into_owned())
    };
    assert_eq!((inner(&world, "/n/a").as_deref(), inner(&world, "/")), (Some("CACHE_THROUGH"), None));
    let op = UpdateMount {
        write_policy: Some(Some(WriteType::CacheThrough)),
        read_policy: Some(Some(ReadPolicy::Cache)),
        ..update("n")
    };
    world.run(Op::UpdateMount(op)).outcome.expect("the target exists");
    assert_eq!(inner(&world, "/n/a").as_deref(), Some("CACHE_THROUGH"));
    assert_eq!(inner(&world, "/").as_deref(), None);
    world.run_ok("create /n/a/f");
    // A client that specifies no write type writes only to the cache, and the file is persisted afterwards.
    assert_eq!(world.file("/n/a/f").write_type, WriteType::AsyncThrough);
    world.run_ok("complete /n/a/f 3");
    assert_eq!(world.file("/n/a/f").persistence, PersistenceState::ToBePersisted);
    world.run_ok("xattr /n/a innerWriteType=THROUGH");
    assert_eq!(inner(&world, "/n/a").as_deref(), Some("THROUGH"));
    assert_eq!(inner(&world, "/n").as_deref(), Some("CACHE_THROUGH"));
    let page = list(&world.store, &Caller::system(), &path("/n"), None, 10)
        .expect("the in-memory store does not fail")
        .expect("the directory exists");
    let listed = page.entries[0].xattrs();
    assert_eq!(listed.get(INNER_WRITE_TYPE).map(Vec::as_slice), Some(&b"THROUGH"[..]));
    let op = UpdateMount { write_policy: Some(None), ..update("n") };
    world.run(Op::UpdateMount(op)).outcome.expect("the target exists");
    assert_eq!(inner(&world, "/n").as_deref(), Some("CACHE_THROUGH"));
}

#[test]
fn unmount_drops_metadata_and_does_not_touch_the_store() {
    let mut world = world_with_mount("/n/a/ /n/f");
    world.run_ok("create /n/a/g THROUGH");
    world.close_stream("/n/a/g", 3).expect("the file is being written");
    world.run_ok("complete /n/a/g 3");
    let remove = Op::Remove(Remove { path: path("/n/a/g"), recursive: false, goosefs_only: false });
    world.run_with(9, remove).outcome.expect("the target exists");
    let intent = world.intent().id;
    let directory = world.inode("/n");
    world
        .run(Op::OpenLoad(OpenLoad { directory, seen: world.namespace.applied() }))
        .outcome
        .expect("no load session is open");
    world.effects.clear();
    world.run(Op::DeleteMount(DeleteMount { name: name("n") })).outcome.expect("the target exists");
    assert_eq!(world.effects, [Effect::ClosedIntent(intent), Effect::Collect(directory), Effect::MountsChanged]);
    assert_eq!((world.tree().as_str(), world.namespace.loads().count()), ("", 0));
    assert_eq!(
        world.namespace.operation(&world.store, types::OperationId(9)).expect("the in-memory store does not fail"),
        None
    );
    assert_eq!(outcome_name(&world.run(Op::DeleteMount(DeleteMount { name: name("n") })).outcome), "NoNamespace");
    while !detached(&world.store, None, 1).expect("the in-memory store does not fail").is_empty() {
        world.command("collect").expect("a detached directory exists");
    }
    assert_eq!(world.store.count(Family::Edges), 1);
    world.run(mount("n", "s3://bucket/n")).outcome.expect("the name is free again");
}

#[test]
fn cache_restriction_applies_per_namespace_and_replaces_the_previous_one() {
    let mut world = world_with_mount("");
    world.run(mount("m", "s3://other")).outcome.expect("the namespace is new");
    let list = |paths: &str| Op::RestrictCache(RestrictCache { paths: paths.split(' ').map(path).collect() });
    let allows_caching = |world: &World, text: &str| {
        let all = mounts(&world.store).expect("the in-memory store does not fail");
        let mount = all.iter().rev().find(|mount| path(text).is_within(&mount.path)).expect("every path is in a mount");
        mount.allows_caching(&path(text))
    };
    world.run(list("/n/hot /n/b")).outcome.expect("the target exists");
    let allowed = ["/n/hot/f", "/n/b", "/n/hotter", "/n/c/hot", "/m/x"].map(|text| allows_caching(&world, text));
    assert_eq!(allowed, [true, true, false, false, true]);
    world.run(list("/m/a")).outcome.expect("the target exists");
    assert_eq!(["/n/hot/f", "/n/c", "/m/x"].map(|text| allows_caching(&world, text)), [true, false, false]);
    world.run(list("/n/c /n")).outcome.expect("the target exists");
    assert_eq!(["/n/hot/f", "/n/x", "/m/x"].map(|text| allows_caching(&world, text)), [true, true, false]);
    for (paths, outcome) in [("/", "Refused"), ("/n/a /x/f", "NoNamespace")] {
        assert_eq!(outcome_name(&world.run(list(paths)).outcome), outcome, "{paths}");
    }
    assert_eq!(outcome_name(&world.run_as(user("bob"), None, list("/n/a")).outcome), "NotSuperuser");
    assert!(allows_caching(&world, "/n/x"), "a rejected entry changes nothing");
}

#[test]
fn guaranteed_shares_cannot_exceed_the_whole_cache() {
    let mut world = world_with_mount("");
    world.run(mount("m", "s3://other")).outcome.expect("the namespace is new");
    let share = |text: &str, guaranteed_percent, most_percent| {
        let share = Some(CacheShare { guaranteed_percent, most_percent, policy: Some(CachePolicy::Epoch) });
        Op::ShareCache(ShareCache { name: name(text), share })
    };
    for (op, outcome) in [
        (share("n", 60, 100), "ok"),
        (share("m", 41, 100), "Refused"),
        (share("m", 40, 100), "ok"),
        (share("n", 30, 20), "Refused"),
        (share("n", 0, 0), "Refused"),
        (share("n", 0, 101), "Refused"),
        (share("x", 1, 2), "NoNamespace"),
        (Op::ShareCache(ShareCache { name: name("m"), share: None }), "ok"),
        (share("n", 70, 80), "ok"),
    ] {
        assert_eq!(outcome_name(&world.run(op.clone()).outcome), outcome, "{op:?}");
    }
    let all = mounts(&world.store).expect("the in-memory store does not fail");
    let maximums: Vec<_> = all.iter().map(|mount| mount.share.map(|share| share.most_percent)).collect();
    assert_eq!(maximums, [None, Some(80), None]);
    assert_eq!(outcome_name(&world.run_as(user("bob"), None, share("n", 1, 2)).outcome), "NotSuperuser");
}

#[test]
fn one_bucket_name_at_two_endpoints_is_no_overlap_from_its_level_on() {
    let create = |world: &mut World, namespace: &str, endpoint: &str| {
        let mut spec = spec("s3://bucket");
        spec.properties.insert("fs.s3a.endpoint".to_owned(), endpoint.to_owned());
        outcome_name(&world.run(Op::CreateMount(CreateMount { name: name(namespace), spec })).outcome)
    };
    for (version, outcome) in [(LEVEL_STORE_IDENTITY - 1, "Refused"), (LEVEL_STORE_IDENTITY, "ok")] {
        let mut world = World::with("");
        world.run(Op::RaiseRules(RaiseRules { version })).outcome.unwrap();
        assert_eq!(create(&mut world, "old", "https://s3.amazonaws.com"), "ok");
        assert_eq!(create(&mut world, "regional", "s3.eu-west-1.amazonaws.com"), "Refused");
        // This is another store, but a released level must decide as it always has.
        assert_eq!(create(&mut world, "balancer", "s3-front-123.us-east-1.elb.amazonaws.com"), "Refused");
        assert_eq!(create(&mut world, "unknown", ""), "Refused");
        assert_eq!(create(&mut world, "new", "http://minio.test:9000"), outcome);
    }
}
