//! Runs the conformance suite on each store.

use crate::support::fake_cos::FakeCos;
use crate::support::{S3, layered, local};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use types::Secret;
use ufs::conformance::{get, key, pattern, put, run_all};
use ufs::{LayerOptions, MemoryStore, S3Options, UnderStore};

#[tokio::test]
async fn memory() {
    run_all(async || Arc::new(MemoryStore::new("conformance")) as Arc<dyn UnderStore>).await;
}

#[tokio::test]
async fn layered_memory() {
    run_all(async || {
        let store = Arc::new(MemoryStore::new("conformance"));
        Arc::new(layered(store, LayerOptions::default())) as Arc<dyn UnderStore>
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let count = AtomicU64::new(0);
    run_all(async || {
        let base = dir.path().join(count.fetch_add(1, Ordering::Relaxed).to_string());
        std::fs::create_dir(&base).expect("a base");
        local(&base)
    })
    .await;
    let leftovers: Vec<_> = walk(dir.path()).into_iter().filter(|name| name.contains(ufs::RESERVED_PREFIX)).collect();
    assert_eq!(leftovers, Vec::<String>::new(), "temporary files are left");
}

fn walk(path: &std::path::Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(path).expect("a directory").map(|entry| entry.expect("an entry")) {
        found.push(entry.path().display().to_string());
        if entry.file_type().expect("a type").is_dir() {
            found.extend(walk(&entry.path()));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s3_whole_bucket() {
    s3_suite("").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s3_below_a_prefix() {
    s3_suite("/some/pre fix").await;
}

async fn s3_suite(prefix: &str) {
    let s3 = S3::start();
    let count = AtomicU64::new(0);
    run_all(async || {
        let bucket = format!("bucket-{}", count.fetch_add(1, Ordering::Relaxed));
        s3.server.create_bucket(&bucket).expect("a bucket");
        s3.server.put(&bucket, "some/pre fiy", b"a neighbour of the prefix").expect("an object");
        if prefix.is_empty() {
            s3.server.delete(&bucket, "some/pre fiy").expect("removed");
        }
        s3.store(&format!("s3://{bucket}{prefix}"))
    })
    .await;
    testkit::try_eventually_async(std::time::Duration::from_secs(10), async || s3.server.open_uploads() == 0)
        .await
        .expect("every upload is completed or aborted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cos_native_protocol() {
    for prefix in ["", "pre/fix"] {
        run_all(async || Arc::new(FakeCos::default().open(prefix, &[])) as Arc<dyn UnderStore>).await;
    }
}

#[tokio::test]
async fn a_large_cos_directory_is_listed_once() {
    let fake = FakeCos::default();
    let store = fake.open("", &[]);
    for index in 0..300 {
        put(&store, &format!("d/{index:03}"), "x").await;
    }
    let (mut after, mut seen) = (None, 0);
    let before = fake.listings();
    loop {
        let page = store.list(&key("d/"), after.as_ref(), 10).await.expect("a page");
        seen += page.entries.len();
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(seen, 300);
    assert_eq!(fake.listings() - before, 30, "one request per page");
}

/// COS reports a checksum of the whole object in its responses. A read of a whole small object must detect a flipped
/// bit, count the error and retry.
#[tokio::test(start_paused = true)]
async fn bit_flips_in_small_reads_are_detected_counted_and_retried() {
    const OBJECTS: u64 = 10;
    let fake = FakeCos::default();
    let store = layered(Arc::new(fake.open("", &[])), ufs::LayerOptions::default());
    let content = |n: u64| {
        testkit::data::Data::new(84)
            .bytes(n * 1_000, usize::try_from(1 + n * 33_333).expect("the length fits in usize"))
    };
    for n in 0..OBJECTS {
        put(&store, &format!("o{n}"), content(n).to_vec()).await;
    }
    let read = async |n: u64| get(&store, &format!("o{n}")).await;
    let mut rng = testkit::TestRng::new(84);
    for round in 1..=20 * OBJECTS * testkit::rounds(1) {
        let n = rng.next_u64() % OBJECTS;
        fake.flip_next(rng.next_u64());
        assert!(read(n).await == content(n), "object {n} in round {round}");
        assert_eq!(store.metrics().of(ufs::Verb::Read).errors, round, "each corruption is counted");
        // Successful reads refill the retry budget, which the corrupted reads would otherwise exhaust.
        for n in 0..OBJECTS {
            assert!(read(n).await == content(n));
        }
    }
}

/// A large object is verified while it streams, and its last chunk is delivered only if the whole object is intact.
#[tokio::test(start_paused = true)]
async fn bit_flip_fails_a_large_read_before_its_end() {
    let fake = FakeCos::default();
    let store = layered(Arc::new(fake.open("", &[])), ufs::LayerOptions::default());
    let content = pattern(2 << 20, 7);
    put(&store, "long", content.clone()).await;
    let mut rng = testkit::TestRng::new(87);
    for round in 1..=20 * testkit::rounds(1) {
        fake.flip_next(rng.next_u64());
        let stream = store.read(&key("long"), 0..2 << 20, None).await.expect("the read opens");
        let error = stream.collect().await.expect_err("a bit was flipped");
        assert!(error.is_damaged() && error.to_string().contains("read it again from its beginning"), "{error}");
        assert_eq!(store.metrics().of(ufs::Verb::Read).errors, round, "each corruption is counted");
        assert!(get(&store, "long").await == content, "the next read is intact");
    }
}

#[tokio::test(start_paused = true)]
async fn bit_flip_in_a_cos_upload_is_detected() {
    let fake = FakeCos::default();
    let store = layered(Arc::new(fake.open("", &[])), ufs::LayerOptions::default());
    let (large, small) = (pattern(20 << 20, 3), pattern(100_000, 4));
    // A corrupted part is detected before the object becomes visible.
    fake.flip_next_written(12_345);
    put(&store, "large", large.clone()).await;
    assert!(get(&store, "large").await == large);
    fake.flip_next_written(12_345);
    let mut writer = store.write(&key("small"), ufs::WriteOptions::default()).await.expect("a writer");
    writer.write(small.clone()).await.expect("a write");
    let error = writer.finish().await.expect_err("the upload was corrupted");
    assert_eq!(error.kind(), types::ErrorKind::Corrupt, "{error}");
    assert!(error.to_string().contains("write it once more"), "{error}");
    assert_eq!(store.stat(&key("small")).await, Ok(None), "the corrupt object is deleted");
    put(&store, "small", small.clone()).await;
    assert!(get(&store, "small").await == small);
}

#[test]
fn options_do_not_print_credentials() {
    let credential = ufs::Credential {
        id: Secret::new("visible-id"),
        key: Secret::new("visible-key"),
        token: Some(Secret::new("tok")),
    };
    let options = S3Options {
        bucket: "b".into(),
        prefix: String::new(),
        endpoint: None,
        region: Some("r".into()),
        is_path_style: false,
        credential: Some(credential),
        common: ufs::BucketOptions::default(),
    };
    let shown = format!("{options:?}");
    assert!(!shown.contains("visible") && !shown.contains("tok\""), "{shown}");
}
