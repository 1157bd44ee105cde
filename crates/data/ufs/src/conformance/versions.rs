//! Checks of listing, copying and deleting recorded versions.

use super::expect::{as_changed, as_existing, as_not_found, ensure, equal, fails, in_any_way, present};
use super::{Outcome, Subject, Violation, key};
use crate::store::{Removal, WriteOptions};
use crate::version::ObjectVersion;
use std::collections::BTreeMap;

/// In key order, with siblings that sort just before and after a directory.
const TREE: [&str; 9] = ["d/", "d/a", "d/a ", "d/b +%&<é", "d/s-1/", "d/s.x", "d/s/", "d/s/x", "d/s0"];

async fn create_tree(store: Subject<'_>) -> Outcome {
    for name in TREE.into_iter().chain(["d.x", "d0"]) {
        if name.ends_with('/') {
            store.make_dir(&key(name), None).await?;
        } else {
            store.put(name, name).await?;
        }
    }
    Ok(())
}

async fn list(store: Subject<'_>, dir: &str, limit: usize) -> Outcome<Vec<ObjectVersion>> {
    let mut all: Vec<ObjectVersion> = Vec::new();
    while all.len() <= TREE.len() {
        let after = all.last().map(|last| last.key.as_str());
        let page = store.list_versions(&key(dir), after, limit).await?;
        ensure(page.objects.len() <= limit, "a page has more entries than its limit")?;
        ensure(!page.more || !page.objects.is_empty(), "an empty page announces more entries")?;
        all.extend(page.objects);
        if !page.more {
            return Ok(all);
        }
    }
    Err(Violation::Deviates(format!("the listing of {dir:?} has more entries than were written")))
}

async fn version(store: Subject<'_>, name: &str) -> Outcome<ObjectVersion> {
    present(&format!("{name:?}"), store.stat_version(name).await?)
}

async fn put_version(store: Subject<'_>, name: &str, content: &'static str) -> Outcome<ObjectVersion> {
    store.put(name, content).await?;
    version(store, name).await
}

fn expect_same_version(one: &ObjectVersion, other: &ObjectVersion) -> Outcome {
    let message = format!("two requests disagree: {:?} has {one}, but {:?} has {other}", one.key, other.key);
    ensure(one.key == other.key && one.is_same_version(other), &message)
}

pub(super) async fn version_listing_order(store: Subject<'_>) -> Outcome {
    create_tree(store).await?;
    for limit in [1, 2, 3, 1000] {
        let keys: Vec<String> = list(store, "d/", limit).await?.into_iter().map(|object| object.key).collect();
        equal(&format!("the keys in pages of {limit}"), keys, TREE)?;
    }
    for listed in list(store, "d/", 1000).await? {
        expect_same_version(&version(store, &listed.key).await?, &listed)?;
    }
    for absent in ["d", "d/a/", "missing"] {
        equal(&format!("the version of {absent:?}"), store.stat_version(absent).await?, None)?;
    }
    ensure(list(store, "missing/", 10).await?.is_empty(), "a missing directory has entries")?;
    ensure(list(store, "d0/", 10).await?.is_empty(), "a file has entries")
}

pub(super) async fn moving_a_tree_by_copy(store: Subject<'_>) -> Outcome {
    create_tree(store).await?;
    let mut sources = list(store, "d/", 1000).await?;
    let mut copies = Vec::new();
    for source in &sources {
        copies.push(store.copy_version(source, &source.key.replacen('d', "e", 1)).await?);
    }
    let listed = list(store, "e/", 1000).await?;
    equal("the number of copies", listed.len(), TREE.len())?;
    copies.iter().zip(&listed).try_for_each(|(copy, listed)| expect_same_version(copy, listed))?;
    sources.reverse();
    equal("the results of a delete", store.delete_versions(&sources).await?, vec![Ok(Removal::Deleted); TREE.len()])?;
    ensure(list(store, "d/", 1000).await?.is_empty(), "a deleted tree still has entries")?;
    store.expect_content("e/s/x", "d/s/x").await?;
    store.expect_content("d0", "d0").await?;
    for repeated in store.delete_versions(&sources).await? {
        repeated?;
    }
    ensure(store.delete_versions(&[]).await?.is_empty(), "deleting nothing has results")
}

pub(super) async fn copying_a_version(store: Subject<'_>) -> Outcome {
    let old = put_version(store, "a", "old").await?;
    let new = put_version(store, "a", "newer").await?;
    fails("copying a replaced version", store.copy_version(&old, "b").await, as_changed)?;
    let earlier = ObjectVersion { mtime_ns: Some(1), ..new.clone() };
    fails("copying an earlier version with the same content", store.copy_version(&earlier, "b").await, as_changed)?;
    let missing = ObjectVersion { key: "missing".into(), ..old };
    fails("copying a missing file", store.copy_version(&missing, "b").await, as_not_found)?;
    store.expect_absent("b").await?;
    store.put("b", "taken").await?;
    fails("a checked copy onto an existing file", store.copy_if_absent(&new, "b").await, as_existing)?;
    fails("copying onto an existing file", store.copy_version(&new, "b").await, as_existing)?;
    store.expect_content("b", "taken").await
}

pub(super) async fn replacing_a_version(store: Subject<'_>) -> Outcome {
    let (old_source, source) = (put_version(store, "a", "1").await?, put_version(store, "a", "source").await?);
    let (old_target, target) = (put_version(store, "b", "2").await?, put_version(store, "b", "kept").await?);
    for (source, to, replaced) in [(&old_source, "b", &target), (&source, "b", &old_target), (&source, "c", &target)] {
        fails("a copy between outdated versions", store.replace_version(source, to, replaced).await, as_changed)?;
    }
    store.expect_content("b", "kept").await?;
    store.expect_absent("c").await?;
    let copy = store.replace_version(&source, "b", &target).await?;
    expect_same_version(&version(store, "b").await?, &copy)?;
    store.expect_content("a", "source").await?;
    store.expect_content("b", "source").await
}

pub(super) async fn renaming_over_a_file(store: Subject<'_>) -> Outcome {
    store.put("a", "source").await?;
    store.put("d/b", "target").await?;
    fails("renaming a file over a directory", store.rename_over(&key("a"), &key("d")).await, in_any_way)?;
    let renamed = store.rename_over(&key("a"), &key("d/b")).await;
    if !store.capabilities().rename {
        fails("a native rename", renamed, in_any_way)?;
        store.expect_content("a", "source").await?;
        return store.expect_content("d/b", "target").await;
    }
    renamed?;
    store.expect_content("d/b", "source").await?;
    store.expect_absent("a").await
}

pub(super) async fn object_headers(store: Subject<'_>) -> Outcome {
    let headers = [("content-type", "text/csv; charset=utf-8"), ("x-amz-meta-origin", "a b&c")];
    let headers = BTreeMap::from(headers.map(|(name, value)| (name.to_owned(), value.to_owned())));
    for (name, length) in [("single", 1), ("multipart", crate::PART_BYTES_MIN + 1)] {
        let options = WriteOptions { headers: headers.clone(), ..WriteOptions::default() };
        let written = store.put_with(name, vec![0; length].into(), options).await?;
        let found = store.headers(&written.key, written.fingerprint.as_ref()).await?;
        if !store.capabilities().etags {
            return ensure(found.is_empty(), "a file system returned headers");
        }
        equal(&format!("the headers of {name:?}"), &found, &headers)?;
        store.put(name, "newer").await?;
        let outdated = store.headers(&written.key, written.fingerprint.as_ref()).await;
        fails("reading the headers of a replaced version", outdated, as_changed)?;
    }
    fails("reading the headers of a missing file", store.headers(&key("missing"), None).await, as_not_found)
}

pub(super) async fn bulk_deletes(store: Subject<'_>) -> Outcome {
    let recorded = [put_version(store, "a", "old").await?, put_version(store, "b", "old").await?];
    store.put("a", "newer").await?;
    let results = store.delete_versions(&recorded).await?;
    equal("deleting an unchanged file", results.get(1), Some(&Ok(Removal::Deleted)))?;
    let is_kept = store.stat_version("a").await?.is_some();
    let is_refused = results[0].as_ref().is_err_and(|error| error.is_changed());
    ensure(is_refused == is_kept, "the result of deleting a replaced version is not what happened")?;
    let capabilities = store.capabilities();
    let compares = capabilities.conditional_delete || capabilities.directories;
    ensure(is_kept || !compares, "a replaced version was deleted")
}
