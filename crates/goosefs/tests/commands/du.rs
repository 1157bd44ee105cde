//! `fs du -m` shows the bytes that workers cache in memory.

use super::{json_number, run_ok};
use crate::support::Local;

#[test]
fn du_shows_memory_usage_by_file_and_by_worker() {
    let dir = tempfile::tempdir().expect("a directory");
    let (home, file) = (dir.path(), dir.path().join("file"));
    std::fs::write(&file, vec![7; 300_000]).expect("written");
    let file = file.to_str().expect("valid UTF-8");
    for (alias, in_memory) in [("MEM", "300000 (100%)"), ("SSD", "0 (0%)")] {
        let medium = format!("goosefs.worker.tieredstore.level0.alias={alias}");
        let local = Local::start_with(&dir.path().join(alias), &[&medium]);
        run_ok(&local, home, &["fs", "copyFromLocal", file, "/f"]);
        let output = run_ok(&local, home, &["fs", "du", "-m", "/f"]);
        let header = "File Size     In GooseFS       In Memory        Path";
        assert_eq!(output, format!("{header}\n300000        300000 (100%)    {in_memory:<16} /f\n"));
        let output = run_ok(&local, home, &["fs", "du", "-g", "-m", "/f"]);
        let bytes = in_memory.split(' ').next().expect("a number");
        let worker = format!("{:<13} {:<16} {bytes:<16}   {}\n", "", "300000", local.worker_addr());
        assert!(output.ends_with(&worker), "{output}");
        let output = run_ok(&local, home, &["fs", "du", "-m", "-s", "--json", "/"]);
        assert_eq!(
            (json_number(&output, "cachedBytes"), json_number(&output, "memoryBytes").to_string()),
            (300_000, bytes.into())
        );
    }
}
