//! Checks of listings and names.

use super::expect::{as_not_found, ensure, equal, fails, present};
use super::{Outcome, Subject, key};
use crate::error::Failure;
use crate::store::ObjectKind;

pub(super) async fn empty_store(store: Subject<'_>) -> Outcome {
    store.check().await?;
    let root = store.existing("").await?;
    equal("the root's status", (root.kind, root.key.as_str(), root.length), (ObjectKind::Dir, "", 0))?;
    store.expect_listing("", 10, &[]).await?;
    store.expect_tree("", 10, &[]).await?;
    store.expect_absent("a").await?;
    store.expect_absent("a/").await?;
    store.sweep(types::UnixMs(i64::MAX / 2_000_000)).await?;
    Ok(())
}

/// Names with characters that sort next to the slash, where paging and grouping tend to go wrong.
const NAMES: &[&str] = &["a!", "a-b", "a/x", "a/y/z", "a0", "b ", "b/c", "zz/1", "zz/2", "é", "ü/x"];

pub(super) async fn directory_listing_order(store: Subject<'_>) -> Outcome {
    for name in NAMES {
        store.put(name, *name).await?;
        store.put(&format!("deep/{name}"), *name).await?;
    }
    let names = ["a!", "a-b", "a/", "a0", "b ", "b/", "zz/", "é", "ü/"].map(|name| format!("deep/{name}"));
    let expected = names.each_ref().map(String::as_str);
    for limit in [1, 2, 3, 4, 5, 8, 9, 10, 1000] {
        store.expect_listing("deep/", limit, &expected).await?;
    }
    for (index, name) in expected.iter().enumerate() {
        let page = store.list(&key("deep/"), Some(&store.behind(&key(name))), 1000).await?;
        let rest: Vec<&str> = page.entries.iter().map(|info| info.key.as_str()).collect();
        equal(&format!("the listing after {name:?}"), rest, &expected[index + 1..])?;
    }
    store.expect_listing("", 3, &["a!", "a-b", "a/", "a0", "b ", "b/", "deep/", "zz/", "é", "ü/"]).await?;
    for info in store.pages("deep/", 4, false).await?.into_iter().flat_map(|page| page.entries) {
        let (name, is_dir) = (&info.key, info.key.is_dir());
        let length = if is_dir { 0 } else { name.as_str().len() - "deep/".len() };
        equal(&format!("the length of {name:?}"), usize::try_from(info.length), Ok(length))?;
        ensure((info.kind == ObjectKind::Dir) == is_dir, &format!("{name:?} is listed with the wrong kind"))?;
        ensure(info.fingerprint.is_none() == is_dir, &format!("{name:?}: exactly the files must have fingerprints"))?;
        ensure(is_dir || info.mtime_ns.is_some(), &format!("{name:?} has no modification time"))?;
    }
    Ok(())
}

pub(super) async fn recursive_listing_order(store: Subject<'_>) -> Outcome {
    let files: Vec<String> = NAMES.iter().map(|name| format!("t/{name}")).collect();
    for name in &files {
        store.put(name, "x").await?;
    }
    store.make_dir(&key("t/empty/"), None).await?;
    store.put("tt", "not below it").await?;
    let mut expected: Vec<&str> = files.iter().map(String::as_str).chain(["t/empty/"]).collect();
    if store.capabilities().directories {
        expected.extend(["t/a/", "t/a/y/", "t/b/", "t/zz/", "t/ü/"]);
    }
    expected.sort_unstable();
    for limit in [1, 2, 3, 5, 7, 1000] {
        store.expect_tree("t/", limit, &expected).await?;
    }
    store.expect_tree("t/zz/", 1, &["t/zz/1", "t/zz/2"]).await
}

pub(super) async fn listing_a_missing_directory(store: Subject<'_>) -> Outcome {
    store.put("f", "x").await?;
    fails("listing a missing directory", store.list(&key("nowhere/"), None, 10).await, as_not_found)?;
    fails("listing a file", store.list(&key("f/"), None, 10).await, |failure| {
        matches!(failure, Failure::NotFound | Failure::NotDirectory)
    })
}

pub(super) async fn repeating_a_page(store: Subject<'_>) -> Outcome {
    for index in 0..7 {
        store.put(&format!("d/{index}"), "x").await?;
    }
    let dir = key("d/");
    let token = present("the token of the second page", store.list(&dir, None, 3).await?.next)?;
    let second = store.list(&dir, Some(&token), 3).await?;
    let again = store.list(&dir, Some(&token), 3).await?;
    equal("the repeated page", &again.entries, &second.entries)?;
    let keys: Vec<_> = second.entries.iter().map(|info| info.key.as_str()).collect();
    equal("the second page", keys, ["d/3", "d/4", "d/5"])?;
    store.put("d/6a", "x").await?;
    let last = store.list(&dir, again.next.as_ref(), 3).await?;
    ensure(last.entries.iter().any(|info| info.key.as_str() == "d/6"), "a new file made the listing skip another")
}

pub(super) async fn special_characters_in_names(store: Subject<'_>) -> Outcome {
    let mut names = vec![
        "with blank",
        " blank at both ends ",
        "ünïcödé 文件 🪿",
        "a+b%20c?d=e&f#g;hi@j,k",
        "quote'\"back\\tick`",
        "paren(s)[b]{c}<d>^|~*$!",
        "...",
        "-dash",
        "a%2Fb",
        "dir . /file . ",
        " d/ e",
    ];
    // A server is recognised by its first response.
    store.check().await?;
    if store.capabilities().quirks.contains(types::Quirk::NoBackslashes) {
        names.retain(|name| !name.contains('\\'));
        names.push("quote'\"tick`");
        let written = store.put("back\\slash", "x").await;
        fails("writing a name with a backslash", written, |failure| matches!(failure, Failure::BadRequest { .. }))?;
    }
    if store.capabilities().quirks.contains(types::Quirk::NoTrailingDots) {
        names.retain(|name| !name.ends_with('.'));
        let written = store.put("...", "x").await;
        fails("writing a name that ends in a dot", written, |failure| matches!(failure, Failure::BadRequest { .. }))?;
    }
    // HDFS forbids colons. A store may refuse a name, but must not alter it.
    match store.put("a:b", "a:b").await {
        Err(error) if store.capabilities().directories && matches!(error.failure(), Failure::BadRequest { .. }) => {}
        written => names.push(written.map(|_| "a:b")?),
    }
    for name in &names {
        equal("the key of a new file", store.put(name, *name).await?.key.as_str(), *name)?;
        store.expect_content(name, *name).await?;
    }
    names.sort_unstable();
    let mut found = store.names("", 4, true).await?;
    found.retain(|name| !name.ends_with('/'));
    equal("the listed files", &found, &names)?;
    store.expect_listing(" d/", 4, &[" d/ e"]).await?;
    for name in names {
        let to = format!("copies/{name}");
        store.copy(&key(name), &key(&to), None).await?;
        store.expect_content(&to, name).await?;
        store.delete(&key(name), None).await?;
        store.expect_absent(name).await?;
    }
    Ok(())
}
