//! Checks of writes.

use super::expect::{as_changed, ensure, equal, fails, in_any_way, present};
use super::{Outcome, Subject, key, pattern};
use crate::error::UfsError;
use crate::store::{Condition, ObjectInfo, WriteOptions, Writer};
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use types::Fingerprint;

const MIB: usize = 1 << 20;

async fn begin(store: Subject<'_>, name: &str) -> Outcome<Box<dyn Writer>> {
    Ok(store.write(&key(name), WriteOptions::default()).await?)
}

fn with_condition(condition: Condition) -> WriteOptions {
    WriteOptions { condition, ..WriteOptions::default() }
}

pub(super) async fn content_round_trip(store: Subject<'_>) -> Outcome {
    for (seed, length) in (0..).zip([0, 1, 4095, MIB - 1, MIB, 8 * MIB - 1, 8 * MIB, 8 * MIB + 1, 21 * MIB + 5]) {
        let (name, content) = (format!("made/up/{length}"), pattern(length, seed));
        let mut writer = begin(store, &name).await?;
        for chunk in content.chunks(700_001) {
            writer.write(Bytes::copy_from_slice(chunk)).await?;
        }
        let written = writer.finish().await?;
        equal("the length of a new file", usize::try_from(written.length), Ok(length))?;
        equal("the key of a new file", written.key.as_str(), name.as_str())?;
        equal(&format!("the fingerprint of {name:?}"), store.existing(&name).await?.fingerprint, written.fingerprint)?;
        store.expect_content(&name, content).await?;
    }
    Ok(())
}

pub(super) async fn atomic_visibility(store: Subject<'_>) -> Outcome {
    store.put("old", "as it was").await?;
    let (mut creating, mut overwriting) = (begin(store, "new").await?, begin(store, "old").await?);
    for seed in 0..3 {
        creating.write(pattern(8 * MIB, seed)).await?;
        overwriting.write(pattern(8 * MIB, seed)).await?;
    }
    store.expect_tree("", 10, &["old"]).await?;
    store.expect_absent("new").await?;
    store.expect_content("old", "as it was").await?;
    creating.finish().await?;
    overwriting.finish().await?;
    store.expect_tree("", 10, &["new", "old"]).await?;
    equal("the length of the replaced file", store.get("old").await?.len(), 24 * MIB)
}

pub(super) async fn abandoned_writes(store: Subject<'_>) -> Outcome {
    for length in [10, 20 * MIB] {
        let (mut aborted, mut dropped) = (begin(store, "d/aborted").await?, begin(store, "d/dropped").await?);
        for chunk in pattern(length, 1).chunks(5 * MIB) {
            aborted.write(Bytes::copy_from_slice(chunk)).await?;
            dropped.write(Bytes::copy_from_slice(chunk)).await?;
        }
        aborted.abort().await?;
        fails("finishing an aborted write", aborted.finish().await, in_any_way)?;
        drop(dropped);
        store.expect_tree("", 10, &[]).await?;
    }
    Ok(())
}

pub(super) async fn concurrent_writes(store: Subject<'_>) -> Outcome {
    let name = |seed: u8| format!("p/{}/{seed}", seed % 3);
    try_join_all((0..16).map(|seed| async move { store.put(&name(seed), pattern(100_000, seed)).await })).await?;
    for seed in 0..16 {
        store.expect_content(&name(seed), pattern(100_000, seed)).await?;
    }
    Ok(())
}

pub(super) async fn conditional_writes(store: Subject<'_>) -> Outcome {
    for length in [3, 17 * MIB] {
        let name = format!("o{length}");
        let write = |fill: u8, condition| store.put_with(&name, vec![fill; length].into(), with_condition(condition));
        fails("replacing a missing file", write(0, Condition::Is(Fingerprint::Etag("gone".into()))).await, as_changed)?;
        let first = present("a fingerprint", write(1, Condition::Absent).await?.fingerprint)?;
        fails("creating an existing file", write(2, Condition::Absent).await, as_changed)?;
        store.expect_content(&name, vec![1; length]).await?;
        let second = present("a fingerprint", write(3, Condition::Is(first.clone())).await?.fingerprint)?;
        fails("replacing an outdated version", write(4, Condition::Is(first)).await, as_changed)?;
        store.expect_content(&name, vec![3; length]).await?;
        write(5, Condition::Is(second)).await?;
        store.expect_content(&name, vec![5; length]).await?;
    }
    Ok(())
}

/// Appends `data` to a version of a file. The writer sends the prefix itself if the store cannot copy it.
async fn append(store: Subject<'_>, base: &ObjectInfo, prefix: Bytes, data: Bytes) -> Result<ObjectInfo, UfsError> {
    let condition = base.fingerprint.clone().map_or(Condition::Any, Condition::Is);
    let mut writer = store.write(&base.key, with_condition(condition)).await?;
    if !writer.copy_prefix(base.length).await? {
        writer.write(prefix).await?;
    }
    writer.write(data).await?;
    writer.finish().await
}

pub(super) async fn copied_prefixes(store: Subject<'_>) -> Outcome {
    let mut content = pattern(5 * MIB - 1, 0);
    let mut version = store.put("log", content.clone()).await?;
    for (seed, length) in (1..).zip([2, 7, 0, 9 * MIB]) {
        let data = pattern(length, seed);
        version = append(store, &version, content.clone(), data.clone()).await?;
        content = [content, data].concat().into();
        equal("the length after an append", usize::try_from(version.length), Ok(content.len()))?;
        equal("the fingerprint after an append", &store.existing("log").await?.fingerprint, &version.fingerprint)?;
        store.expect_content("log", content.clone()).await?;
    }
    Ok(())
}

pub(super) async fn copied_prefix_of_a_changed_file(store: Subject<'_>) -> Outcome {
    let (old, new) = (pattern(6 * MIB, 1), pattern(6 * MIB + 1, 2));
    let base = store.put("log", old.clone()).await?;
    let condition = Condition::Is(present("a fingerprint", base.fingerprint.clone())?);
    let mut writer = store.write(&base.key, with_condition(condition)).await?;
    writer.copy_prefix(base.length).await?;
    store.put("log", new.clone()).await?;
    writer.write("line".into()).await?;
    fails("an append to a file that changed after the copy", writer.finish().await, as_changed)?;
    fails(
        "an append to a file that changed before the copy",
        append(store, &base, old, "line".into()).await,
        as_changed,
    )?;
    store.expect_content("log", new).await
}

/// Races several writers for one name. A store without exclusive creation must still not mix their data.
pub(super) async fn exclusive_create(store: Subject<'_>) -> Outcome {
    let mut writers = Vec::new();
    for seed in 0..8 {
        let mut writer = store.write(&key("contested"), with_condition(Condition::Absent)).await?;
        writer.write(pattern(1000, seed)).await?;
        writers.push(writer);
    }
    let finishing: Vec<_> = writers.iter_mut().map(|writer| writer.finish()).collect();
    let outcomes = join_all(finishing).await;
    let winners: Vec<u8> = (0..).zip(outcomes).filter_map(|(seed, outcome)| outcome.is_ok().then_some(seed)).collect();
    if store.capabilities().exclusive_create {
        equal("the number of concurrent writers that created one file", winners.len(), 1)?;
    }
    let content = store.get("contested").await?;
    ensure(winners.into_iter().any(|seed| content == pattern(1000, seed)), "the file holds no successful writer's data")
}

pub(super) async fn writing_a_directory(store: Subject<'_>) -> Outcome {
    fails("writing a directory", store.write(&key("d/"), WriteOptions::default()).await, in_any_way)?;
    fails("writing the root", store.write(&key(""), WriteOptions::default()).await, in_any_way)
}
