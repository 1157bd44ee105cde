//! Repeats the other tests in a child process, against a secured cluster behind `goosefs relay`.

use crate::official::local::RELAYED;
use std::process::Command;

/// Runs the tests whose names contain one of `filters`.
fn run_through_the_relay(filters: &[&str]) {
    let mut tests = Command::new(std::env::current_exe().expect("the test binary has a path"));
    let output = tests.args(filters).env(RELAYED, "1").output().expect("the process starts");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{report}");
    for filter in filters {
        assert!(report.contains(filter), "no test matches {filter}: {report}");
    }
}

#[test]
fn the_basic_operations_work_through_the_relay() {
    run_through_the_relay(&[
        "official::sdk::blocks::",
        "connecting_finds_the_leader",
        "an_operator_can_be_built_from_a_uri",
    ]);
}

mod full_suite {
    #[test]
    fn every_operation_works_through_the_relay() {
        super::run_through_the_relay(&["official::sdk::", "official::opendal_service::"]);
    }
}
