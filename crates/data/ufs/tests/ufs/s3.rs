//! Tests S3 over real HTTP, with and without injected faults.

use crate::support::{S3, layered, s3_store};
use bytes::Bytes;
use std::time::Duration;
use testkit::proxy::{Fault, FaultProxy, Protocol, Rule, Side};
use types::ErrorKind;
use ufs::conformance::{get, key, pattern, put};
use ufs::{Failure, LayerOptions, UnderStore, Verb, WriteOptions};

const TIMEOUT: Duration = Duration::from_secs(20);

fn proxy(s3: &S3) -> FaultProxy {
    FaultProxy::start(s3.server.addr(), Protocol::Http1).expect("a proxy")
}

#[tokio::test]
async fn missing_bucket_bad_credential_and_dead_endpoint_are_reported() {
    let s3 = S3::start();
    let (id, secret) = (s3.server.access_key().to_owned(), s3.server.secret_key().to_owned());
    let missing = s3.store("s3://no-such-bucket");
    for error in [
        missing.check().await.expect_err("no bucket"),
        missing.stat(&key("x")).await.expect_err("no bucket"),
        missing.list(&key(""), None, 10).await.expect_err("no bucket"),
        missing.read(&key("x"), 0..1, None).await.expect_err("no bucket"),
    ] {
        assert!(matches!(error.failure(), Failure::NoStore { .. }), "{error}");
        assert!(error.to_string().contains("NoSuchBucket"), "{error}");
        assert_eq!(error.kind(), ErrorKind::Precondition);
    }
    for (id, secret, code) in
        [(&id[..], "wrong-secret", "SignatureDoesNotMatch"), ("wrong-id", &secret[..], "InvalidAccessKeyId")]
    {
        let store = s3_store("s3://bucket", &s3.server.endpoint(), id, secret);
        let error = store.check().await.expect_err("the credential is invalid");
        assert!(matches!(error.failure(), Failure::BadCredential { .. }), "{error}");
        assert!(error.to_string().contains(code), "{error}");
        for hidden in [id, secret] {
            assert!(!error.to_string().contains(hidden) && !format!("{error:?}").contains(hidden), "{error}");
        }
    }
    let unused_address = std::net::TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("an address");
    let store = s3_store("s3://bucket", &format!("http://{unused_address}"), &id, &secret);
    let error = store.check().await.expect_err("no server is listening");
    assert!(matches!(error.failure(), Failure::Unreachable { .. }), "{error}");
    assert!(error.to_string().to_lowercase().contains("refused"), "{error}");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}

#[tokio::test]
async fn keys_that_cannot_be_paths_are_skipped_and_counted() {
    let s3 = S3::start();
    let over_long = format!("d/{}", "x".repeat(256));
    for raw in ["d/a", "d//b", "d/./c", "d/../e", &over_long, "d/z", "d/sub//x", "d/sub/ok", "/lead", "/lead/x", "d/"] {
        s3.server.put("bucket", raw, b"x").expect("an object");
    }
    let store = s3.store("s3://bucket");
    for limit in [1, 2, 100] {
        let (mut names, mut skipped, mut after) = (Vec::new(), 0, None);
        loop {
            let page = store.list(&key("d/"), after.as_ref(), limit).await.expect("a page");
            names.extend(page.entries.iter().map(|info| info.key.to_string()));
            skipped += page.skipped.count;
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(names, ["d/a", "d/sub/", "d/z"], "with a limit of {limit}");
        assert_eq!(skipped, 4, "with a limit of {limit}"); // d//, d/./, d/../ and the long one
    }
    let page = store.list(&key(""), None, 100).await.expect("a page");
    assert_eq!(page.entries.iter().map(|info| info.key.as_str()).collect::<Vec<_>>(), ["d/"]);
    let [sample] = page.skipped.samples.as_slice() else { panic!("one key: {:?}", page.skipped) };
    assert_eq!((page.skipped.count, sample.key.as_str()), (1, "/"));
    assert!(sample.why.starts_with("it begins with a slash"), "{}", sample.why);
    let page = store.list_recursive(&key(""), None, 100).await.expect("a page");
    let names: Vec<_> = page.entries.iter().map(|info| info.key.as_str()).collect();
    assert_eq!(names, ["d/", "d/a", "d/sub/ok", "d/z"]);
    assert_eq!(page.skipped.count, 7);
    // A key with a leading slash differs from the key without it. Neither can be found or deleted under the other's
    // name.
    assert_eq!(store.stat(&key("lead")).await, Ok(None));
    store.delete(&key("lead"), None).await.expect("deleting a missing key succeeds");
    assert!(s3.server.get("bucket", "/lead").expect("a get").is_some());
}

#[tokio::test]
async fn pages_of_a_large_directory_keep_the_order_of_keys() {
    let s3 = S3::start();
    let mut expected = Vec::new();
    for index in 0..2300 {
        let name = format!("p/{index:05}");
        if index % 3 == 0 {
            s3.server.put("bucket", &format!("{name}/below"), b"").expect("an object");
            expected.push(format!("{name}/"));
        } else {
            s3.server.put("bucket", &name, b"").expect("an object");
            expected.push(name);
        }
    }
    let store = s3.store("s3://bucket/p");
    let expected: Vec<_> = expected.iter().map(|name| &name[2..]).collect();
    for (limit, use_new_store) in [(1000, false), (700, false), (10_000, false), (999, true)] {
        let (mut names, mut after) = (Vec::new(), None);
        loop {
            // A new store has no cursor, so it resumes after the last key.
            let page_store = if use_new_store { s3.store("s3://bucket/p") } else { store.clone() };
            let page = page_store.list(&key(""), after.as_ref(), limit).await.expect("a page");
            names.extend(page.entries.into_iter().map(|info| info.key.to_string()));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert!(names == expected, "with a limit of {limit}: {} of {} names", names.len(), expected.len());
    }
}

#[tokio::test]
async fn interrupted_read_resumes_at_its_offset() {
    let s3 = S3::start();
    let proxy = proxy(&s3);
    let store = layered(s3.store_at("s3://bucket", &proxy.endpoint()), LayerOptions::default());
    let content = pattern(3 << 20, 7);
    let info = put(&store, "o", content.clone()).await;
    let length = info.length;
    for fault in [
        Fault::Cut { side: Side::Response, after_bytes: 1_000_000 },
        Fault::Truncate { after_bytes: 1_500_000 },
        Fault::Length(-1_000_000),
        Fault::Status(503),
        Fault::Status(500),
    ] {
        proxy.inject(Rule::times(2, fault.clone()).method("GET"));
        let read = store.read(&key("o"), 0..length, info.fingerprint.as_ref()).await.expect("a read");
        assert!(read.collect().await.expect("all bytes") == content, "{fault:?}");
        proxy.clear();
    }
    assert!(store.metrics().of(Verb::Read).retries >= 8, "{:?}", store.metrics().of(Verb::Read));

    // Without the layer a short body is an error, not the end.
    let bare = s3.store_at("s3://bucket", &proxy.endpoint());
    for fault in [Fault::Truncate { after_bytes: 100_000 }, Fault::Length(-1000)] {
        proxy.inject(Rule::once(fault.clone()).method("GET"));
        let read = bare.read(&key("o"), 0..length, None).await.expect("a read");
        let error = read.collect().await.expect_err("bytes are missing");
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{fault:?}: {error}");
        proxy.clear();
    }
}

#[tokio::test]
async fn bit_flip_in_a_whole_object_read_is_retried() {
    let s3 = S3::start();
    let proxy = proxy(&s3);
    let store = layered(s3.store_at("s3://bucket", &proxy.endpoint()), LayerOptions::default());
    let content = pattern(200_000, 5);
    put(&store, "o", content.clone()).await;
    let flip = proxy.inject(Rule::once(Fault::Flip { side: Side::Response, at: 150_000 }).method("GET").path("/o"));
    assert!(get(&store, "o").await == content);
    assert_eq!((proxy.hits(flip), store.metrics().of(Verb::Read).errors), (1, 1), "the corruption is counted");
}

#[tokio::test]
async fn an_object_replaced_during_a_read_is_never_mixed() {
    let s3 = S3::start();
    let proxy = proxy(&s3);
    let store = layered(s3.store_at("s3://bucket", &proxy.endpoint()), LayerOptions::default());
    for is_pinned in [true, false] {
        let info = put(&store, "o", vec![1; 2 << 20]).await;
        proxy.inject(Rule::once(Fault::Cut { side: Side::Response, after_bytes: 500_000 }).method("GET"));
        let condition = info.fingerprint.as_ref().filter(|_| is_pinned);
        let read = store.read(&key("o"), 0..info.length, condition).await.expect("a read");
        s3.server.put("bucket", "o", &vec![2; 2 << 20]).expect("the object is replaced externally");
        let error = read.collect().await.expect_err("the rest is another version");
        assert!(error.is_changed(), "{error}");
        proxy.clear();
    }
}

#[tokio::test]
async fn an_upload_survives_a_failing_store() {
    let s3 = S3::start();
    let proxy = proxy(&s3);
    let store = layered(s3.store_at("s3://bucket", &proxy.endpoint()), LayerOptions::default());
    let content = pattern(30 << 20, 3);
    for (index, rule) in [
        Rule::times(3, Fault::Status(503)).method("PUT"),
        Rule::times(2, Fault::Cut { side: Side::Request, after_bytes: 1 << 20 }).method("PUT"),
        Rule::times(2, Fault::Status(500)).method("POST"),
        Rule::times(2, Fault::Status(503)).method("HEAD"),
    ]
    .into_iter()
    .enumerate()
    {
        let id = proxy.inject(rule);
        let name = format!("o{index}");
        let mut writer = store.write(&key(&name), WriteOptions::default()).await.expect("a writer");
        for chunk in content.chunks(1 << 20) {
            writer.write(Bytes::copy_from_slice(chunk)).await.expect("a write");
        }
        writer.finish().await.expect("the write finishes");
        assert!(proxy.hits(id) > 0, "rule {index} was never used");
        proxy.clear();
        assert!(get(&store, &name).await == content, "object {index} was read back with different content");
    }
    assert_eq!(s3.server.open_uploads(), 0);
}

#[tokio::test]
async fn an_upload_that_a_slow_store_creates_after_the_timeout_is_aborted() {
    let s3 = S3::start();
    let proxy = proxy(&s3);
    let options = LayerOptions { attempt_timeout: Duration::from_secs(2), ..LayerOptions::default() };
    let store = layered(s3.store_at("s3://bucket", &proxy.endpoint()), options);
    proxy.inject(Rule::once(Fault::Late).method("POST"));
    let content = pattern(9 << 20, 1);
    let mut writer = store.write(&key("o"), WriteOptions::default()).await.expect("a writer");
    writer.write(content.clone()).await.expect("a write");
    writer.finish().await.expect("the second upload finishes");
    proxy.clear();
    let is_aborted = async || proxy.stats().of("DELETE") > 0 && s3.server.open_uploads() == 0;
    testkit::try_eventually_async(TIMEOUT, is_aborted).await.expect("the first upload is aborted");
    assert!(get(&store, "o").await == content);
}

#[tokio::test]
async fn a_reset_connection_does_not_change_the_probed_conditions() {
    let s3 = S3::start();
    let proxy = proxy(&s3);
    let store = layered(s3.store_at("s3://bucket", &proxy.endpoint()), LayerOptions::default());
    let bucket = store.as_object_store().expect("a bucket");
    let expected = Box::pin(bucket.probe_conditions(&key("a/"))).await.expect("probed");
    let reset = Rule::once(Fault::Cut { side: Side::Request, after_bytes: 0 });
    let rule = proxy.inject(reset.method("POST").path("uploadId="));
    assert_eq!(Box::pin(bucket.probe_conditions(&key("b/"))).await.expect("probed again"), expected);
    assert_eq!(proxy.hits(rule), 1);
}

#[tokio::test]
async fn abandoned_upload_leaves_nothing_in_the_store() {
    let s3 = S3::start();
    let store = s3.store("s3://bucket");
    let start_upload = async || {
        let mut writer = store.write(&key("o"), WriteOptions::default()).await.expect("a writer");
        for seed in 0..5 {
            writer.write(pattern(8 << 20, seed)).await.expect("a write");
        }
        writer
    };
    let mut aborted = start_upload().await;
    assert_eq!(s3.server.open_uploads(), 1);
    aborted.abort().await.expect("the abort succeeds");
    assert_eq!(s3.server.open_uploads(), 0);
    drop(start_upload().await);
    testkit::try_eventually_async(TIMEOUT, async || s3.server.open_uploads() == 0).await.expect("aborted when dropped");
    assert_eq!(s3.server.keys("bucket", ""), Vec::<String>::new());
}

#[tokio::test]
async fn hung_requests_time_out() {
    let s3 = S3::start();
    let proxy = proxy(&s3);
    let options = LayerOptions {
        attempt_timeout: Duration::from_millis(200),
        transfer_timeout: Duration::from_millis(300),
        read_timeout: Duration::from_millis(500),
        attempts: 2,
        ..LayerOptions::default()
    };
    let store = layered(s3.store_at("s3://bucket", &proxy.endpoint()), options);
    put(&store, "o", pattern(2 << 20, 1)).await;
    proxy.inject(Rule::always(Fault::Hang { side: Side::Response, after_bytes: 0 }).method("GET").path("/o"));
    let error =
        store.read(&key("o"), 0..2 << 20, None).await.expect("the read opens").collect().await.expect_err("hangs");
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    proxy.clear();
    proxy.inject(Rule::always(Fault::Delay(Duration::from_secs(3))));
    let error = store.stat(&key("o")).await.expect_err("too slow");
    assert!(matches!(error.failure(), Failure::TimedOut { .. }), "{error}");
    let error = store.delete(&key("o"), None).await.expect_err("too slow");
    assert!(matches!(error.failure(), Failure::OutcomeUnknown { .. }), "{error}");
}

#[tokio::test]
async fn store_rejects_one_of_two_racing_exclusive_writes() {
    let s3 = S3::start();
    let store = s3.store("s3://bucket");
    for length in [10, 20 << 20] {
        let options = WriteOptions { condition: ufs::Condition::Absent, ..WriteOptions::default() };
        let mut first = store.write(&key("o"), options.clone()).await.expect("a writer");
        let mut second = store.write(&key("o"), options).await.expect("a writer");
        first.write(Bytes::from(vec![1; length])).await.expect("a write");
        second.write(Bytes::from(vec![2; length])).await.expect("a write");
        let (first, second) = tokio::join!(first.finish(), second.finish());
        assert_eq!(u8::from(first.is_ok()) + u8::from(second.is_ok()), 1, "{first:?} {second:?}");
        let loser_error = first.err().or(second.err()).expect("one write fails");
        assert!(loser_error.is_changed() || loser_error.kind().is_transient(), "{loser_error}");
        store.delete(&key("o"), None).await.expect("a delete");
    }
}

#[tokio::test]
async fn objects_are_distinguished_from_directories() {
    let s3 = S3::start();
    for raw in ["a", "a/b", "marker/", "full/", "full/x"] {
        s3.server.put("bucket", raw, b"").expect("an object");
    }
    let store = s3.store("s3://bucket");
    let names = |page: ufs::Page| page.entries.into_iter().map(|info| info.key.to_string()).collect::<Vec<_>>();
    assert_eq!(names(store.list(&key(""), None, 10).await.expect("a page")), ["a/", "full/", "marker/"]);
    assert_eq!(names(store.list(&key("marker/"), None, 10).await.expect("a page")), Vec::<String>::new());
    assert_eq!(names(store.list(&key("full/"), None, 10).await.expect("a page")), ["full/x"]);
    assert!(
        store.stat(&key("a")).await.expect("a stat").expect("the entry exists").key.is_dir(),
        "the directory takes precedence over the empty object"
    );
    assert!(store.stat(&key("a/")).await.expect("a stat").expect("the entry exists").key.is_dir());
    store.delete_dir(&key("full/")).await.expect("the marker is deleted");
    assert!(store.stat(&key("full")).await.expect("a stat").is_some(), "it still holds x");
}

#[tokio::test]
async fn a_key_too_long_for_the_store_is_refused_before_it_is_sent() {
    let s3 = S3::start();
    let store = s3.store("s3://bucket/prefix");
    let long = vec!["x".repeat(250); 5].join("/");
    let error = store.write(&key(&long), WriteOptions::default()).await.map(drop).expect_err("too long");
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().contains("1024"), "{error}");
}

#[tokio::test]
async fn foreign_markers_and_shadowed_keys_resolve_alike_at_every_page_size() {
    let s3 = S3::start();
    for empty in ["a", "a.x", "a/b", "f.x", "f/hidden", "x0", "x_$folder$", "y/z", "y0", "y_$folder$"] {
        s3.server.put("bucket", empty, b"").expect("an object");
    }
    for full in ["f", "z_$folder$"] {
        s3.server.put("bucket", full, b"data").expect("an object");
    }
    let store = s3.store("s3://bucket");
    let expected = ["a.x", "a/", "f", "f.x", "x/", "x0", "y/", "y0", "z_$folder$"].map(key);
    for limit in 1..=13 {
        let pages = ufs::conformance::pages(&*store, "", limit, false).await;
        let mut keys: Vec<_> = pages.iter().flat_map(|page| &page.entries).map(|info| info.key.clone()).collect();
        keys.sort();
        assert_eq!(keys, expected, "limit {limit}");
        let skipped: Vec<_> = pages.iter().flat_map(|page| &page.skipped.samples).map(|sample| &sample.key).collect();
        assert_eq!(skipped, ["a", "f/"], "limit {limit}");
    }
    for listed in expected {
        assert_eq!(store.stat(&listed.to_file()).await.expect("a stat").expect("it exists").key, listed);
    }
    assert_eq!(store.stat(&key("x_$folder$")).await, Ok(None));
    assert_eq!(
        store.list(&key("x/"), None, 10).await,
        Ok(ufs::Page { has_marker: Some(false), ..ufs::Page::default() })
    );
}

#[tokio::test]
async fn raw_keys_never_resolve_to_another_object() {
    let s3 = S3::start();
    for raw in ["d/../victim", "d/line\r\u{1}", "d/x//y", "victim"] {
        s3.server.put("bucket", raw, b"same").expect("an object");
    }
    let store = s3.store("s3://bucket");
    let listed = store.list_versions(&key("d/"), None, 10).await.expect("a page").objects;
    assert_eq!(store.stat_version("d/../victim").await, Ok(Some(listed[0].clone())));
    assert_eq!(store.copy_version(&listed[0], "e/../new").await.expect_err("no URL").kind(), ErrorKind::Invalid);
    store.copy_version(&listed[2], "e/x//y").await.expect("a copy");
    assert_eq!(store.delete_versions(&listed).await, Ok(vec![Ok(ufs::Removal::Deleted); 3]));
    assert_eq!(s3.server.keys("bucket", ""), ["e/x//y", "victim"]);
}

#[tokio::test]
async fn deletes_stay_conditional_with_and_without_the_bulk_request() {
    let s3 = S3::start();
    let proxy = proxy(&s3);
    let store = s3.store_at("s3://bucket", &proxy.endpoint());
    for _ in 0..2 {
        put(&*store, "a", "old").await;
        put(&*store, "b", "old").await;
        let listed = store.list_versions(&key(""), None, 10).await.expect("a page").objects;
        put(&*store, "a", "new").await;
        let results = store.delete_versions(&listed).await.expect("results");
        assert!(results[0].as_ref().is_err_and(ufs::UfsError::is_changed), "{results:?}");
        assert_eq!(s3.server.keys("bucket", ""), ["a"]);
        proxy.inject(Rule::always(Fault::Status(501)).method("POST"));
    }
}

#[tokio::test]
async fn a_bucket_named_like_the_start_of_the_host_is_reached() {
    let s3 = S3::start();
    assert!(s3.server.endpoint().starts_with("http://127."));
    s3.server.create_bucket("127").expect("a bucket");
    let store = s3.store("s3://127");
    put(&*store, "o", "content").await;
    assert_eq!(get(&*store, "o").await, "content");
}
