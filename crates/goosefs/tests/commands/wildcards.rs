//! Wildcards in the path arguments of `fs` commands.

use super::{json_number, run, run_err, run_ok, run_with_code};
use crate::support::Local;
use std::fs;
use std::path::Path;

/// Starts a cluster whose store has these files below `/w`. Each file contains its own name.
fn cluster(home: &Path, files: &[&str]) -> Local {
    let local = Local::start(home);
    for name in files {
        let path = local.store().join("w").join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        fs::write(path, name).expect("written");
    }
    local
}

fn fs_args(line: &str) -> Vec<&str> {
    ["fs"].into_iter().chain(line.split(' ')).collect()
}

#[test]
fn patterns_match_within_one_name_and_literal_names_win() {
    let dir = tempfile::tempdir().expect("a directory");
    let local = cluster(dir.path(), &["a*", "a1", "b1", "b2", "d1/x", "d2/y", "d[1]/z", "e["]);
    for (pattern, expected) in [
        ("b*", "b1 b2"),
        ("b**", "b1 b2"),
        ("?1", "a1 b1 d1"),
        ("[ab][^2*]", "a1 b1"),
        ("*/x", "d1/x"),
        ("*/", "d1 d2 d[1]"),
        ("a*", "a*"),
        ("d[1]/*", "d[1]/z"),
        ("e[", "e["),
    ] {
        let listing = run_ok(&local, dir.path(), &["fs", "ls", "-d", &format!("/w/{pattern}")]);
        let names: Vec<&str> = listing.lines().filter_map(|line| line.split(" /w/").nth(1)).collect();
        assert_eq!(names.join(" "), expected, "{pattern}");
    }
    assert!(run_err(&local, dir.path(), &fs_args("rm /w/z*")).contains("does not exist"));
    assert_eq!(run_ok(&local, dir.path(), &fs_args("rm /w/a*")), "/w/a* has been removed\n");
    assert!(local.store().join("w/a1").exists());
}

#[test]
fn commands_apply_to_every_match_and_nothing_else() {
    let dir = tempfile::tempdir().expect("a directory");
    let local = cluster(dir.path(), &["a/x", "b1", "b2"]);
    let on_matches = |command: &str| run_ok(&local, dir.path(), &fs_args(&format!("{command} /w/b*")));
    assert_eq!(json_number(&on_matches("load --json"), "files"), 2);
    assert_eq!(json_number(&on_matches("count --json"), "files"), 2);
    assert_eq!(json_number(&on_matches("verify --json"), "bytes"), 4);
    assert_eq!(["cat", "head -c 1", "tail -c 1", "test -f"].map(on_matches), ["b1b2", "bb", "12", ""]);
    assert_eq!(run_with_code(&local, dir.path(), &fs_args("test -f /w/*")).0, 1, "one match is a directory");
    let partial = run(&local, dir.path(), &fs_args("head /w/*"));
    assert_eq!((partial.status.code(), &partial.stdout[..]), (Some(1), &b"b1b2"[..]));
    for command in [
        "checksum --json",
        "chgrp root",
        "chmod 600",
        "chown root",
        "du -s",
        "free",
        "loadMetadata",
        "location",
        "ls",
        "pin",
        "unpin",
        "stat",
        "rm",
    ] {
        let output = on_matches(command);
        assert_eq!(["/w/a", "/w/b1", "/w/b2"].map(|path| output.contains(path)), [false, true, true], "{output}");
    }
}

#[test]
fn sources_destinations_and_new_paths_are_expanded() {
    let dir = tempfile::tempdir().expect("a directory");
    let local = cluster(dir.path(), &["b1", "b2", "d1/x", "d2/x"]);
    for command in ["mv /w/b* /w/new", "cp /w/b* /w/new", "copyToLocal /w/b* new"] {
        assert!(run_err(&local, dir.path(), &fs_args(command)).contains("must be an existing directory"));
    }
    assert!(run_err(&local, dir.path(), &fs_args("mv /w/b1 /w/d*")).contains("matches 2 paths"));
    for command in [
        "mkdir /w/d*/p/q /w/up",
        "touch /w/d*/p/q/done",
        "cp /w/b* /w/d1 -Dgoosefs.user.file.writetype.default=MUST_CACHE",
        "persist /w/d1/b*",
        "mv /w/b* /w/d[2]",
        "copyToLocal /w/d? .",
        "copyFromLocal d? /w/u*",
    ] {
        run_ok(&local, dir.path(), &fs_args(command));
    }
    for copy in ["d1", "d2", "up/d1", "up/d2"] {
        let read = |name| fs::read_to_string(local.store().join("w").join(copy).join(name)).expect(copy);
        assert_eq!(["b1", "b2", "p/q/done"].map(read), ["b1", "b2", ""]);
    }
    assert!(!local.store().join("w/b1").exists());
}

#[test]
fn a_failed_copy_or_move_does_not_publish_the_commit_marker() {
    let dir = tempfile::tempdir().expect("a directory");
    let local = cluster(dir.path(), &["job/_SUCCESS", "job/part", "out/job/part"]);
    for command in ["cp -R --thread 1 /w/job /w/out", "cp /w/job/* /w/out/job", "mv /w/job/* /w/out/job"] {
        assert!(run_err(&local, dir.path(), &fs_args(command)).contains("exists"), "{command}");
        assert!(!local.store().join("w/out/job/_SUCCESS").exists(), "{command}");
    }
}
