//! `fsck --offline` refuses to run beside a master, prints one sentence for healthy data, and reports problems by kind.

use super::{goosefs, run_ok};
use crate::support::Local;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

fn fsck(local: &Local, home: &Path, args: &[&str]) -> (i32, String, String) {
    let work = format!("-Dgoosefs.work.dir={}", home.join("goosefs/state").display());
    let args: Vec<&str> = [&["fsck"][..], args, &[&work]].concat();
    let output = goosefs(local, home, &args).output().expect("the program starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().expect("the process exits by itself"), text(&output.stdout), text(&output.stderr))
}

#[test]
fn fsck_checks_a_stopped_master_and_refuses_a_running_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let mut local = Local::start(&dir.path().join("goosefs"));
    for number in 0..20 {
        run_ok(&local, home, &["fs", "mkdir", &format!("/made/d{number}")]);
    }
    let (code, stdout, stderr) = fsck(&local, home, &["--offline", "--repair", "--force"]);
    assert_eq!((code, stdout.as_str()), (1, ""));
    assert!(stderr.contains("another process holds its lock; stop that master"), "{stderr}");
    let (code, _, stderr) = fsck(&local, home, &[]);
    assert!(code == 2 && stderr.contains("--offline"), "{stderr}");

    local.stop();
    let (code, stdout, stderr) = fsck(&local, home, &["--offline"]);
    assert_eq!((code, stderr.as_str()), (0, ""), "{stdout}");
    assert!(stdout.starts_with("cluster-") && stdout.contains("\nNothing is wrong with "), "{stdout}");
    let (code, stdout, _) = fsck(&local, home, &["--offline", "--repair", "--json"]);
    let summary: serde_json::Value = serde_json::from_str(stdout.trim_end()).expect("one JSON document");
    assert_eq!((code, &summary["healthy"], &summary["repaired"]), (0, &true.into(), &0.into()));
    assert!(summary["records"].as_u64().is_some_and(|records| records > 60), "{summary}");

    let segment = home.join("goosefs/state/journal/segment-0000000000000001.log");
    let file = File::options().read(true).write(true).open(&segment).expect("a segment");
    let mut byte = [0];
    file.read_exact_at(&mut byte, 2048).expect("read");
    file.write_all_at(&[byte[0] ^ 1], 2048).expect("damaged");
    let (code, stdout, _) = fsck(&local, home, &["--offline"]);
    assert_eq!(code, 1, "{stdout}");
    assert!(stdout.contains("journal-unreadable: ") && stdout.contains("batch at byte 2048"), "{stdout}");
    let (_, stdout, _) = fsck(&local, home, &["--offline", "--json"]);
    assert!(stdout.starts_with("{\"advice\":") && stdout.contains("\"kind\":\"journal-unreadable\""), "{stdout}");
}
