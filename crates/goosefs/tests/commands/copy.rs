//! `fs copyFromLocal` resumes an interrupted copy, and never mistakes another writer's file for its own.

use super::{block_on, connection_args, json_number, run_err, run_ok};
use crate::support::{BUCKET, Bucket, Local, path, read_all};
use client::{FileStatus, FileSystem, WriteOptions};
use std::path::Path;
use std::time::Duration;
use testkit::data::Data;
use testkit::eventually_async;
use testkit::process::Builder;
use testkit::proxy::{Fault, Rule, Side};

const TIMEOUT: Duration = Duration::from_secs(60);
const FILES: u64 = 9;
const THREADS: usize = 2;
/// The number of uploads that the store accepts before it stalls.
const UPLOADS_BEFORE_STALL: u64 = 4;

struct Fixture {
    local: Local,
    bucket: Bucket,
    fs: FileSystem,
    dir: tempfile::TempDir,
}

impl Fixture {
    async fn new() -> Fixture {
        let dir = tempfile::tempdir().expect("a directory");
        let bucket = Bucket::start(&dir.path().join("s3"));
        let local = Local::start(&dir.path().join("goosefs"));
        let fs = local.client().await;
        fs.create_namespace(bucket.namespace("ns")).await.expect("the namespace is created");
        Fixture { local, bucket, fs, dir }
    }

    fn home(&self) -> &Path {
        self.dir.path()
    }

    /// Creates a local file, and returns its absolute path.
    fn create_local_file(&self, name: &str, content: &[u8]) -> String {
        let local_path = self.dir.path().join(name);
        std::fs::create_dir_all(local_path.parent().expect("the path has a parent")).expect("created");
        std::fs::write(&local_path, content).expect("written");
        local_path.to_str().expect("valid UTF-8").to_owned()
    }

    async fn write(&self, target: &str, content: &[u8]) -> client::Result<()> {
        let mut writer = self.fs.create(&path(target), WriteOptions::default()).await?;
        writer.write(content).await?;
        writer.close().await
    }
}

/// Returns the content of file `number`. The last two files are empty and small.
fn content(number: u64) -> Vec<u8> {
    let bytes = match number {
        7 => 0,
        8 => 1_000,
        _ => 2_000_000 + number,
    };
    Data::new(number).bytes(0, usize::try_from(bytes).expect("the number fits")).to_vec()
}

fn name(number: u64) -> String {
    format!("dir-{}/file-{number}", number % 3)
}

async fn list_copied(fs: &FileSystem) -> Vec<FileStatus> {
    let mut all = Vec::new();
    for directory in 0..3 {
        // The directory may not exist yet.
        all.extend(fs.list_all(&path(&format!("/ns/tree/dir-{directory}"))).await.unwrap_or_default());
    }
    all
}

#[test]
fn a_killed_copy_resumes_when_it_is_run_again() {
    block_on(async {
        let fixture = Fixture::new().await;
        for number in 0..FILES {
            fixture.create_local_file(&format!("tree/{}", name(number)), &content(number));
        }
        let source = fixture.home().join("tree");
        let threads = THREADS.to_string();
        let command =
            ["fs", "copyFromLocal", "--json", "--thread", &threads, source.to_str().expect("valid UTF-8"), "/ns/tree"];

        let stall = Rule::always(Fault::Hang { side: Side::Request, after_bytes: 0 }).method("PUT").path("file-");
        let stall = fixture.bucket.proxy.inject(stall.skip(UPLOADS_BEFORE_STALL));
        let copy = Builder::new(env!("CARGO_BIN_EXE_goosefs"), fixture.home())
            .env("HOME", fixture.home())
            .args(connection_args(&fixture.local))
            .args(command)
            .spawn()
            .expect("the program starts");
        let before = eventually_async(TIMEOUT, || async {
            let files = list_copied(&fixture.fs).await;
            let is_stalled = fixture.bucket.proxy.hits(stall) >= 2 && files.len() as u64 >= UPLOADS_BEFORE_STALL;
            is_stalled.then_some(files)
        })
        .await;
        copy.kill9().expect("the process is killed");
        fixture.bucket.proxy.clear();
        assert_eq!(before.len() as u64, UPLOADS_BEFORE_STALL, "{before:?}");
        assert!(list_copied(&fixture.fs).await.iter().all(|file| file.completed), "no incomplete file is left");

        let output = run_ok(&fixture.local, fixture.home(), &command);
        // A stalled upload may have landed since. Its object is then compared and skipped like a complete file.
        let skipped = json_number(&output, "skipped");
        assert!((UPLOADS_BEFORE_STALL..=UPLOADS_BEFORE_STALL + THREADS as u64).contains(&skipped), "{output}");
        assert_eq!(json_number(&output, "copied"), FILES - skipped, "{output}");
        for number in 0..FILES {
            let target = path(&format!("/ns/tree/{}", name(number)));
            assert!(read_all(&fixture.fs, &target).await.expect("read") == content(number), "{target}");
            assert!(fixture.bucket.object(&format!("tree/{}", name(number))).expect("an object") == content(number));
        }
        for file in before {
            let current = fixture.fs.status(&file.path).await.expect("the file exists");
            assert_eq!(current.file, file.file, "{} must not be written again", file.path);
        }
        let output = run_ok(&fixture.local, fixture.home(), &command);
        assert_eq!((json_number(&output, "copied"), json_number(&output, "skipped")), (0, FILES), "{output}");
    });
}

#[test]
fn a_copy_is_skipped_only_if_the_content_is_identical() {
    block_on(async {
        let fixture = Fixture::new().await;
        let file = fixture.create_local_file("mine", b"content");
        let copy = |to: &str| -> [String; 5] { ["fs", "copyFromLocal", "--json", &file, to].map(str::to_owned) };
        let assert_skipped = |to: &str| {
            let output = run_ok(&fixture.local, fixture.home(), &copy(to).each_ref().map(String::as_str));
            assert_eq!(
                (json_number(&output, "copied"), json_number(&output, "skipped"), json_number(&output, "skippedBytes")),
                (0, 1, 7)
            );
        };
        let assert_refused = |to: &str, words: &str| {
            let message = run_err(&fixture.local, fixture.home(), &copy(to).each_ref().map(String::as_str));
            assert!(message.contains(words) && message.contains(to), "{words:?} is missing from: {message}");
        };
        // These files were written through GooseFS, so the master knows their checksums.
        fixture.write("/ns/same", b"content").await.expect("written");
        fixture.write("/ns/other", b"CONTENT").await.expect("written");
        assert_skipped("/ns/same");
        assert_refused("/ns/other", "a different file already exists");
        // These files were loaded from the store and have no checksum, so the command reads their content.
        fixture.bucket.store.put(BUCKET, "stored-same", b"content").expect("put");
        fixture.bucket.store.put(BUCKET, "stored-other", b"CONTENT").expect("put");
        assert_skipped("/ns/stored-same");
        assert_refused("/ns/stored-other", "a different file already exists");
        assert_eq!(fixture.bucket.object("stored-other").expect("the object exists"), b"CONTENT");
        // Another client is writing this file.
        let mut writer = fixture.fs.create(&path("/ns/open"), WriteOptions::default()).await.expect("created");
        assert_refused("/ns/open", "incomplete file");
        writer.write(b"content").await.expect("written");
        writer.close().await.expect("the copy did not remove the file");
        assert_skipped("/ns/open");
        // The target name is a directory.
        fixture
            .fs
            .make_directory(
                &path("/ns/dir/mine"),
                client::MakeDirectory { recursive: true, allow_exists: false, mode: types::Mode::new(0o755) },
            )
            .await
            .expect("created");
        let message = run_err(&fixture.local, fixture.home(), &copy("/ns/dir").each_ref().map(String::as_str));
        assert!(message.contains("/ns/dir/mine"), "{message}");
        // Check the text output.
        let output = run_ok(&fixture.local, fixture.home(), &["fs", "copyFromLocal", &file, "/ns/same"]);
        assert_eq!(
            output,
            format!("Copied file://{file} to /ns/same\nSkipped 1 file(s) (7B) that were already copied\n")
        );
    });
}
