//! Tests of bad input to the real program, one per kind. The error message must state the problem, its location, its
//! cause and a remedy. Nothing may panic, and the service must keep running.

mod arguments;
mod directories;
mod disk_full;
mod names;
mod ports;
mod stores;

use crate::support::{Local, path, read_all};
use client::{FileSystem, Remove, WriteOptions};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use testkit::process::Builder;
use types::WriteType;

/// How long a failing program may take to exit on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a command for the program that inherits no configuration from this machine.
fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_goosefs"));
    command
        .env_clear()
        .env("HOME", "/nonexistent")
        .env("TZ", "UTC")
        .env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command
}

/// Runs a command to completion, and returns its exit code and standard error.
fn run(command: &mut Command) -> (i32, String) {
    let output = command.output().expect("the program starts");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!stderr.contains("panicked"), "{stderr}");
    assert!(output.stdout.is_empty(), "errors must go to standard error: {}", String::from_utf8_lossy(&output.stdout));
    (output.status.code().unwrap_or_else(|| panic!("the process was killed by a signal: {stderr}")), stderr)
}

/// Runs a command that must fail, and returns its one-line error message.
fn error_message(command: &mut Command) -> String {
    let (code, stderr) = run(command);
    assert_eq!(code, 1, "{stderr}");
    assert_eq!(stderr.lines().count(), 1, "expected one line: {stderr}");
    stderr
        .strip_prefix("goosefs: ")
        .unwrap_or_else(|| panic!("the message lacks the program name: {stderr}"))
        .trim_end()
        .to_owned()
}

/// Runs a server that must fail to start, and returns its last error message.
fn startup_error(logs: &Path, args: &[&str]) -> String {
    let process = Builder::new(env!("CARGO_BIN_EXE_goosefs"), logs).args(args).spawn().expect("the program starts");
    let status = process.wait_exit(TIMEOUT).expect("the server exits");
    let output = process.output();
    assert!(!output.contains("panicked"), "{output}");
    assert_eq!(status.code(), Some(1), "{output}");
    let last = output.lines().rev().find_map(|line| line.strip_prefix("goosefs: "));
    last.unwrap_or_else(|| panic!("the server printed no error message: {output}")).to_owned()
}

/// Returns the arguments for `goosefs local` on free ports.
fn local_args(state: &Path) -> Vec<String> {
    let ports = testkit::ports::free_ports(5).expect("free ports");
    ["local".to_owned(), "--dir".to_owned(), state.to_str().expect("valid UTF-8").to_owned()]
        .into_iter()
        .chain(testkit::ports::options(&ports))
        .collect()
}

/// Like [`startup_error`], for `goosefs local` with its state directory at `state`.
fn local_startup_error(state: &Path, extra_args: &[&str]) -> String {
    let logs = tempfile::tempdir().expect("a directory");
    let args = local_args(state);
    startup_error(logs.path(), &args.iter().map(String::as_str).chain(extra_args.iter().copied()).collect::<Vec<_>>())
}

/// Asserts that `text` contains all of `words`.
#[track_caller]
fn assert_contains_all(text: &str, words: &[&str]) {
    for word in words {
        assert!(text.contains(word), "{word:?} is missing from: {text}");
    }
}

async fn write(fs: &FileSystem, file: &str, bytes: &[u8], write_type: WriteType) -> client::Result<()> {
    let options = WriteOptions { write_type: Some(write_type), ..WriteOptions::default() };
    let mut writer = fs.create(&path(file), options).await?;
    writer.write(bytes).await?;
    writer.close().await
}

async fn read(fs: &FileSystem, file: &str) -> client::Result<Vec<u8>> {
    read_all(fs, &path(file)).await
}

/// Asserts that a new client can write, read and remove a file, and that the servers have not panicked.
async fn assert_service_works(local: &Local) {
    let fs = local.client().await;
    write(&fs, "/goes-on", b"it does", WriteType::CacheThrough).await.expect("written");
    assert_eq!(read(&fs, "/goes-on").await.expect("read"), b"it does");
    fs.remove(&path("/goes-on"), Remove::default()).await.expect("removed");
    let output = local.output();
    assert!(!output.contains("panicked"), "{output}");
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Runtime::new().expect("a runtime").block_on(future)
}
