//! Tests the output, signals and termination of child processes.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;
use testkit::process::{Builder, Process, ProcessError};
use testkit::{eventually, netns};

const TIMEOUT: Duration = Duration::from_secs(20);

fn shell(script: &str) -> (Process, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (Builder::new("sh", dir.path()).arg("-c").arg(script).spawn().unwrap(), dir)
}

fn state(process: &Process) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.pid())).ok()?;
    stat.rsplit(") ").next()?.chars().next()
}

#[test]
fn waits_for_a_line_of_output() {
    let (process, _dir) = shell("echo starting; echo 'listening on 4711' >&2; exec tail -f /dev/null");
    assert_eq!(process.wait_for_line("listening", TIMEOUT).unwrap(), "listening on 4711");
    assert_eq!(process.kill9().unwrap().signal(), Some(9));
}

#[test]
fn early_exit_is_reported_with_the_output() {
    let (process, _dir) = shell("echo the disk is on fire; exit 3");
    let error = process.wait_for_line("ready", TIMEOUT).unwrap_err();
    assert!(matches!(&error, ProcessError::Exited { status, .. } if status.code() == Some(3)), "{error}");
    assert!(error.to_string().contains("the disk is on fire"), "{error}");
}

#[test]
fn term_is_graceful_and_stop_freezes() {
    let (process, _dir) = shell("trap 'echo bye; exit 7' TERM; echo up; while :; do sleep 0.05; done");
    process.wait_for_line("up", TIMEOUT).unwrap();
    process.pause().unwrap();
    eventually(TIMEOUT, || state(&process) == Some('T'));
    process.resume().unwrap();
    assert_eq!(process.terminate(TIMEOUT).unwrap().code(), Some(7));
    assert!(process.output().contains("bye"));
    assert!(matches!(process.pause(), Err(ProcessError::Signal { .. })), "an exited process cannot be paused");
}

#[test]
fn dropping_the_handle_kills_the_process() {
    let (process, _dir) = shell("exec tail -f /dev/null");
    let pid = process.pid();
    drop(process);
    assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists());
}

#[test]
fn a_child_outlives_the_thread_that_started_it() {
    let (process, _dir) = std::thread::spawn(|| shell("echo up; exec tail -f /dev/null")).join().unwrap();
    process.wait_for_line("up", TIMEOUT).unwrap();
    assert!(process.exit_status().unwrap().is_none());
}

#[test]
fn child_inherits_the_network_namespace_of_the_spawning_thread() {
    if !netns::available() {
        return testkit::skip("network namespaces need CAP_SYS_ADMIN");
    }
    let outside = std::fs::read_link("/proc/self/ns/net").unwrap();
    let link = |process: &Process| std::fs::read_link(format!("/proc/{}/ns/net", process.pid())).unwrap();
    let inside = netns::isolated(|| {
        let (process, _dir) = shell("echo up; exec tail -f /dev/null");
        process.wait_for_line("up", TIMEOUT).unwrap();
        link(&process)
    });
    assert_ne!(inside.unwrap(), outside);
    let (process, _dir) = shell("echo up; exec tail -f /dev/null");
    process.wait_for_line("up", TIMEOUT).unwrap();
    assert_eq!(link(&process), outside);
}
