//! Listing, copying and deleting recorded versions.

use super::{get, key, put, try_put};
use crate::error::Failure;
use crate::store::{Removal, UnderStore, WriteOptions};
use crate::version::ObjectVersion;
use std::collections::BTreeMap;
use std::sync::Arc;

/// In key order, with siblings that sort just before and after a directory.
const TREE: [&str; 9] = ["d/", "d/a", "d/a ", "d/b +%&<é", "d/s-1/", "d/s.x", "d/s/", "d/s/x", "d/s0"];

async fn create_tree(store: &dyn UnderStore) {
    for name in TREE.into_iter().chain(["d.x", "d0"]) {
        if name.ends_with('/') {
            store.make_dir(&key(name), None).await.expect("a directory");
        } else {
            put(store, name, name).await;
        }
    }
}

async fn list(store: &dyn UnderStore, dir: &str, limit: usize) -> Vec<ObjectVersion> {
    let mut all: Vec<ObjectVersion> = Vec::new();
    loop {
        let after = all.last().map(|last| last.key.as_str());
        let page = store.list_versions(&key(dir), after, limit).await.expect("a page");
        assert!(page.objects.len() <= limit && !(page.more && page.objects.is_empty()), "{page:?}");
        all.extend(page.objects);
        if !page.more {
            return all;
        }
    }
}

async fn put_version(store: &dyn UnderStore, name: &str, content: &'static str) -> ObjectVersion {
    put(store, name, content).await;
    store.stat_version(name).await.expect("a stat").expect("it exists")
}

pub async fn versions_are_listed_in_key_order_and_agree_with_stat(store: Arc<dyn UnderStore>) {
    create_tree(&*store).await;
    for limit in [1, 2, 3, 1000] {
        let listed = list(&*store, "d/", limit).await;
        assert_eq!(listed.iter().map(|object| &object.key).collect::<Vec<_>>(), TREE, "limit {limit}");
    }
    for listed in list(&*store, "d/", 1000).await {
        let found = store.stat_version(&listed.key).await.expect("a stat").expect("it exists");
        assert!(found.key == listed.key && found.is_same_version(&listed), "{found:?} {listed:?}");
    }
    for absent in ["d", "d/a/", "missing"] {
        assert_eq!(store.stat_version(absent).await, Ok(None), "{absent}");
    }
    assert_eq!((list(&*store, "missing/", 10).await, list(&*store, "d0/", 10).await), (vec![], vec![]));
}

pub async fn a_tree_moves_by_copying_and_deleting_versions(store: Arc<dyn UnderStore>) {
    create_tree(&*store).await;
    let mut sources = list(&*store, "d/", 1000).await;
    let mut copies = Vec::new();
    for source in &sources {
        copies.push(store.copy_version(source, &source.key.replacen('d', "e", 1)).await.expect("a copy"));
    }
    let listed = list(&*store, "e/", 1000).await;
    assert_eq!(listed.len(), TREE.len());
    for (copy, listed) in copies.iter().zip(&listed) {
        assert!(copy.key == listed.key && copy.is_same_version(listed), "{copy:?} {listed:?}");
    }
    sources.reverse();
    assert_eq!(store.delete_versions(&sources).await, Ok(vec![Ok(Removal::Deleted); TREE.len()]));
    assert_eq!(list(&*store, "d/", 1000).await, []);
    assert_eq!((get(&*store, "e/s/x").await, get(&*store, "d0").await), ("d/s/x".into(), "d0".into()));
    assert!(store.delete_versions(&sources).await.expect("a repeated delete").iter().all(Result::is_ok));
    assert_eq!(store.delete_versions(&[]).await, Ok(vec![]));
}

pub async fn only_the_recorded_version_is_copied_and_only_to_a_free_key(store: Arc<dyn UnderStore>) {
    let old = put_version(&*store, "a", "old").await;
    let new = put_version(&*store, "a", "newer").await;
    assert!(store.copy_version(&old, "b").await.expect_err("replaced").is_changed());
    let same_content_earlier = ObjectVersion { mtime_ns: Some(1), ..new.clone() };
    assert!(store.copy_version(&same_content_earlier, "b").await.expect_err("rewritten").is_changed());
    let missing = ObjectVersion { key: "missing".into(), ..old };
    assert!(store.copy_version(&missing, "b").await.expect_err("missing").is_not_found());
    assert_eq!(store.stat_version("b").await, Ok(None));
    put(&*store, "b", "taken").await;
    assert_eq!(*store.copy_version(&new, "b").await.expect_err("taken").failure(), Failure::AlreadyExists);
    assert_eq!(get(&*store, "b").await, "taken");
}

pub async fn only_the_recorded_version_is_replaced(store: Arc<dyn UnderStore>) {
    let (old_source, source) = (put_version(&*store, "a", "1").await, put_version(&*store, "a", "source").await);
    let (old_target, target) = (put_version(&*store, "b", "2").await, put_version(&*store, "b", "kept").await);
    for (source, to, replaced) in [(&old_source, "b", &target), (&source, "b", &old_target), (&source, "c", &target)] {
        assert!(store.replace_version(source, to, replaced).await.expect_err("another version").is_changed());
    }
    assert_eq!((get(&*store, "b").await, store.stat_version("c").await), ("kept".into(), Ok(None)));
    let copy = store.replace_version(&source, "b", &target).await.expect("a copy");
    assert!(store.stat_version("b").await.expect("a stat").is_some_and(|found| found.is_same_version(&copy)));
    assert_eq!([get(&*store, "a").await, get(&*store, "b").await], ["source", "source"]);
}

pub async fn a_native_rename_replaces_a_file(store: Arc<dyn UnderStore>) {
    put(&*store, "a", "source").await;
    put(&*store, "d/b", "target").await;
    assert!(store.rename_over(&key("a"), &key("d")).await.is_err(), "a file cannot replace a directory");
    let is_renamed = store.rename_over(&key("a"), &key("d/b")).await.is_ok();
    assert_eq!(is_renamed, store.capabilities().rename);
    assert_eq!(get(&*store, "d/b").await, if is_renamed { "source" } else { "target" });
    assert_eq!(store.stat_version("a").await.expect("a stat").is_none(), is_renamed);
}

pub async fn headers_belong_to_one_version(store: Arc<dyn UnderStore>) {
    let headers = [("content-type", "text/csv; charset=utf-8"), ("x-amz-meta-origin", "a b&c")];
    let headers = BTreeMap::from(headers.map(|(name, value)| (name.to_owned(), value.to_owned())));
    for (name, length) in [("single", 1), ("multipart", crate::PART_BYTES_MIN + 1)] {
        let options = WriteOptions { headers: headers.clone(), ..WriteOptions::default() };
        let written = try_put(&*store, name, vec![0_u8; length], options).await.expect("a write");
        let read = || store.headers(&written.key, written.fingerprint.as_ref());
        if store.capabilities().directories {
            assert_eq!(read().await, Ok(BTreeMap::new()));
            return;
        }
        assert_eq!(read().await.as_ref(), Ok(&headers), "{name}");
        put(&*store, name, "newer").await;
        assert!(read().await.expect_err("replaced").is_changed());
    }
    assert!(store.headers(&key("missing"), None).await.expect_err("missing").is_not_found());
}

pub async fn a_bulk_delete_keeps_replaced_objects_where_the_store_compares(store: Arc<dyn UnderStore>) {
    let recorded = [put_version(&*store, "a", "old").await, put_version(&*store, "b", "old").await];
    put(&*store, "a", "newer").await;
    let results = store.delete_versions(&recorded).await.expect("a bulk delete");
    assert_eq!(results[1], Ok(Removal::Deleted));
    let is_kept = store.stat_version("a").await.expect("a stat").is_some();
    assert_eq!(results[0].as_ref().is_err_and(|error| error.is_changed()), is_kept, "{results:?}");
    assert!(is_kept || !(store.capabilities().conditional_delete || store.capabilities().directories));
}
