//! Paged listings in name and key order, and content summaries.

use crate::files::world::{Mount, World, assert_fails, with_write_type};
use crate::support::path;
use client::files::{Entry, List, Reason, Summary, XattrMode};
use client::{Freshness, Remove, WriteOptions};
use std::collections::BTreeSet;
use testkit::TestRng;
use types::WriteType;

/// Names that sort differently as edges and as keys.
const NAMES: [&str; 9] = ["a", "a!", "a-", "a-b", "a-b.c", "a.txt", "a0", "b", "é"];

#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Names,
    Level,
    Tree,
}

async fn list_all(mount: &Mount, mut options: List, kind: Kind) -> Vec<String> {
    let (root, mut keys) = (mount.at(""), Vec::new());
    let key = |entry: &Entry| {
        let slash = if entry.status.folder && kind != Kind::Names { "/" } else { "" };
        format!("{}{slash}", entry.status.path.below(&root).expect("below the root"))
    };
    loop {
        let page = match kind {
            Kind::Names => mount.files.list(&root, &options).await,
            Kind::Level | Kind::Tree => mount.files.list_keys(&root, &options, kind == Kind::Tree).await,
        };
        let page = page.expect("listed");
        assert!(options.limit == 0 || page.entries.len() <= options.limit);
        keys.extend(page.entries.iter().map(key));
        if page.next.is_none() {
            return keys;
        }
        assert!(page.next > options.after, "the listing advances");
        options.after = page.next;
    }
}

fn expected(keys: &[String], options: &List, kind: Kind) -> Vec<String> {
    let prefix = options.prefix.as_str();
    let matching = keys.iter().filter(|key| key.starts_with(prefix)).map(|key| match kind {
        Kind::Names => &key[..key.find('/').unwrap_or(key.len())],
        Kind::Level => {
            &key[..key[prefix.len()..].find('/').map_or(key.len(), |slash_index| prefix.len() + slash_index + 1)]
        }
        Kind::Tree => &key[..],
    });
    let matching = matching.filter(|key| key.starts_with(prefix) && Some(*key) > options.after.as_deref());
    matching.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect()
}

fn random_below(rng: &mut TestRng, bound: usize) -> usize {
    usize::try_from(rng.next_u64() >> 32).expect("32 bits") % bound
}

fn random_tree(rng: &mut TestRng, prefix: &str, depth: usize) -> Vec<String> {
    let mut keys = Vec::new();
    for name in NAMES {
        match random_below(rng, 4) {
            0 => keys.push(format!("{prefix}{name}")),
            1 | 2 if depth > 0 => keys.extend(random_tree(rng, &format!("{prefix}{name}/"), depth - 1)),
            _ => {}
        }
    }
    keys
}

/// Returns the beginning of a key, sometimes followed by text that no key contains.
fn random_position(rng: &mut TestRng, keys: &[String]) -> String {
    let key = &keys[random_below(rng, keys.len())];
    let ending = ["/", "//", "\0", "/../", "."].get(random_below(rng, 25)).unwrap_or(&"");
    format!("{}{ending}", &key[..key.floor_char_boundary(random_below(rng, key.len() + 1))])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listings_agree_with_a_sorted_model_for_any_prefix_cursor_and_limit() {
    let (world, mut rng) = (World::start().await, TestRng::new(7));
    for mount in world.mounts() {
        let keys = random_tree(&mut rng, "", 2);
        keys.iter().for_each(|key| mount.put_object(key, "x"));
        for round in 0..150 * testkit::rounds(1) {
            let prefix = if round % 4 == 3 { String::new() } else { random_position(&mut rng, &keys) };
            let after = (round % 3 > 0).then(|| random_position(&mut rng, &keys));
            let options = List { prefix, after, limit: random_below(&mut rng, 6), ..List::default() };
            for kind in [Kind::Tree, Kind::Level, Kind::Names] {
                let listed = list_all(&mount, options.clone(), kind).await;
                assert_eq!(listed, expected(&keys, &options, kind), "{kind:?} {options:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_listings_skip_entries_that_are_not_objects() {
    let world = World::start().await;
    for mount in world.mounts() {
        mount.mkdir("empty").await;
        mount.write("kept/deep/file", "x").await;
        mount.write("emptied/deep/file", "x").await;
        mount.files.remove(&mount.at("emptied/deep/file"), Remove::default()).await.expect("removed");
        mount.files.symlink(&mount.at("link"), "kept").await.expect("linked");
        let _open = mount.fs.create(&mount.at("open"), WriteOptions::default()).await.expect("created");
        assert_eq!(list_all(&mount, List::default(), Kind::Tree).await, ["empty/", "kept/deep/file"]);
        assert_eq!(list_all(&mount, List::default(), Kind::Level).await, ["empty/", "kept/"]);
        assert_eq!(
            list_all(&mount, List { prefix: "empty/".into(), ..List::default() }, Kind::Level).await,
            ["empty/"]
        );
        assert_eq!(list_all(&mount, List::default(), Kind::Names).await, ["emptied", "empty", "kept", "link", "open"]);
        assert_fails(mount.files.list(&mount.at("open"), &List::default()).await, Reason::NotDirectory);
    }
    let options = List { prefix: "a/".into(), ..List::default() };
    assert_fails(world.s3.files.list_keys(&path("/missing"), &options, true).await, Reason::NotFound);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_pages_of_names_share_a_listing_and_each_page_of_keys_is_current() {
    let world = World::start().await;
    let keys: Vec<_> = (0..600).map(|n| format!("{n:03}")).collect();
    keys.iter().for_each(|key| world.s3.put_object(key, "x"));
    world.bucket.proxy.reset_stats();
    let options = List { limit: 100, freshness: Some(Freshness::NOW), ..List::default() };
    assert_eq!(list_all(&world.s3, options.clone(), Kind::Names).await, keys);
    assert_eq!(world.bucket.proxy.stats().of("GET"), 1);
    assert_eq!(list_all(&world.s3, options, Kind::Tree).await, keys);
    assert_eq!(world.bucket.proxy.stats().of("GET"), 1 + 6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_listed_without_locations_can_be_read() {
    let world = World::start().await;
    let (mount, content) = (&world.s3, "0123456789".repeat(250_000));
    for write_type in [WriteType::MustCache, WriteType::CacheThrough, WriteType::Through] {
        let mut options = with_write_type(write_type);
        options.write.block_bytes = Some(1 << 20);
        mount.write_with(write_type.name(), &content, options).await.expect("written");
    }
    let page = mount.files.list(&mount.at(""), &List::default()).await.expect("listed");
    assert_eq!(page.entries.len(), 3);
    for entry in page.entries {
        let reader = mount.fs.open_pinned(entry.status).expect("opened");
        assert!(reader.read_at(0, 3 << 20).await.expect("read") == content);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_entries_shorten_a_page_instead_of_overflowing_it() {
    let world = World::start().await;
    let (mount, names) = (&world.disk, (10..80).map(|n| n.to_string()).collect::<Vec<_>>());
    for name in &names {
        mount.put_object(name, "");
        mount.files.set_xattr(&mount.at(name), "user.a", &vec![0; 64 << 10], XattrMode::Any).await.expect("set");
    }
    assert_eq!(list_all(mount, List::default(), Kind::Names).await, names);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_summary_spans_several_steps_and_needs_permission_on_every_directory() {
    let world = World::start().await;
    let mount = &world.disk;
    (0..10_500).for_each(|n| mount.put_object(&format!("top/{}/{n}", NAMES[n % 7]), if n < 5 { "xy" } else { "" }));
    let summary = async |key| mount.files.summary(&mount.at(key)).await.expect("counted");
    assert_eq!(summary("top").await, Summary { files: 10_500, directories: 8, bytes: 10 });
    assert_eq!(summary("top/a/0").await, Summary { files: 1, directories: 0, bytes: 2 });
    mount.chmod("top/a!", 0o711).await.expect("changed");
    let (ann, top) = (mount.as_user("ann").files, mount.at("top"));
    assert_fails(ann.summary(&top).await, Reason::Denied);
    assert_fails(ann.list_keys(&top, &List::default(), true).await, Reason::Denied);
    assert_eq!(ann.list_keys(&top, &List::default(), false).await.expect("one level").entries.len(), 7);
}
