//! `fsadmin metastore` compacts the database of a running master, and repairs that of a stopped one.

use super::{json_number, run, run_err, run_ok, run_with_code};
use crate::support::Local;
use std::fs;

#[test]
fn the_metastore_is_compacted_online_and_repaired_after_losing_its_manifest() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let mut local = Local::start(&home.join("goosefs"));
    for number in 0..10 {
        run_ok(&local, home, &["fs", "mkdir", &format!("/made/d{number}")]);
    }
    run_ok(&local, home, &["fs", "rm", "-R", "/made/d3"]);
    let stdout = run_ok(&local, home, &["fsadmin", "metastore", "compact"]);
    assert!(stdout.starts_with("Compacted the metastore from "), "{stdout}");
    assert!(json_number(&run_ok(&local, home, &["fsadmin", "metastore", "compact", "--json"]), "bytes") > 0);
    let stranger = ["-Dgoosefs.security.login.username=stranger", "fsadmin", "metastore", "compact"];
    let stderr = run_err(&local, home, &stranger);
    assert!(stderr.contains("compact the metastore"), "{stderr}");

    let state = home.join("goosefs/state");
    let work_dir = format!("-Dgoosefs.work.dir={}", state.display());
    let repair = [work_dir.as_str(), "fsadmin", "metastore", "repair"];
    let stderr = run_err(&local, home, &repair);
    assert!(stderr.contains("another process"), "a running master locks its database: {stderr}");
    local.stop();
    let (code, stdout) = run_with_code(&local, home, &repair);
    assert!(code == 0 && stdout.starts_with("Records saved  "), "an intact database needs no repair: {stdout}");
    assert!(run_err(&local, home, &repair).contains("contains files from an earlier repair"));
    let metastore = state.join("metastore");
    fs::remove_dir_all(metastore.join("damaged")).expect("the repair left this directory");

    for file in fs::read_dir(&metastore).expect("list").map(|file| file.expect("list").path()) {
        if file.file_name().is_some_and(|name| name.to_string_lossy().starts_with("MANIFEST")) {
            fs::remove_file(file).expect("remove");
        }
    }
    let output = run(&local, home, &repair);
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{stdout}{stderr}");
    assert!(stderr.contains("MANIFEST"), "the message must include the RocksDB error: {stderr}");
    assert!(stdout.contains("The manifest was unusable") && !stdout.contains("Inconsistencies: "), "{stdout}");
    local.restart();
    let stdout = run_ok(&local, home, &["fs", "ls", "/made"]);
    assert!(stdout.contains("/made/d9") && !stdout.contains("/made/d3"), "{stdout}");
}
