//! Transfers and options over the COS protocol, with injected faults. The tests run on Tokio's paused clock.

use crate::support::fake_cos::{FakeCos, Fault};
use crate::support::layered;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use ufs::conformance::{get, key, pattern, put};
use ufs::{Condition, Failure, LayerOptions, Layered, ObjectVersion, UnderStore, WriteOptions};

const MIB: usize = 1 << 20;
const PART: &str = "partNumber=";
const COMPLETE: &str = "POST /o?uploadId";

/// Opens a store with 1 MiB upload parts, and hence 8 MiB copy parts.
fn open(fake: &FakeCos, properties: &[(&str, &str)]) -> Layered {
    let store = fake.open("", &[properties, &[("upload.part.size", "1048576")]].concat());
    layered(Arc::new(store), LayerOptions::default())
}

async fn put_zeros(store: &Layered, name: &str, length: usize) -> ObjectVersion {
    put(store, name, vec![0; length]).await;
    store.stat_version(name).await.expect("a stat").expect("it exists")
}

#[tokio::test(start_paused = true)]
async fn parts_have_the_configured_size_and_concurrency() {
    for (properties, concurrency) in [(&[][..], 16), (&[("upload_thread_pool", "3")], 3)] {
        let fake = FakeCos::default();
        fake.inject(PART, usize::MAX, Fault::Delay(Duration::from_secs(1)));
        put_zeros(&open(&fake, properties), "o", 20 * MIB).await;
        assert_eq!((fake.requests(PART).len(), fake.most_delayed()), (20, concurrency));
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_survives_transient_failures() {
    let content = pattern(MIB + 1, 1);
    for (request, times, fault) in [
        (PART, 24, Fault::Refuse(503, "SlowDown")),
        (PART, 1, Fault::Refuse(400, "RequestTimeout")),
        (PART, 1, Fault::Refuse(400, "UserNetworkTooSlow")),
        (PART, 1, Fault::Delay(Duration::from_secs(3600))),
        (COMPLETE, 2, Fault::Refuse(200, "InternalError")),
        (COMPLETE, 9, Fault::Delay(Duration::from_secs(300))),
        (COMPLETE, 1, Fault::LoseResponse),
    ] {
        let fake = FakeCos::default();
        let store = open(&fake, &[]);
        fake.inject(request, times, fault);
        put(&store, "o", content.clone()).await;
        assert!(get(&store, "o").await == content && fake.open_uploads() == 0, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_completion_that_keeps_failing_is_aborted() {
    let fake = FakeCos::default();
    fake.inject(COMPLETE, usize::MAX, Fault::Refuse(200, "InternalError"));
    let mut writer = open(&fake, &[]).write(&key("o"), WriteOptions::default()).await.expect("a writer");
    writer.write(vec![0; 2 * MIB].into()).await.expect("a write");
    writer.finish().await.expect_err("the store never completes it");
    drop(writer);
    testkit::try_eventually_async(Duration::from_secs(20), async || fake.open_uploads() == 0).await.expect("an abort");
}

#[tokio::test(start_paused = true)]
async fn a_create_only_write_recognises_its_own_object_after_a_lost_response() {
    let fake = FakeCos::default();
    let store = open(&fake, &[]);
    let create = async |content: &'static str| {
        let options = WriteOptions { condition: Condition::Absent, ..WriteOptions::default() };
        let mut writer = store.write(&key("o"), options).await?;
        writer.write(content.into()).await?;
        writer.finish().await
    };
    fake.inject("PUT /o", 1, Fault::LoseResponse);
    create("first").await.expect("its own object");
    assert!(create("first").await.expect_err("the key is taken").is_changed());
    fake.inject("HEAD /o", 1, Fault::Refuse(500, "InternalError"));
    create("other").await.expect_err("the object has other content");
    assert_eq!(get(&store, "o").await, "first");
}

#[tokio::test(start_paused = true)]
async fn a_large_copy_has_a_deadline_per_part_and_is_aborted_on_drop() {
    let fake = FakeCos::default();
    let store = open(&fake, &[("upload_thread_pool", "2")]);
    let content = pattern(17 * MIB, 2);
    put(&store, "source", content.clone()).await;
    let source = store.stat_version("source").await.expect("a stat").expect("it exists");
    fake.inject(PART, usize::MAX, Fault::Delay(Duration::from_secs(100)));
    store.copy_version(&source, "o").await.expect("a copy that takes 200 s");
    assert_eq!((fake.requests("PUT /o?").len(), fake.most_delayed()), (3, 2));
    assert!(get(&store, "o").await == content);
    assert_eq!(
        *store.copy_version(&source, "o").await.expect_err("the target exists").failure(),
        Failure::AlreadyExists
    );
    timeout(Duration::from_secs(50), store.copy_version(&source, "dropped")).await.expect_err("still copying");
    assert_eq!(fake.open_uploads(), 1);
    testkit::try_eventually_async(Duration::from_secs(20), async || fake.open_uploads() == 0).await.expect("an abort");
}

#[tokio::test(start_paused = true)]
async fn a_small_copy_takes_two_requests_and_a_lost_response_is_not_a_conflict() {
    let fake = FakeCos::default();
    let store = open(&fake, &[]);
    let source = put_zeros(&store, "source", 1).await;
    let before = fake.requests("").len();
    store.copy_version(&source, "copy").await.expect("a copy");
    assert_eq!(fake.requests("").len() - before, 2);
    fake.inject("PUT /o", 1, Fault::LoseResponse);
    let error = store.copy_version(&source, "o").await.expect_err("the retry finds the first copy");
    assert!(matches!(error.failure(), Failure::OutcomeUnknown { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn archived_and_locked_objects_fail_at_once_with_a_remedy() {
    let fake = FakeCos::default();
    let store = open(&fake, &[]);
    let source = put_zeros(&store, "o", 1).await;
    // Each fault happens once, so a retry would succeed.
    fake.inject("GET /o", 1, Fault::Refuse(403, "InvalidObjectState"));
    fake.inject("PUT /copy", 1, Fault::Refuse(403, "InvalidObjectState"));
    fake.inject("DELETE /o", 1, Fault::Refuse(409, "ObjectLocked"));
    for (error, remedy) in [
        (store.read(&key("o"), 0..1, None).await.expect_err("archived"), "restore it"),
        (store.copy_version(&source, "copy").await.expect_err("archived"), "restore it"),
        (store.delete(&key("o"), None).await.expect_err("locked"), "retention"),
    ] {
        assert!(!error.kind().is_transient() && error.to_string().contains(remedy), "{error}");
    }
}

#[tokio::test]
async fn encryption_settings_reach_every_request_that_needs_them() {
    const KEY: &str = "MDEyMzQ1Njc4OUFCQ0RFRjAxMjM0NTY3ODlBQkNERUY=";
    let creating = ["PUT /small", "POST /large?uploads", "PUT /dir/", "PUT /copy"];
    for (algorithm, secret, suffix, value, others) in [
        ("SSE-COS", "", "", "AES256", &[][..]),
        ("SSE-KMS", "key-id", "-cos-kms-key-id", "key-id", &[]),
        ("SSE-C", KEY, "-customer-key", KEY, &["HEAD /small", "GET /small", PART]),
    ] {
        let fake = FakeCos::default();
        let store =
            open(&fake, &[("server-side-encryption.algorithm", algorithm), ("server-side-encryption.key", secret)]);
        store.copy_version(&put_zeros(&store, "small", 1).await, "copy").await.expect("a copy");
        put_zeros(&store, "large", MIB + 1).await;
        store.make_dir(&key("dir/"), None).await.expect("a marker");
        get(&store, "small").await;
        for request in creating.iter().chain(others) {
            assert_eq!(fake.requests(request)[0][format!("x-cos-server-side-encryption{suffix}")], value, "{request}");
        }
        let has_source_key =
            fake.requests("PUT /copy")[0].contains_key("x-cos-copy-source-server-side-encryption-customer-key");
        assert_eq!(has_source_key, algorithm == "SSE-C");
    }
}

#[tokio::test]
async fn an_object_with_non_ascii_headers_is_readable() {
    let fake = FakeCos::default();
    let store = open(&fake, &[]);
    put(&store, "o", "report").await;
    for name in ["content-disposition", "content-type", "cache-control", "x-cos-meta-title"] {
        fake.store_header("o", name, "attachment; filename=\"报告.pdf\"");
    }
    assert_eq!(get(&store, "o").await, "report");
}

#[tokio::test(start_paused = true)]
async fn a_prefix_is_copied_in_parts_despite_an_error_after_status_200() {
    let fake = FakeCos::default();
    let (store, prefix) = (open(&fake, &[]), pattern(17 * MIB, 1));
    let base = put(&store, "o", prefix.clone()).await;
    let condition = Condition::Is(base.fingerprint.expect("an ETag"));
    let mut writer =
        store.write(&key("o"), WriteOptions { condition, ..WriteOptions::default() }).await.expect("a writer");
    let before = fake.requests(PART).len();
    fake.inject(PART, 1, Fault::Refuse(200, "InternalError"));
    assert_eq!(writer.copy_prefix(base.length).await, Ok(true));
    writer.write("line".into()).await.expect("a write");
    writer.finish().await.expect("the object's CRC-64 is not that of the new bytes");
    assert_eq!(fake.requests(PART).len() - before, 4, "two copies, one retry and the new bytes");
    assert!(get(&store, "o").await == [&prefix[..], b"line"].concat());
}
