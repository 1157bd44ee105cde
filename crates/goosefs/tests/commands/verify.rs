//! `fs verify` and `fs checksum` check that a file's current content is the content that was written.

use super::{json_number, run_err, run_ok};
use crate::support::{Local, block_files};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;
use testkit::eventually;
use testkit::process::http_get;

const TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn a_damaged_only_copy_is_reported_by_path() {
    let dir = tempfile::tempdir().expect("a directory");
    let (home, blocks) = (dir.path(), dir.path().join("blocks"));
    let setting = format!("goosefs.worker.tieredstore.level0.dirs.path={}", blocks.display());
    let local = Local::start_with(&home.join("goosefs"), &[&setting]);
    let file = home.join("file");
    std::fs::write(&file, vec![7; 300_000]).expect("written");
    let source = file.to_str().expect("valid UTF-8");
    std::fs::create_dir_all(local.store().join("d")).expect("created");
    std::fs::copy(&file, local.store().join("d/of-the-store")).expect("copied");
    run_ok(&local, home, &["fs", "copyFromLocal", source, "/d/written"]);
    assert_eq!(
        run_ok(&local, home, &["fs", "verify", "/d"]),
        "/d verified: 1 intact, 1 readable without a checksum, 0 failed; 585.94KB\n"
    );

    run_ok(&local, home, &["fs", "freeWorker", "127.0.0.1"]);
    let must_cache = "-Dgoosefs.user.file.writetype.default=MUST_CACHE";
    run_ok(&local, home, &[must_cache, "fs", "copyFromLocal", source, "/d/only-cached"]);
    let files = block_files(&blocks);
    let [block] = &files[..] else { panic!("expected one block file: {files:?}") };
    File::options().write(true).open(block).and_then(|file| file.write_all_at(b"!", 5)).expect("writable");
    let (code, text) = super::run_with_code(&local, home, &["fs", "verify", "--json", "/d"]);
    assert_eq!((code, json_number(&text, "right"), json_number(&text, "readable")), (1, 1, 1), "{text}");
    assert!(text.contains("/d/only-cached") && text.contains("damaged"), "{text}");

    let doctor = ["fsadmin", "doctor", "damage"];
    let mut output = String::new();
    eventually(TIMEOUT, || {
        let (code, text) = super::run_with_code(&local, home, &doctor);
        output = text;
        code == 1
    });
    let worker = local.worker_addr();
    assert!(
        output.contains("\n    /d/only-cached at byte 0: blk-") && output.contains(&format!(" on {worker}\n")),
        "{output}"
    );
    let (_, output) = super::run_with_code(&local, home, &["fsadmin", "doctor", "--json"]);
    assert!(output.contains("\"path\":\"/d/only-cached\"") && json_number(&output, "offset") == 0, "{output}");
    let log = local.output();
    assert!(log.contains("the only copy of a file is damaged") && log.contains("/d/only-cached"), "{log}");
    run_ok(&local, home, &["fs", "rm", "/d/only-cached"]);
    assert_eq!(run_ok(&local, home, &doctor), "Nothing is wrong: no file is known to be damaged.\n");
}

#[test]
fn checksum_matches_the_writers_or_reports_corruption() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let local = Local::start_with(&home.join("goosefs"), &[]);
    std::fs::write(home.join("file"), "abc").expect("written");
    run_ok(&local, home, &["fs", "copyFromLocal", "file", "/written"]);
    std::fs::copy(home.join("file"), local.store().join("of-the-store")).expect("copied");
    // The MD5 (RFC 1321) and CRC32C (RFC 3720) of "abc".
    let (md5, crc) = ("md5sum: 900150983cd24fb0d6963f7d28e17f72\n", "crc32c: 364b3fb7\n");
    assert_eq!(run_ok(&local, home, &["fs", "checksum", "/written"]), format!("{md5}{crc}"));
    assert_eq!(run_ok(&local, home, &["fs", "checksum", "/of-the-store"]), md5);

    run_ok(&local, home, &["fs", "freeWorker", "127.0.0.1"]);
    let object = File::options().write(true).open(local.store().join("written")).expect("the file exists");
    let modified =
        object.metadata().and_then(|metadata| metadata.modified()).expect("the file has a modification time");
    object
        .write_all_at(b"d", 2)
        .and_then(|()| object.set_modified(modified))
        .expect("the file is corrupted without changing its time");
    let message = run_err(&local, home, &["fs", "checksum", "/written"]);
    assert!(
        message.contains("/written: the file is corrupt: its stored checksum is 364b3fb7, but its content has"),
        "{message}"
    );
}

#[test]
fn head_fetches_only_a_small_part_of_large_files() {
    const FILES: u64 = 40;
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let local = Local::start_with(&home.join("goosefs"), &[]);
    for file in 0..FILES {
        std::fs::write(local.store().join(file.to_string()), vec![b'7'; 8 << 20]).expect("written");
    }
    for file in 0..FILES {
        assert_eq!(run_ok(&local, home, &["fs", "head", "-c", "1000", &format!("/{file}")]), "7".repeat(1000));
    }
    let (_, metrics) = http_get(local.addrs()[4], "/metrics/json").expect("the request succeeds");
    let fetched = json_number(&metrics, "fetch_bytes");
    assert!(fetched < 20 << 20, "{fetched} bytes were fetched for {FILES} short reads");
}
