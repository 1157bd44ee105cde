//! The demo as a user runs it.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use testkit::process::{Builder, http_get};

const TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn suggested_commands_work_and_sigterm_cleans_up() {
    let [home, data, temporary] = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    std::fs::write(data.path().join("Ann's notes"), "content").expect("written");
    let program = Path::new(env!("CARGO_BIN_EXE_demo"));
    let port = testkit::ports::free_port().expect("a free port");
    let demo = Builder::new(program, home.path())
        .args(["--port", &port.to_string()])
        .env("GOOSEFS_BIN", program.with_file_name("goosefs"))
        .env("DATA", data.path())
        .env("TMPDIR", temporary.path())
        .spawn()
        .expect("the demo starts");
    demo.wait_for_line("Ctrl-C", TIMEOUT).expect("the demo finishes its reads");
    let output = demo.output();
    let suggestions = output.lines().filter(|line| line.contains("goosefs.master.rpc.addresses"));
    let results: Vec<_> = suggestions.map(|line| Command::new("sh").args(["-c", line]).output().expect("sh")).collect();
    let link = output.split_whitespace().find(|word| word.contains("/login?token=")).expect("a login link");
    let (address, target) = link.trim_start_matches("http://").split_once('/').expect("a URL");
    let status = |target: &str| http_get(address.parse().expect("an address"), target).expect("a response").0;
    assert!(output.contains(&format!("Web UI: http://{address}/")));
    assert_eq!((status("/"), status(&format!("/{target}"))), (200, 303));

    assert!(demo.terminate(TIMEOUT).expect("the demo exits").success());
    assert!(results.len() == 4 && results.iter().all(|result| result.status.success()), "{results:?}");
    assert!(TcpStream::connect(("127.0.0.1", port)).is_err(), "the server has stopped");
    assert_eq!(std::fs::read_dir(temporary.path()).expect("readable").count(), 0);
}
