//! End-to-end tests with an object store that cuts, delays, fails or falsifies its responses during reads and writes.
//!
//! A read returns exactly the object's bytes or a clear error. An acknowledged write is in the store byte for byte.
//! When the store recovers, the cluster recovers without a restart.

use crate::support::{BUCKET, Bucket, Local, path, read_all};
use client::{Error, FileSystem, Remove, WriteOptions};
use futures::future::join_all;
use std::time::Duration;
use testkit::data::Data;
use testkit::proxy::{Fault, Rule, Side};
use testkit::{eventually, eventually_async};
use types::{ErrorKind, PersistenceState, WriteType};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The block size. It gives each file several blocks, and each block more than one chunk of a megabyte.
const BLOCK: u64 = 1_500_000;
const COLD_BYTES: usize = 4_000_000;
const SMALL_BYTES: usize = 200_000;
/// A size that needs two parts in a multipart upload.
const LARGE_BYTES: usize = 9 << 20;

struct Fixture {
    bucket: Bucket,
    local: Local,
    fs: FileSystem,
    _dir: tempfile::TempDir,
}

/// Runs `test` on a cluster with a namespace over an object store.
fn with_fixture<F: Future<Output = ()>>(test: impl FnOnce(Fixture) -> F) {
    with_settings(&[], test);
}

fn with_settings<F: Future<Output = ()>>(settings: &[&str], test: impl FnOnce(Fixture) -> F) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let dir = tempfile::tempdir().expect("a directory");
    let bucket = Bucket::start(&dir.path().join("s3"));
    let local = Local::start_with(&dir.path().join("goosefs"), settings);
    let fs = runtime.block_on(local.client());
    runtime.block_on(fs.create_namespace(bucket.namespace("ns"))).expect("the namespace is created");
    runtime.block_on(test(Fixture { bucket, local, fs, _dir: dir }));
}

/// Limits `rule` to the requests for one object.
fn for_key(rule: Rule, key: &str) -> Rule {
    rule.path(&format!("/{BUCKET}/{key}"))
}

fn cut(side: Side, after_bytes: u64) -> Fault {
    Fault::Cut { side, after_bytes }
}

fn ns_path(key: &str) -> types::GfsPath {
    path(&format!("/ns/{key}"))
}

impl Fixture {
    /// Writes an uncached file of several blocks, with content derived from `seed`.
    async fn write_uncached(&self, key: &str, seed: u64) {
        let content = Data::new(seed).bytes(0, COLD_BYTES);
        self.write(key, WriteType::Through, &content).await.expect("the store is healthy");
    }

    async fn write(&self, key: &str, kind: WriteType, content: &[u8]) -> client::Result<()> {
        let options = WriteOptions { write_type: Some(kind), block_bytes: Some(BLOCK), ..WriteOptions::default() };
        let mut writer = self.fs.create(&ns_path(key), options).await?;
        for chunk in content.chunks(1_000_000) {
            writer.write(chunk).await?;
        }
        writer.close().await
    }

    /// Reads the file as a stream and with several positioned reads at once, and verifies the bytes. Returns the first
    /// error.
    async fn read(&self, key: &str, seed: u64) -> client::Result<()> {
        let whole = async {
            let bytes = read_all(&self.fs, &ns_path(key)).await?;
            assert_eq!(bytes.len(), COLD_BYTES, "a successful read of {key} must be complete");
            assert_content(key, seed, 0, &bytes);
            Ok::<(), Error>(())
        };
        // The ranges lie within a block, span blocks, and reach the end of the file.
        let ranges = [(10_000, 300_000), (BLOCK - 100_000, 1_700_000), (COLD_BYTES as u64 - 70_001, 200_000)];
        let positioned = join_all(ranges.map(|(offset, length)| async move {
            let bytes = self.fs.open(&ns_path(key)).await?.read_at(offset, length).await?;
            let expected = length.min(COLD_BYTES as u64 - offset);
            assert_eq!(bytes.len() as u64, expected, "{key} at {offset}");
            assert_content(key, seed, offset, &bytes);
            Ok::<(), Error>(())
        }));
        let (whole, positioned) = futures::future::join(whole, positioned).await;
        positioned.into_iter().fold(whole, Result::and)
    }

    /// Checks that the file is readable after a fault has ended.
    async fn assert_recovers(&self, key: &str, seed: u64) {
        // A read could join a prefetch that is making its last attempt under the fault, and would share its error.
        eventually_async(TIMEOUT, || async { self.local.worker_metric("active_fetches") == Some(0) }).await;
        self.read(key, seed).await.unwrap_or_else(|error| panic!("{key} does not recover: {error}"));
    }

    fn object(&self, key: &str) -> Option<Vec<u8>> {
        self.bucket.object(key)
    }
}

fn assert_content(key: &str, seed: u64, offset: u64, bytes: &[u8]) {
    Data::new(seed).verify(offset, bytes).unwrap_or_else(|mismatch| panic!("{key}: {mismatch}"));
}

#[test]
fn a_read_survives_transient_store_faults() {
    let response = Side::Response;
    let faults = [
        ("cut-in-the-middle", Rule::once(cut(response, 700_000))),
        ("cut-at-once", Rule::times(2, cut(response, 0))),
        ("cut-late", Rule::times(2, cut(response, 1_000_000)).skip(1)),
        ("busy", Rule::times(2, Fault::Status(503))),
        ("storm", Rule::times(30, Fault::Status(503))),
        ("broken", Rule::times(2, Fault::Status(500))),
        ("short", Rule::once(Fault::Truncate { after_bytes: 100_000 })),
        ("shorter-than-it-is", Rule::once(Fault::Length(-1_000))),
        ("longer-than-it-is", Rule::once(Fault::Length(1_000))),
        ("late", Rule::times(3, Fault::Delay(Duration::from_millis(300)))),
    ];
    with_fixture(|fixture| async move {
        join_all(faults.iter().zip(1..).map(|((key, rule), seed)| {
            let fixture = &fixture;
            async move {
                fixture.write_uncached(key, seed).await;
                let rule = fixture.bucket.proxy.inject(for_key(rule.clone(), key).method("GET"));
                let read = fixture.read(key, seed).await;
                assert!(fixture.bucket.proxy.hits(rule) > 0, "the fault {key} was never injected");
                read.unwrap_or_else(|error| panic!("{key}: {error}"));
            }
        }))
        .await;
    });
}

#[test]
fn reads_survive_a_store_that_fails_one_request_in_twenty() {
    with_fixture(|fixture| async move {
        let fixture = &fixture;
        let (files, concurrency) = (300, 20);
        let key = |number: u64| format!("often/{number}");
        for number in 0..files {
            let content = Data::new(number).bytes(0, SMALL_BYTES);
            fixture.bucket.store.put(BUCKET, &key(number), &content).expect("put");
        }
        let faults = [Fault::Status(503), Fault::Status(500), cut(Side::Response, 100_000)];
        let share = 0.05 / faults.len() as f64;
        let rules = faults.map(|fault| fixture.bucket.proxy.inject(Rule::fraction(share, 7, fault)));
        for first in (0..files).step_by(concurrency) {
            join_all((first..first + concurrency as u64).map(|number| async move {
                let key = key(number);
                let bytes =
                    read_all(&fixture.fs, &ns_path(&key)).await.unwrap_or_else(|error| panic!("{key}: {error}"));
                assert_eq!(bytes.len(), SMALL_BYTES, "{key}");
                assert_content(&key, number, 0, &bytes);
            }))
            .await;
        }
        let hits: u64 = rules.iter().map(|rule| fixture.bucket.proxy.hits(*rule)).sum();
        assert!(hits > 0, "no fault was injected");
    });
}

#[test]
fn persistent_store_faults_fail_reads_clearly_until_the_store_recovers() {
    let (response, unreachable) = (Side::Response, ErrorKind::Unavailable);
    let faults = [
        ("busy", Fault::Status(503), vec![ErrorKind::Busy, unreachable]),
        ("broken", Fault::Status(500), vec![unreachable]),
        ("forbidden", Fault::Status(403), vec![ErrorKind::Precondition]),
        ("cut-at-once", cut(response, 0), vec![unreachable, ErrorKind::Timeout]),
        ("empty", Fault::Truncate { after_bytes: 0 }, vec![unreachable, ErrorKind::Corrupt]),
        // Only the GET reports the object as missing; other requests find it.
        ("missing", Fault::Status(404), vec![ErrorKind::NotFound, unreachable, ErrorKind::Precondition]),
    ];
    // With these faults each response delivers some bytes, so the read may eventually succeed.
    let partial_faults = [
        ("cut-again-and-again", cut(response, 300_000)),
        ("short-again-and-again", Fault::Truncate { after_bytes: 300_000 }),
        ("lying-about-its-length", Fault::Length(-1_000)),
        ("lying-about-more", Fault::Length(1_000)),
    ];
    with_settings(&["goosefs.worker.ufs.read.timeout=1s"], |fixture| async move {
        let fixture = &fixture;
        let rule = |key: &str, fault: &Fault| for_key(Rule::always(fault.clone()), key).method("GET");
        join_all(faults.iter().zip(1..).map(|((key, fault, kinds), seed)| async move {
            fixture.write_uncached(key, seed).await;
            let rule_id = fixture.bucket.proxy.inject(rule(key, fault));
            let error = fixture.read(key, seed).await.expect_err("the store delivers no data");
            assert!(kinds.contains(&error.kind()), "{key}: {:?}: {error}", error.kind());
            assert!(error.to_string().contains(key), "the error does not name the file: {error}");
            fixture.bucket.proxy.remove(rule_id);
            fixture.assert_recovers(key, seed).await;
        }))
        .await;
        join_all(partial_faults.iter().zip(100..).map(|((key, fault), seed)| async move {
            fixture.write_uncached(key, seed).await;
            let rule_id = fixture.bucket.proxy.inject(rule(key, fault));
            // The read may fail, but it verifies any bytes that it returns.
            drop(fixture.read(key, seed).await);
            fixture.bucket.proxy.remove(rule_id);
            fixture.assert_recovers(key, seed).await;
        }))
        .await;
        fixture.write_uncached("unreachable", 200).await;
        fixture.bucket.proxy.refuse();
        fixture.bucket.proxy.cut_all();
        let error = fixture.read("unreachable", 200).await.expect_err("the store refuses connections");
        assert_eq!(error.kind(), unreachable, "{error}");
        fixture.bucket.proxy.accept().expect("the proxy listens on its port again");
        fixture.assert_recovers("unreachable", 200).await;
    });
}

#[test]
fn a_stalled_object_blocks_only_its_own_readers() {
    with_fixture(|fixture| async move {
        let fixture = &fixture;
        fixture.write_uncached("stalled", 1).await;
        fixture.write_uncached("well", 2).await;
        let stall = Fault::Hang { side: Side::Response, after_bytes: 200_000 };
        let rule = fixture.bucket.proxy.inject(for_key(Rule::always(stall), "stalled").method("GET"));
        let readers = join_all((0..3).map(|_| fixture.read("stalled", 1)));
        tokio::pin!(readers);
        let others = async {
            eventually_async(TIMEOUT, || async { fixture.bucket.proxy.hits(rule) > 0 }).await;
            fixture.read("well", 2).await.expect("another file is read meanwhile");
            fixture.write("new", WriteType::CacheThrough, b"new").await.expect("another file is written meanwhile");
        };
        tokio::select! {
            biased;
            results = &mut readers => panic!("the stalled reads finished: {results:?}"),
            () = others => {}
        }
        fixture.bucket.proxy.clear();
        for read in readers.await {
            read.expect("the read resumes");
        }
    });
}

#[test]
fn an_object_that_changes_while_it_is_read_is_never_mixed() {
    with_fixture(|fixture| async move {
        let fixture = &fixture;
        let count = 4;
        join_all((0..count).map(|n| async move {
            let key = format!("changing-{n}");
            fixture.write_uncached(&key, n).await;
            // Also cover objects that another program uploaded. Each gets its own generation, with one block of many
            // pieces.
            if n % 2 == 1 {
                fixture.bucket.store.put(BUCKET, &key, &Data::new(n).bytes(0, COLD_BYTES)).expect("put");
                fixture.fs.status_with(&ns_path(&key), client::Freshness::NOW).await.expect("the status is returned");
            }
            let mut reader = fixture.fs.open(&ns_path(&key)).await.expect("opened");
            let mut read = reader.next_chunk().await.expect("read").expect("not empty").to_vec();
            fixture.bucket.store.put(BUCKET, &key, &Data::new(n + 50).bytes(0, COLD_BYTES)).expect("put");
            while let Ok(Some(chunk)) = reader.next_chunk().await {
                read.extend_from_slice(&chunk);
            }
            assert_content(&key, n, 0, &read);
            fixture.fs.status_with(&ns_path(&key), client::Freshness::NOW).await.expect("refreshed");
            fixture.read(&key, n + 50).await.expect("the new object is read");
        }))
        .await;
    });
}

/// A write to a faulty store, with the checks for each of its outcomes.
struct WriteCase {
    key: String,
    kind: WriteType,
    bytes: usize,
    seed: u64,
}

impl WriteCase {
    fn content(&self) -> Vec<u8> {
        Data::new(self.seed).bytes(0, self.bytes).to_vec()
    }

    async fn run(&self, fixture: &Fixture) -> client::Result<()> {
        fixture.write(&self.key, self.kind, &self.content()).await
    }

    /// Asserts that an acknowledged write is readable and in the store byte for byte. Waits for the persist if the
    /// write is asynchronous.
    async fn assert_stored(&self, fixture: &Fixture) {
        let (key, content) = (&self.key, self.content());
        if self.kind == WriteType::AsyncThrough {
            eventually_async(TIMEOUT, || async {
                let status = fixture.fs.status(&ns_path(key)).await.map_err(|error| error.to_string())?;
                let persisted = status.persistence == PersistenceState::Persisted;
                if persisted { Ok(()) } else { Err(format!("{key} is {:?}", status.persistence)) }
            })
            .await;
        }
        let stored = fixture.object(key).unwrap_or_else(|| panic!("{key} was acknowledged and is not in the store"));
        assert!(stored == content, "{key} has {} wrong bytes in the store", stored.len());
        let read = read_all(&fixture.fs, &ns_path(key)).await.unwrap_or_else(|error| panic!("{key}: {error}"));
        assert!(read == content, "{key} reads as {} wrong bytes", read.len());
    }

    /// Asserts that a failed write left no complete file and no object, and that its name can be reused.
    async fn assert_absent(&self, fixture: &Fixture) {
        let key = &self.key;
        if let Some(status) = fixture.fs.find(&ns_path(key)).await.expect("the lookup succeeds") {
            assert!(!status.completed, "{key} was refused, and has {} bytes", status.length);
            fixture.fs.remove(&ns_path(key), Remove::default()).await.expect("removed");
        }
        eventually_async(TIMEOUT, || async { fixture.object(key).is_none() }).await;
        let again = WriteCase { key: key.clone(), kind: self.kind, bytes: 1000, seed: self.seed + 1000 };
        again.run(fixture).await.unwrap_or_else(|error| panic!("{key} cannot be created again: {error}"));
        again.assert_stored(fixture).await;
    }
}

impl WriteCase {
    /// Asserts that the state matches the write's result, and that any error is one of `kinds`.
    async fn assert_outcome(&self, fixture: &Fixture, result: client::Result<()>, kinds: &[ErrorKind]) {
        match result {
            Ok(()) => self.assert_stored(fixture).await,
            Err(error) => {
                assert!(kinds.contains(&error.kind()), "{}: {:?}: {error}", self.key, error.kind());
                self.assert_absent(fixture).await;
            }
        }
    }
}

const KINDS: [(&str, WriteType, usize); 5] = [
    ("cached", WriteType::CacheThrough, SMALL_BYTES),
    ("cached-large", WriteType::CacheThrough, LARGE_BYTES),
    ("through-large", WriteType::Through, LARGE_BYTES),
    ("async", WriteType::AsyncThrough, SMALL_BYTES),
    ("async-large", WriteType::AsyncThrough, LARGE_BYTES),
];

fn writes(name: &str, first_seed: u64) -> Vec<WriteCase> {
    let cases = KINDS.iter().zip(first_seed..);
    cases
        .map(|((kind_name, kind, bytes), seed)| WriteCase {
            key: format!("{name}-{kind_name}"),
            kind: *kind,
            bytes: *bytes,
            seed,
        })
        .collect()
}

#[test]
fn a_write_survives_transient_store_faults() {
    let request = Side::Request;
    let faults = [
        ("busy", Rule::times(2, Fault::Status(503))),
        ("broken", Rule::once(Fault::Status(500))),
        ("cut", Rule::once(cut(request, 100_000))),
        ("answer-lost", Rule::once(cut(Side::Response, 0))),
        ("flipped", Rule::once(Fault::Flip { side: request, at: 150_000 })),
    ];
    with_fixture(|fixture| async move {
        let fixture = &fixture;
        for ((name, rule), seed) in faults.iter().zip((0..).step_by(10)) {
            join_all(writes(name, seed).into_iter().map(|write| async move {
                let rule = fixture.bucket.proxy.inject(for_key(rule.clone(), &write.key).method("PUT"));
                write.run(fixture).await.unwrap_or_else(|error| panic!("{}: {error}", write.key));
                write.assert_stored(fixture).await;
                assert!(fixture.bucket.proxy.hits(rule) > 0, "no fault was injected for {}", write.key);
            }))
            .await;
        }
        assert_eq!(fixture.bucket.store.open_uploads(), 0);
        assert_eq!(fixture.bucket.keys().len(), faults.len() * KINDS.len(), "{:?}", fixture.bucket.keys());
    });
}

#[test]
fn persistent_store_faults_fail_or_delay_writes_and_leave_nothing() {
    let faults = [
        ("busy", Rule::always(Fault::Status(503)).method("PUT")),
        ("broken", Rule::always(Fault::Status(500)).method("PUT")),
        ("forbidden", Rule::always(Fault::Status(403)).method("PUT")),
        ("cut", Rule::always(cut(Side::Request, 100_000)).method("PUT")),
        // Completing a multipart upload fails, or its response is lost.
        ("complete-busy", Rule::always(Fault::Status(503)).method("POST")),
        ("complete-lost", Rule::always(cut(Side::Response, 0)).method("POST").skip(1)),
    ];
    with_settings(&["goosefs.worker.ufs.read.timeout=2s"], |fixture| async move {
        let fixture = &fixture;
        for ((name, rule), seed) in faults.iter().zip((0..).step_by(10)) {
            join_all(writes(name, seed).into_iter().map(|write| async move {
                let rule_id = fixture.bucket.proxy.inject(for_key(rule.clone(), &write.key));
                let result = write.run(fixture).await;
                if write.kind == WriteType::AsyncThrough {
                    result.unwrap_or_else(|error| panic!("{} must be acknowledged from the cache: {error}", write.key));
                    let was_attempted =
                        || fixture.bucket.proxy.hits(rule_id) > 0 || fixture.object(&write.key).is_some();
                    eventually_async(TIMEOUT, || async { was_attempted() }).await;
                    let read = read_all(&fixture.fs, &ns_path(&write.key))
                        .await
                        .expect("the file is readable before it is persisted");
                    assert!(read == write.content(), "{}", write.key);
                    fixture.bucket.proxy.remove(rule_id);
                    return write.assert_stored(fixture).await;
                }
                fixture.bucket.proxy.remove(rule_id);
                let mut kinds = vec![ErrorKind::Unavailable, ErrorKind::Busy, ErrorKind::Timeout];
                kinds.extend((*name == "forbidden").then_some(ErrorKind::Precondition));
                write.assert_outcome(fixture, result, &kinds).await;
            }))
            .await;
        }
        eventually(TIMEOUT, || match fixture.bucket.store.open_uploads() {
            0 => Ok(()),
            open => Err(format!("{open} uploads were left")),
        });
        assert_eq!(fixture.bucket.keys().len(), faults.len() * KINDS.len(), "{:?}", fixture.bucket.keys());
    });
}

#[test]
fn a_writer_that_is_dropped_in_the_middle_leaves_nothing() {
    with_fixture(|fixture| async move {
        let kinds = [WriteType::Through, WriteType::CacheThrough];
        for (kind, flushes) in [(kinds[0], true), (kinds[1], true), (kinds[1], false)] {
            let key = format!("dropped-{}-{flushes}", kind.name());
            let options = WriteOptions { write_type: Some(kind), ..WriteOptions::default() };
            let mut writer = fixture.fs.create(&ns_path(&key), options).await.expect("created");
            writer.write(&Data::new(1).bytes(0, 2 * LARGE_BYTES)).await.expect("written");
            if flushes {
                writer.flush().await.expect("flushed");
            }
            eventually_async(TIMEOUT, || async { fixture.bucket.store.open_uploads() == 1 }).await;
            drop(writer);
            eventually_async(TIMEOUT, || async { fixture.bucket.store.open_uploads() == 0 }).await;
            assert_eq!(fixture.object(&key), None);
            fixture.fs.remove(&ns_path(&key), Remove::default()).await.expect("the name can be reused");
        }
    });
}

#[test]
fn a_stalled_write_finishes_when_the_store_resumes() {
    with_fixture(|fixture| async move {
        let fixture = &fixture;
        let hang_request = Fault::Hang { side: Side::Request, after_bytes: 100_000 };
        // A response without a body is complete after its headers, so it cannot stall. The response that completes a
        // multipart upload has a body.
        let hang_response = Fault::Hang { side: Side::Response, after_bytes: 0 };
        let stalls = [
            ("asked", Rule::once(hang_request).method("PUT"), writes("asked", 0)),
            ("answered", Rule::once(hang_response).method("POST").skip(1), writes("answered", 10)),
        ];
        for (name, stall, mut writes) in stalls {
            writes.retain(|write| name == "asked" || write.bytes == LARGE_BYTES);
            let inject = |write: &WriteCase| fixture.bucket.proxy.inject(for_key(stall.clone(), &write.key));
            let rules: Vec<_> = writes.iter().map(inject).collect();
            let all = join_all(writes.iter().map(|write| write.run(fixture)));
            let recover = async {
                eventually_async(TIMEOUT, || async {
                    let mut stalled = writes.iter().zip(&rules);
                    match stalled.find(|(_, rule)| fixture.bucket.proxy.hits(**rule) == 0) {
                        Some((write, _)) => {
                            Err(format!("{}: {:?}", write.key, fixture.fs.find(&ns_path(&write.key)).await))
                        }
                        None => Ok(()),
                    }
                })
                .await;
                fixture.bucket.proxy.clear();
            };
            let (results, ()) = futures::future::join(all, recover).await;
            for (write, result) in writes.iter().zip(results) {
                // If the completion response is lost, the outcome of the upload is unknown, and the write must not
                // report success.
                assert!(result.is_ok() || name == "answered", "{}: {result:?}", write.key);
                write.assert_outcome(fixture, result, &[ErrorKind::Timeout]).await;
            }
        }
        assert_eq!(fixture.bucket.store.open_uploads(), 0);
    });
}
