//! `readJournal` prints the log as JSON lines, beside a running master or from a damaged directory.

use super::{block_on, goosefs, run_ok};
use crate::support::{BUCKET, Bucket, Local};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The sector size of the log format. Batches start at multiples of it.
const SECTOR: u64 = 512;

/// Runs a command that needs no cluster. Returns its exit code, its output lines and its standard error.
fn run_for_lines(local: &Local, home: &Path, args: &[&str]) -> (i32, Vec<String>, String) {
    let output = goosefs(local, home, args).output().expect("the program starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let lines = text(&output.stdout).lines().map(str::to_owned).collect();
    (output.status.code().expect("the process exits by itself"), lines, text(&output.stderr))
}

/// Returns the journal directory of the test cluster.
fn journal_dir(dir: &Path) -> PathBuf {
    dir.join("goosefs/state/journal")
}

fn parse_json(line: &str) -> serde_json::Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))
}

#[test]
fn the_log_is_readable_beside_a_running_master_and_damage_is_located() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let mut local = Local::start(&dir.path().join("goosefs"));
    let journal = journal_dir(home);
    let journal_arg = journal.to_str().expect("valid UTF-8");
    for number in 0..20 {
        run_ok(&local, home, &["fs", "mkdir", &format!("/made/d{number}")]);
    }
    let (code, lines, stderr) = run_for_lines(&local, home, &["readJournal", journal_arg]);
    assert!(code == 0 && (stderr.is_empty() || stderr.contains("is incomplete")), "{stderr}");
    let entries: Vec<serde_json::Value> = lines.iter().map(|line| parse_json(line)).collect();
    assert_eq!(entries[0]["index"], 1);
    let creates =
        entries.iter().filter(|entry| entry["op"]["CreateDirectory"]["path"] == "/made/d7").collect::<Vec<_>>();
    assert_eq!(creates.len(), 1, "{lines:#?}");
    assert_eq!(creates[0]["who"]["user"], "root");
    assert_eq!(creates[0]["operation"].as_str().map(str::len), Some(32), "{}", creates[0]);
    assert!(creates[0]["wall"].as_i64().is_some_and(|wall| wall > 1_600_000_000_000), "{}", creates[0]);

    let index = creates[0]["index"].as_u64().expect("a number");
    let range = [index.to_string(), (index + 1).to_string()];
    let args = ["readJournal", "--batches", "--from", &range[0], "--to", &range[1], journal_arg];
    let (_, lines, _) = run_for_lines(&local, home, &args);
    let (batches, entries): (Vec<_>, Vec<_>) =
        lines.iter().map(|line| parse_json(line)).partition(|line| line["batch"].is_u64());
    assert_eq!(entries.iter().map(|entry| entry["index"].as_u64()).collect::<Vec<_>>(), [Some(index), Some(index + 1)]);
    assert!(batches.iter().all(|batch| batch["commit"].is_u64() && batch["term"].is_u64()), "{batches:?}");
    run_ok(&local, home, &["fs", "ls", "/made"]);

    local.stop();
    let segment = journal.join("segment-0000000000000001.log");
    let before = std::fs::read(&segment).expect("a segment");
    let file = File::options().write(true).open(&segment).expect("a segment");
    let offset = 4 * SECTOR;
    file.write_all_at(&[before[usize::try_from(offset).expect("the number fits")] ^ 1], offset).expect("damaged");
    let (code, lines, error) = run_for_lines(&local, home, &["readJournal", journal_arg]);
    assert!(code == 1 && error.lines().count() == 1, "{error}");
    assert!(!lines.is_empty(), "the entries before the damage must be printed");
    assert!(
        error.contains(&format!("{} is damaged: the batch at byte {offset} cannot be read", segment.display())),
        "{error}"
    );
}

#[test]
fn secrets_of_a_mount_are_not_shown() {
    let dir = tempfile::tempdir().expect("a directory");
    let local = Local::start(&dir.path().join("goosefs"));
    let bucket = Bucket::start(&dir.path().join("s3"));
    block_on(async { local.client().await.create_namespace(bucket.namespace("lake")).await }).expect("created");
    let (_, lines, _) =
        run_for_lines(&local, dir.path(), &["readJournal", journal_dir(dir.path()).to_str().expect("valid UTF-8")]);
    let mount = lines
        .iter()
        .find(|line| line.contains("CreateMount"))
        .map(|line| parse_json(line))
        .expect("the mount is in the log");
    let spec = &mount["op"]["CreateMount"]["spec"];
    assert_eq!(spec["uri"], format!("s3://{BUCKET}"));
    let secrets = spec["secrets"].as_object().expect("the secrets are listed by name");
    assert!(!secrets.is_empty() && secrets.values().all(|value| value == &serde_json::json!([])), "{spec}");
}
