//! Tests the deadlines, retries and limits of `Layered` with injected faults, on Tokio's paused clock.

use crate::support::layered;
use bytes::Bytes;
use futures::StreamExt;
use std::sync::Arc;
use std::time::Duration;
use types::ErrorKind;
use ufs::conformance::{get, key, pattern, put};
use ufs::fault::{Fault, Faulty, Rule};
use ufs::{
    Condition, Failure, LATENCY_BOUNDS_US, LayerOptions, Layered, MemoryStore, ReadOnly, UnderStore, Verb, WriteOptions,
};

fn unreachable_failure() -> Failure {
    Failure::Unreachable { words: "down".into() }
}

fn faulty(rules: Vec<Rule>) -> (Arc<Faulty>, Layered) {
    let inner = Arc::new(Faulty::new(Arc::new(MemoryStore::new("faulty")), 1, rules));
    (inner.clone(), layered(inner, LayerOptions::default()))
}

#[tokio::test(start_paused = true)]
async fn only_transient_failures_are_retried() {
    let (inner, store) = faulty(vec![]);
    put(&store, "o", "x").await;
    let busy = Failure::Busy { words: "slow down".into() };
    for failure in [unreachable_failure(), busy] {
        inner.set_rules(vec![Rule { times: 3, ..Rule::nth(Verb::Stat, 1, Fault::Fail(failure)) }]);
        assert!(store.stat(&key("o")).await.expect("the fourth attempt").is_some());
    }
    inner.set_rules(vec![Rule::always(Verb::Stat, Fault::Fail(unreachable_failure()))]);
    let before = inner.calls(Verb::Stat);
    assert_eq!(store.stat(&key("o")).await.expect_err("four attempts").kind(), ErrorKind::Unavailable);
    assert_eq!(inner.calls(Verb::Stat) - before, 4);
    for failure in [Failure::BadCredential { words: "no".into() }, Failure::Refused { words: "no".into() }] {
        inner.set_rules(vec![Rule::always(Verb::Stat, Fault::Fail(failure.clone()))]);
        let before = inner.calls(Verb::Stat);
        assert_eq!(*store.stat(&key("o")).await.expect_err("the failure is permanent").failure(), failure);
        assert_eq!(inner.calls(Verb::Stat) - before, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn mutation_without_a_response_has_an_unknown_outcome() {
    let (inner, store) = faulty(vec![Rule::always(Verb::Copy, Fault::Fail(unreachable_failure()))]);
    put(&store, "o", "x").await;
    let error = store.copy(&key("o"), &key("p"), None).await.expect_err("the store is unreachable");
    assert!(matches!(error.failure(), Failure::OutcomeUnknown { .. }), "{error}");
    assert_eq!(error.kind(), ErrorKind::Timeout);
    let before = inner.calls(Verb::Rename);
    inner.set_rules(vec![Rule::always(Verb::Rename, Fault::Fail(unreachable_failure()))]);
    store.rename(&key("o"), &key("p")).await.expect_err("the store is unreachable");
    assert_eq!(inner.calls(Verb::Rename) - before, 1, "a rename is not repeated");
}

#[tokio::test(start_paused = true)]
async fn lost_response_to_a_conditional_write_is_not_a_conflict() {
    let (inner, store) = faulty(vec![]);
    // The second `Write` call is the finish. It succeeds, but its response is lost.
    inner.set_rules(vec![Rule::nth(Verb::Write, 2, Fault::LoseAnswer(unreachable_failure()))]);
    let options = WriteOptions { condition: Condition::Absent, ..WriteOptions::default() };
    let mut writer = store.write(&key("o"), options).await.expect("a writer");
    writer.write(Bytes::from("mine")).await.expect("a write");
    let error = writer.finish().await.expect_err("the retry finds the first attempt's object");
    assert!(matches!(error.failure(), Failure::OutcomeUnknown { .. }), "{error}");
    assert_eq!(get(&store, "o").await, "mine");
}

#[tokio::test(start_paused = true)]
async fn interrupted_read_resumes_on_the_same_version() {
    let (inner, store) = faulty(vec![]);
    let content = pattern(2_000_000, 5);
    let info = put(&store, "o", content.clone()).await;
    for fault in [
        Fault::CutAfter(700_001, unreachable_failure()),
        Fault::EndAfter(300_000),
        Fault::CutAfter(0, unreachable_failure()),
    ] {
        inner.set_rules(vec![Rule { times: 2, ..Rule::nth(Verb::Read, 1, fault.clone()) }]);
        let read = store.read(&key("o"), 10..1_999_000, None).await.expect("a read");
        assert!(read.collect().await.expect("all bytes") == content.slice(10..1_999_000), "{fault:?}");
    }
    inner.set_rules(vec![Rule::nth(Verb::Read, 1, Fault::CutAfter(600_000, unreachable_failure()))]);
    let mut read = store.read(&key("o"), 0..info.length, None).await.expect("a read");
    let first = read.body.next().await.expect("a chunk").expect("bytes");
    put(&store, "o", vec![9; 2_000_000]).await;
    let rest: Vec<_> = read.body.collect().await;
    let bytes: usize = first.len() + rest.iter().flatten().map(Bytes::len).sum::<usize>();
    assert_eq!(bytes, 600_000, "no bytes of the new version are delivered");
    assert!(rest.into_iter().find_map(Result::err).expect("an error").is_changed());
    inner.set_rules(vec![Rule::always(Verb::Read, Fault::EndAfter(0))]);
    let error =
        store.read(&key("o"), 0..100, None).await.expect("opened").collect().await.expect_err("no bytes ever arrive");
    assert!(matches!(error.failure(), Failure::Short { expected_bytes: 100, .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn reads_survive_throttling_shorter_than_their_timeout() {
    let (inner, store) = faulty(vec![]);
    let content = pattern(1_000_000, 5);
    put(&store, "o", content.clone()).await;
    let start_time = tokio::time::Instant::now();
    inner.set_rules(vec![Rule::always(Verb::Read, Fault::Fail(Failure::Busy { words: "slow down".into() }))]);
    // More readers than the budget has retries.
    let readers = (0..150).map(|_| async {
        let read = store.read(&key("o"), 0..1_000_000, None).await?;
        read.collect().await
    });
    let end_throttling = async {
        let throttling = tokio::time::timeout(Duration::from_secs(30), std::future::pending::<()>());
        throttling.await.expect_err("the throttling lasts the full period");
        inner.set_rules(vec![]);
    };
    let (read, ()) = futures::future::join(futures::future::join_all(readers), end_throttling).await;
    assert!(start_time.elapsed() < Duration::from_secs(33), "the reads resume promptly: {:?}", start_time.elapsed());
    assert!(read.into_iter().all(|read| read.expect("the throttling has ended") == content));
    let read_calls = inner.calls(Verb::Read);
    assert!(read_calls < 150 * 40, "the store received {read_calls} reads in 30 s");

    // A permanent outage fails the read.
    inner.set_rules(vec![Rule::always(Verb::Read, Fault::Fail(unreachable_failure()))]);
    let start_time = tokio::time::Instant::now();
    assert_eq!(
        store.read(&key("o"), 0..10, None).await.expect_err("the store is unreachable").kind(),
        ErrorKind::Unavailable
    );
    assert!(start_time.elapsed() < LayerOptions::default().read_timeout, "{:?}", start_time.elapsed());
}

#[tokio::test(start_paused = true)]
async fn intermittent_faults_fail_no_read() {
    let (inner, store) = faulty(vec![]);
    let content = pattern(1_000_000, 5);
    put(&store, "o", content.clone()).await;
    let occasionally = |fault| Rule { per_mille: 50, ..Rule::always(Verb::Read, fault) };
    inner.set_rules(vec![
        occasionally(Fault::Fail(unreachable_failure())),
        occasionally(Fault::CutAfter(300_000, unreachable_failure())),
        occasionally(Fault::Delay(Duration::from_secs(3600))),
    ]);
    for number in 0..500 {
        let read = store.read(&key("o"), 0..1_000_000, None).await.unwrap_or_else(|error| panic!("{number}: {error}"));
        assert!(read.collect().await.unwrap_or_else(|error| panic!("{number}: {error}")) == content);
    }
    let counts = store.metrics().of(Verb::Read);
    assert!(counts.errors > 50, "too few faults were injected: {counts:?}");
}

#[tokio::test(start_paused = true)]
async fn an_attempt_has_a_deadline() {
    let (inner, store) = faulty(vec![Rule::always(Verb::Stat, Fault::Delay(Duration::from_secs(3600)))]);
    let start_time = tokio::time::Instant::now();
    let error = store.stat(&key("o")).await.expect_err("too slow");
    assert!(matches!(error.failure(), Failure::TimedOut { after_ms: 15_000 }), "{error}");
    assert!(start_time.elapsed() < Duration::from_secs(4 * 15 + 8), "{:?}", start_time.elapsed());
    let counts = store.metrics().of(Verb::Stat);
    assert_eq!((counts.attempts, counts.errors, counts.retries), (4, 4, 3));
    let slow = LATENCY_BOUNDS_US.iter().position(|bound| *bound == 30_000_000).expect("a bound");
    assert_eq!(counts.buckets[slow], 4, "{counts:?}");
    inner.set_rules(vec![Rule::always(Verb::Write, Fault::Delay(Duration::from_secs(3600)))]);
    assert!(store.write(&key("o"), WriteOptions::default()).await.map(drop).is_err());
}

#[tokio::test(start_paused = true)]
async fn reads_beyond_the_stream_limit_are_busy() {
    let inner = Arc::new(MemoryStore::new("limited"));
    let options = LayerOptions { streams_max: 2, ..LayerOptions::default() };
    let store = layered(inner, options);
    put(&store, "o", "0123456789").await;
    let first = store.read(&key("o"), 0..10, None).await.expect("a permit is free");
    let _second = store.read(&key("o"), 0..10, None).await.expect("a permit is free");
    let error = store.read(&key("o"), 0..10, None).await.expect_err("no permit is free");
    assert_eq!(error.kind(), ErrorKind::Busy, "{error}");
    assert!(store.stat(&key("o")).await.expect("a stat needs no stream permit").is_some());
    drop(first);
    store.read(&key("o"), 0..10, None).await.expect("a permit was released");
}

#[tokio::test(start_paused = true)]
async fn retry_budget_limits_requests_to_a_dead_store() {
    let (inner, store) = faulty(vec![Rule::always(Verb::Stat, Fault::Fail(unreachable_failure()))]);
    for _ in 0..200 {
        store.stat(&key("o")).await.expect_err("the store is unreachable");
    }
    assert_eq!(inner.calls(Verb::Stat), 200 + 100, "the retry budget is used up");
}

#[tokio::test(start_paused = true)]
async fn faults_are_the_same_for_the_same_seed() {
    let run = async |seed| {
        let memory = Arc::new(MemoryStore::new("seeded"));
        let store = Faulty::new(memory, seed, vec![Rule::sometimes(300, Fault::Fail(unreachable_failure()))]);
        let mut outcomes = Vec::new();
        for _ in 0..64 {
            outcomes.push(store.stat(&key("o")).await.is_ok());
        }
        outcomes
    };
    assert_eq!(run(7).await, run(7).await);
    assert_ne!(run(7).await, run(8).await);
}

#[tokio::test]
async fn stale_and_wrong_length_faults_alter_results() {
    let memory = Arc::new(MemoryStore::new("lying"));
    let store = Faulty::new(memory, 1, vec![]);
    put(&store, "d/a", "123").await;
    let entry_count = async || store.list(&key("d/"), None, 10).await.expect("a page").entries.len();
    assert_eq!(entry_count().await, 1);
    put(&store, "d/b", "123").await;
    store.set_rules(vec![Rule::nth(Verb::List, 1, Fault::Stale)]);
    assert_eq!((entry_count().await, entry_count().await), (1, 2));
    store.set_rules(vec![Rule::nth(Verb::Stat, 1, Fault::LieAboutLength(5))]);
    assert_eq!(store.stat(&key("d/a")).await.expect("a stat").expect("the object exists").length, 8);
}

#[tokio::test]
async fn read_only_store_rejects_mutations() {
    let inner = Arc::new(MemoryStore::new("fixed"));
    put(&*inner, "o", "x").await;
    let store = ReadOnly(inner);
    assert_eq!(get(&store, "o").await, "x");
    let error = store.delete(&key("o"), None).await.expect_err("read-only");
    assert_eq!(error.kind(), ErrorKind::Denied);
    assert_eq!(error.to_string(), "cannot delete mem://fixed/o: the store is mounted read-only");
    assert!(store.write(&key("p"), WriteOptions::default()).await.is_err());
    assert!(store.make_dir(&key("d/"), None).await.is_err());
    assert!(store.copy(&key("o"), &key("p"), None).await.is_err());
    assert!(store.rename(&key("o"), &key("p")).await.is_err());
}
