//! Checks of reads and lookups.

use super::expect::{as_changed, as_not_found, ensure, equal, fails, in_any_way, present};
use super::{Outcome, Subject, key, pattern};
use crate::error::Failure;
use crate::store::Page;
use types::Fingerprint;

pub(super) async fn ranged_reads(store: Subject<'_>) -> Outcome {
    let content = pattern(3_000_000, 1);
    let end = store.put("o", content.clone()).await?.length;
    equal("the length of a new file", end, 3_000_000)?;
    for range in [0..1, 0..end, 1..2, 999_999..2_000_001, end - 1..end, 17..17, end..end] {
        let read = store.read(&key("o"), range.clone(), None).await?.collect().await?;
        let index = |offset: u64| usize::try_from(offset).expect("the file is small");
        ensure(read == content[index(range.start)..index(range.end)], &format!("the range {range:?} has wrong data"))?;
    }
    Ok(())
}

pub(super) async fn reading_past_the_end(store: Subject<'_>) -> Outcome {
    store.put("o", "0123456789").await?;
    for range in [0..11, 9..11, 10..11, 100..200] {
        let outcome = async { store.read(&key("o"), range.clone(), None).await?.collect().await }.await;
        fails(&format!("reading {range:?} of 10 bytes"), outcome, |failure| matches!(failure, Failure::Short { .. }))?;
    }
    Ok(())
}

pub(super) async fn conditional_reads(store: Subject<'_>) -> Outcome {
    let (name, old) = (key("o"), store.put("o", "first version").await?.fingerprint);
    let read = store.read(&name, 0..5, old.as_ref()).await?;
    equal("the fingerprint of a read", &read.fingerprint, &old)?;
    equal("the data", read.collect().await?, "first")?;
    for content in ["other version", ""] {
        store.put("o", content).await?;
        fails("reading a replaced version", store.read(&name, 0..5, old.as_ref()).await, as_changed)?;
    }
    let unknown = Fingerprint::Etag("no such".into());
    fails("reading an unknown version", store.read(&name, 0..5, Some(&unknown)).await, as_changed)
}

pub(super) async fn fingerprints(store: Subject<'_>) -> Outcome {
    let listed = |page: Page| page.entries.into_iter().map(|info| info.fingerprint).collect::<Vec<_>>();
    let (dir, mut seen) = (key("d/"), Vec::new());
    for fill in 0..8_u8 {
        let written = Some(present("a fingerprint", store.put("d/o", vec![fill; 4]).await?.fingerprint)?);
        equal("the fingerprint in a status", &store.existing("d/o").await?.fingerprint, &written)?;
        equal("the fingerprints in a listing", listed(store.list(&dir, None, 10).await?), [written.clone()])?;
        let tree = store.list_recursive(&dir, None, 10).await?;
        equal("the fingerprints in a recursive listing", listed(tree), [written.clone()])?;
        let read = store.read(&key("d/o"), 0..4, None).await?.fingerprint;
        equal("the fingerprint of a read", &read, &written)?;
        ensure(!seen.contains(&written), "two versions of a file have the same fingerprint")?;
        seen.push(written);
    }
    Ok(())
}

pub(super) async fn missing_entries(store: Subject<'_>) -> Outcome {
    store.put("d/f", "x").await?;
    for name in ["nowhere", "d/nothing", "x/y/z"] {
        fails("reading a missing file", store.read(&key(name), 0..1, None).await, as_not_found)?;
        store.expect_absent(name).await?;
    }
    for name in ["d/", "d"] {
        fails("reading a directory", store.read(&key(name), 0..1, None).await, in_any_way)?;
    }
    for (name, expected) in [("d", "d/"), ("d/", "d/"), ("d/f", "d/f")] {
        equal(&format!("the key found for {name:?}"), store.existing(name).await?.key.as_str(), expected)?;
    }
    store.expect_absent("d/f/").await?;
    store.expect_absent("d/f/g").await
}
