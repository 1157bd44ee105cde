//! End-to-end tests of the user's commands against a cluster of real processes.

mod copy;
mod doctor;
mod du;
mod expiry;
mod fsck;
mod load;
mod many;
mod metastore;
mod read_journal;
mod report;
mod restrict;
mod verify;
mod wildcards;

use crate::support::Local;
use std::path::Path;
use std::process::{Command, Output};

/// Returns a command against `local`, for a user with this home directory.
fn goosefs(local: &Local, home: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_goosefs"));
    command.env_clear().env("HOME", home).current_dir(home).args(connection_args(local)).args(args);
    command
}

fn connection_args(local: &Local) -> [String; 2] {
    [
        format!("-Dgoosefs.master.rpc.addresses={}", local.master_addr()),
        "-Dgoosefs.security.login.username=root".to_owned(),
    ]
}

fn run(local: &Local, home: &Path, args: &[&str]) -> Output {
    goosefs(local, home, args).output().expect("the program starts")
}

/// Runs a command, asserts that its standard error is empty, and returns its exit code and standard output.
#[track_caller]
fn run_with_code(local: &Local, home: &Path, args: &[&str]) -> (i32, String) {
    let output = run(local, home, args);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(stderr.is_empty(), "{args:?}: {stderr}");
    (output.status.code().expect("the process exits by itself"), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
fn run_ok(local: &Local, home: &Path, args: &[&str]) -> String {
    let (code, text) = run_with_code(local, home, args);
    assert_eq!(code, 0, "{args:?}: {text}");
    text
}

/// Runs a command that must fail, and returns its one-line error message.
#[track_caller]
fn run_err(local: &Local, home: &Path, args: &[&str]) -> String {
    let output = run(local, home, args);
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{args:?}: {text}");
    assert_eq!(text.lines().count(), 1, "expected one line: {text}");
    text
}

/// Returns the number that follows the first `"name":` in a JSON document.
#[track_caller]
fn json_number(json: &str, name: &str) -> u64 {
    let rest = json.split(&format!("\"{name}\":")).nth(1).unwrap_or_else(|| panic!("{name} is missing from {json}"));
    let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    rest[..end].parse().unwrap_or_else(|_| panic!("{name} is not a number in {json}"))
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().expect("a runtime").block_on(future)
}
