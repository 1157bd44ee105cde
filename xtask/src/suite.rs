//! Runs test programs under a time limit, streams their output, and collects their results in a report.

mod cpu;
mod junit;

use crate::tree;
use anyhow::{Context, Result, ensure};
use rustix::process::Pid;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, ErrorKind, Write as _};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How often to check whether a silent program has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for output after the program has exited. A leftover child process may hold the pipe open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for a runner to stop its tests after an interrupt.
const GRACE: Duration = Duration::from_secs(1);
/// How many tests and test files the summary ranks.
const RANKED_ROWS: usize = 20;
/// Text that rustc prints when it crashes.
const COMPILER_CRASH_MARKER: &str = "internal compiler error";

/// The results of one suite.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Suite {
    pub name: String,
    pub took: Duration,
    pub passed: u64,
    pub failed: u64,
    /// The name of each skipped test, with the reason.
    pub skipped: Vec<String>,
}

/// All suites of a run.
#[derive(Default)]
pub struct Report {
    pub suites: Vec<Suite>,
    /// The failed tests, which the summary repeats because a CI log may be cut to its end.
    pub failures: Vec<String>,
    pub(crate) phases: Vec<Phase>,
    /// The wall time of each test.
    pub(crate) tests: Vec<Timing>,
    /// The CPU time of each test file, including the servers that its tests start.
    pub(crate) files: Vec<Timing>,
}

/// The cost of a phase.
pub(crate) struct Phase {
    name: String,
    wall: Duration,
    cpu: Duration,
}

/// The time of a test or a test file.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Timing {
    name: String,
    took: Duration,
}

/// A part of a run that executes on its own thread.
type Stage<'a> = dyn Fn(&mut Report) -> Result<()> + Sync + 'a;

impl Report {
    pub fn passed(&self) -> u64 {
        self.suites.iter().map(|suite| suite.passed).sum()
    }

    pub fn failed(&self) -> u64 {
        self.suites.iter().map(|suite| suite.failed).sum()
    }

    /// Announces and runs a phase, and records its wall time and CPU time.
    pub(crate) fn phase<T>(&mut self, name: &str, work: impl FnOnce() -> T) -> T {
        println!("--- {name}");
        let start = Instant::now();
        let cpu_before = cpu::used();
        let result = work();
        self.phases.push(Phase { name: name.into(), wall: start.elapsed(), cpu: cpu::used() - cpu_before });
        result
    }

    /// Runs the stages concurrently, and adds their results in the given order.
    pub(crate) fn concurrently(&mut self, stages: &[&Stage<'_>]) -> Result<()> {
        std::thread::scope(|scope| {
            let threads = Vec::from_iter(stages.iter().map(|stage| {
                scope.spawn(move || {
                    let mut report = Report::default();
                    stage(&mut report).map(|()| report)
                })
            }));
            for thread in threads {
                let Report { suites, failures, phases, tests, files } =
                    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
                self.suites.extend(suites);
                self.failures.extend(failures);
                self.phases.extend(phases);
                self.tests.extend(tests);
                self.files.extend(files);
            }
            Ok(())
        })
    }

    /// Runs a check that has no tests to count, and records one failure or none.
    pub fn check(&mut self, name: &str, check: impl FnOnce() -> Result<bool>) -> Result<()> {
        let start = Instant::now();
        let succeeded = self.phase(name, check)?;
        self.suites.push(Suite {
            name: name.into(),
            took: start.elapsed(),
            passed: 0,
            failed: u64::from(!succeeded),
            ..Suite::default()
        });
        Ok(())
    }

    /// Runs a program that prints test counts, as `cargo test` and pytest do. Each binary of `cargo test` becomes a
    /// suite. A program that fails without reporting a failed test counts as one failure.
    pub fn run(&mut self, name: &str, command: Command, limit: Duration) -> Result<()> {
        let mut counter = Counter::new(name);
        let status = self.phase(name, || {
            run(command, limit, |line| {
                echo(line);
                counter.line(line);
            })
        })?;
        self.suites.extend(counter.finish(status.success()));
        Ok(())
    }

    /// Like [`Report::run`], but records all results as one suite.
    pub fn run_as_one(&mut self, name: &str, command: Command, limit: Duration) -> Result<()> {
        let (before, start) = (self.suites.len(), Instant::now());
        self.run(name, command, limit)?;
        self.merge_suites(name, before, start.elapsed());
        Ok(())
    }

    /// Merges the suites from index `from` onwards into one.
    fn merge_suites(&mut self, name: &str, from: usize, took: Duration) {
        let parts = self.suites.split_off(from);
        let sum = |count: fn(&Suite) -> u64| parts.iter().map(count).sum();
        let (passed, failed) = (sum(|suite| suite.passed), sum(|suite| suite.failed));
        self.suites.push(Suite { name: name.into(), took, passed, failed, ..Suite::default() });
    }

    /// Runs a test runner that writes a JUnit report to `junit`, and adds its suites.
    pub fn run_junit(&mut self, name: &str, command: Command, junit: &Path, limit: Duration) -> Result<()> {
        if junit.exists() {
            std::fs::remove_file(junit).with_context(|| format!("remove {}", junit.display()))?;
        }
        let mut counter = Counter::new(name);
        let status = self.phase(name, || {
            run(command, limit, |line| {
                // nextest's own summary counts tests that called `testkit::skip` as passed.
                if !line.trim_start().starts_with("Summary [") {
                    echo(line);
                }
            })
        })?;
        let xml = std::fs::read_to_string(junit);
        if let Ok(xml) = &xml {
            counter.suites = junit::parse(xml).with_context(|| format!("parse {}", junit.display()))?;
            self.failures.extend(junit::failures(xml)?);
            self.tests.extend(junit::timings(xml)?);
            let files = junit::cpu_times(xml)?;
            let list = junit.with_extension("cpu.txt");
            std::fs::write(&list, ranking(&files, files.len())).with_context(|| format!("write {}", list.display()))?;
            self.files.extend(files);
            println!("{name} took {:.0?}; the time of each test is in {}", counter.start.elapsed(), junit.display());
            println!("The CPU time of each test file is in {}", list.display());
        }
        self.suites.extend(counter.finish(status.success() && xml.is_ok()));
        Ok(())
    }

    /// Prints the table of suites, the costliest tests and files, the phases, the skipped and failed tests, and the totals.
    pub fn print(&self, elapsed: Duration) {
        println!("\n{}", self.table());
        println!("{}", self.timings());
        for suite in &self.suites {
            suite.skipped.iter().for_each(|test| println!("skipped: {} {test}", suite.name));
        }
        self.failures.iter().for_each(|test| println!("failed: {test}"));
        let cpu: Duration = self.phases.iter().map(|phase| phase.cpu).sum();
        println!("A suite's time is the sum over its tests, which run concurrently.");
        println!("Finished in {elapsed:.0?}, with {cpu:.0?} of CPU time.");
        println!("{}", self.totals());
    }

    pub fn totals(&self) -> String {
        let skipped: usize = self.suites.iter().map(|suite| suite.skipped.len()).sum();
        format!("{} passed, {} failed, {skipped} skipped", self.passed(), self.failed())
    }

    fn timings(&self) -> String {
        let row = |Phase { name, wall, cpu }: &Phase| {
            format!("{:>8.1} s {:>8.1} s  {name}\n", wall.as_secs_f64(), cpu.as_secs_f64())
        };
        format!(
            "Slowest tests:\n{}\nTest files with the most CPU time, servers included:\n{}\n\
             Wall time and CPU time of the phases, which may overlap:\n{}",
            ranking(&self.tests, RANKED_ROWS),
            ranking(&self.files, RANKED_ROWS),
            String::from_iter(self.phases.iter().map(row)),
        )
    }

    fn table(&self) -> String {
        let width = self.suites.iter().map(|suite| suite.name.chars().count()).max().unwrap_or(0).max("suite".len());
        let mut out = format!("{:<width$}       time   passed   failed  skipped\n", "suite");
        for Suite { name, took, passed, failed, skipped } in &self.suites {
            let (seconds, skipped) = (took.as_secs_f64(), skipped.len());
            writeln!(out, "{name:<width$}  {seconds:>7.1} s  {passed:>7}  {failed:>7}  {skipped:>7}")
                .expect("writing to a string cannot fail");
        }
        out
    }
}

/// Returns a line for each of the `count` longest times.
fn ranking(timings: &[Timing], count: usize) -> String {
    let row = |timing: &Timing| format!("{:>8.1} s  {}\n", timing.took.as_secs_f64(), timing.name);
    let mut timings = Vec::from_iter(timings);
    timings.sort_by_key(|timing| std::cmp::Reverse(timing.took));
    timings.into_iter().take(count).map(row).collect()
}

/// Prints a line of a program's output. Ignores a closed terminal, so that the run can still clean up.
pub fn echo(line: &str) {
    drop(writeln!(std::io::stdout(), "{line}"));
}

/// Runs a short command that must succeed, and returns its standard output.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("start {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs a program and passes each line of its two output streams to `on_line`. Kills its process group when it exits
/// or exceeds `limit`.
///
/// After an internal compiler error it clears the incremental cache and tries once more, because a cache left by
/// another checkout is the usual cause.
pub fn run(command: Command, limit: Duration, on_line: impl FnMut(&str)) -> Result<ExitStatus> {
    run_in(command, limit, on_line, &tree::target(&tree::root()?), COMPILER_CRASH_MARKER)
}

/// Implements [`run`]. `crash_marker` is the text that identifies a compiler crash.
fn run_in(
    mut command: Command,
    limit: Duration,
    mut on_line: impl FnMut(&str),
    target: &Path,
    crash_marker: &str,
) -> Result<ExitStatus> {
    let mut compiler_crashed = false;
    let status = run_once(&mut command, limit, |line| {
        compiler_crashed |= line.contains(crash_marker);
        on_line(line);
    })?;
    if status.success() || !compiler_crashed {
        return Ok(status);
    }
    println!("the compiler crashed; retrying without the incremental build cache");
    for profile in ["debug", "release"] {
        let incremental = target.join(profile).join("incremental");
        match std::fs::remove_dir_all(&incremental) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("remove {}", incremental.display()));
            }
            Ok(()) | Err(_) => {}
        }
    }
    run_once(&mut command, limit, on_line)
}

fn run_once(command: &mut Command, limit: Duration, mut on_line: impl FnMut(&str)) -> Result<ExitStatus> {
    let description = format!("{command:?}");
    let (reader, writer) = std::io::pipe().context("make a pipe")?;
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).process_group(0);
    let mut child = command.spawn().with_context(|| format!("start {description}"))?;
    command.stdout(Stdio::null()).stderr(Stdio::null()); // closes the command's copies of the pipe's write end
    let group = ProcessGroup::new(child.id());

    let (lines, inbox) = mpsc::channel();
    std::thread::spawn(move || {
        for line in BufReader::new(reader).split(b'\n') {
            let Ok(line) = line else { return };
            if lines.send(String::from_utf8_lossy(&line).into_owned()).is_err() {
                return;
            }
        }
    });
    let start = Instant::now();
    let mut exited: Option<(ExitStatus, Instant)> = None;
    loop {
        match inbox.recv_timeout(POLL_INTERVAL) {
            Ok(line) => on_line(&line),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) if exited.is_none() => std::thread::sleep(POLL_INTERVAL),
            Err(RecvTimeoutError::Disconnected) => break,
        }
        if exited.is_none() {
            exited = cpu::try_wait(&mut child)?.map(|status| (status, Instant::now()));
        }
        if exited.is_some_and(|(_, exit_time)| exit_time.elapsed() > DRAIN_TIMEOUT) {
            break;
        }
        if exited.is_none() && start.elapsed() > limit {
            println!("{description} has run for {} s: killed", limit.as_secs());
            group.kill();
        }
    }
    let (status, _) = exited.expect("the loop ends only after the program has exited");
    Ok(status)
}

/// The process group of a running program. It must not outlive xtask.
struct ProcessGroup(Pid);

/// The leaders of all running process groups.
static GROUPS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

impl ProcessGroup {
    fn new(leader: u32) -> ProcessGroup {
        static SIGNAL_THREAD: std::sync::Once = std::sync::Once::new();
        SIGNAL_THREAD.call_once(|| drop(std::thread::spawn(exit_on_signal)));
        let leader = Pid::from_raw(leader.cast_signed()).expect("a child has a nonzero process id");
        groups().push(leader);
        ProcessGroup(leader)
    }

    fn kill(&self) {
        kill_group(self.0);
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.kill();
        groups().retain(|group| *group != self.0);
    }
}

fn groups() -> MutexGuard<'static, Vec<Pid>> {
    GROUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn kill_group(leader: Pid) {
    // The call usually fails because the group is already empty.
    let _ = rustix::process::kill_process_group(leader, rustix::process::Signal::KILL);
}

/// Waits for SIGINT or SIGTERM, stops the running programs and exits. Each program has its own process group, so the
/// terminal's Ctrl-C reaches only xtask.
fn exit_on_signal() {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_io().build() else { return };
    runtime.block_on(async {
        let (Ok(mut interrupt), Ok(mut terminate)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
        else {
            return;
        };
        let code = tokio::select! {
            _ = interrupt.recv() => 130,
            _ = terminate.recv() => 143,
        };
        // nextest gives each test its own process group, so it needs a signal that it can forward.
        let groups = groups();
        for group in groups.iter() {
            let _ = rustix::process::kill_process_group(*group, rustix::process::Signal::TERM);
        }
        std::thread::sleep(GRACE);
        groups.iter().for_each(|group| kill_group(*group));
        std::process::exit(code);
    });
}

/// Finds suites and counts in the output of `cargo test` or pytest.
struct Counter {
    /// The name of the whole program. It is also the suite name if the output names no suite.
    program: String,
    start: Instant,
    suites: Vec<Suite>,
    current: Option<Running>,
}

struct Running {
    name: String,
    start: Instant,
    counts: Option<(u64, u64)>,
}

impl Counter {
    fn new(program: &str) -> Counter {
        Counter { program: program.into(), start: Instant::now(), suites: Vec::new(), current: None }
    }

    fn line(&mut self, line: &str) {
        if let Some(name) = suite_name(line) {
            self.close();
            self.current = Some(Running { name, start: Instant::now(), counts: None });
        } else if let Some((passed, failed)) = counts(line) {
            let (program, start) = (&self.program, self.start);
            let running = self.current.get_or_insert_with(|| Running { name: program.clone(), start, counts: None });
            let (sum_passed, sum_failed) = running.counts.unwrap_or((0, 0));
            running.counts = Some((sum_passed + passed, sum_failed + failed));
        }
    }

    fn close(&mut self) {
        let Some(Running { name, start, counts }) = self.current.take() else { return };
        // A suite that started but never printed its counts has crashed.
        let (passed, failed) = counts.unwrap_or((0, 1));
        if passed + failed > 0 {
            self.suites.push(Suite { name, took: start.elapsed(), passed, failed, ..Suite::default() });
        }
    }

    fn finish(mut self, success: bool) -> Vec<Suite> {
        self.close();
        if !success && self.suites.iter().all(|suite| suite.failed == 0) {
            let name = format!("{} (did not run to its end)", self.program);
            self.suites.push(Suite { name, took: self.start.elapsed(), passed: 0, failed: 1, ..Suite::default() });
        }
        self.suites
    }
}

/// Parses a suite name from a line such as `Running tests/proxy.rs (…/deps/proxy-0361)` or `Doc-tests testkit`.
fn suite_name(line: &str) -> Option<String> {
    let line = line.trim_start();
    if let Some(krate) = line.strip_prefix("Doc-tests ") {
        return Some(format!("{krate}: documentation"));
    }
    let (source, program) = line.strip_prefix("Running ")?.strip_suffix(')')?.split_once(" (")?;
    let program = program.rsplit('/').next()?.rsplit_once('-')?.0;
    Some(if source.starts_with("unittests") { format!("{program}: unit") } else { source.to_owned() })
}

/// Parses the passed and failed counts from a line such as `test result: ok. 17 passed; 0 failed; …` or
/// `==== 3 passed, 1 failed, 2 errors in 1.2s ====`.
fn counts(line: &str) -> Option<(u64, u64)> {
    let text = match line.strip_prefix("test result: ") {
        Some(text) => text,
        None => line.trim_matches('=').trim().rsplit_once(" in ").filter(|(_, time)| time.contains('s'))?.0,
    };
    let (mut passed, mut failed, mut found) = (0, 0, false);
    let words: Vec<&str> = text.split([' ', ',', ';', '.']).filter(|word| !word.is_empty()).collect();
    for pair in words.windows(2) {
        let Ok(count) = pair[0].parse::<u64>() else { continue };
        match pair[1] {
            "passed" => passed += count,
            "failed" | "error" | "errors" => failed += count,
            _ => continue,
        }
        found = true;
    }
    found.then_some((passed, failed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(output: &str, success: bool) -> Vec<(String, u64, u64)> {
        let mut counter = Counter::new("program");
        output.lines().for_each(|line| counter.line(line));
        let suites = counter.finish(success).into_iter();
        suites.map(|suite| (suite.name, suite.passed, suite.failed)).collect()
    }

    #[test]
    fn cargo_test_is_counted_by_binary() {
        let output = "     Running unittests src/lib.rs (/t/debug/deps/tier-c6b9)\n\
                      test result: ok. 17 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.1s\n\
                      \x20    Running tests/proxy.rs (/t/debug/deps/proxy-0361)\n\
                      test result: FAILED. 3 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 1s\n\
                      \x20    Running tests/crash.rs (/t/debug/deps/crash-0361)\n\
                      \x20  Doc-tests tier\n\
                      test result: ok. 0 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.1s\n";
        let expected = [("tier: unit", 17, 0), ("tests/proxy.rs", 3, 2), ("tests/crash.rs", 0, 1)];
        assert_eq!(count(output, false), expected.map(|(name, passed, failed)| (name.to_owned(), passed, failed)));
    }

    #[test]
    fn pytest_is_counted_as_a_whole() {
        let failed = "tests/a.py ..F\n==== 3 passed, 1 failed, 2 errors, 1 warning in 1.20s ====";
        assert_eq!(count(failed, false), [("program".to_owned(), 3, 3)]);
        assert_eq!(count("12 passed in 0.10s", true), [("program".to_owned(), 12, 0)]);
        assert_eq!(count("", true), []);
    }

    #[test]
    fn several_suites_can_be_merged_into_one() {
        // This test runs no program that prints result lines, because the outer test runner would count them too.
        let suite = |name: &str, passed, failed| Suite {
            name: name.into(),
            took: Duration::ZERO,
            passed,
            failed,
            ..Suite::default()
        };
        let mut report =
            Report { suites: vec![suite("before", 1, 1), suite("a", 3, 1), suite("b", 3, 0)], ..Report::default() };
        report.merge_suites("all", 1, Duration::ZERO);
        assert_eq!(report.suites, [suite("before", 1, 1), suite("all", 6, 1)]);
    }

    #[test]
    fn concurrent_stages_keep_their_failures_phases_and_slowest_tests() {
        let xml = "<testsuites><testsuite><testcase classname='a' name='quick' time='1'/>\
                   <testcase classname='a' name='slow' time='9'><failure message='why'/></testcase></testsuite></testsuites>";
        let dir = tempfile::tempdir().unwrap();
        let junit = dir.path().join("junit.xml");
        let tests = |report: &mut Report| {
            let mut runner = Command::new("sh");
            runner.args(["-c", r#"echo "$0" >"$1""#, xml]).arg(&junit);
            report.run_junit("tests", runner, &junit, Duration::from_secs(60))
        };
        let mut report = Report::default();
        report.concurrently(&[&tests, &|report| report.check("lint", || Ok(false))]).unwrap();
        assert_eq!(report.totals(), "1 passed, 2 failed, 0 skipped");
        assert_eq!(report.failures, ["a slow: why"]);
        let timings = report.timings();
        let rows = Vec::from_iter(timings.lines().filter_map(|line| Some(line.rsplit_once(" s  ")?.1)));
        assert_eq!(rows, ["a slow", "a quick", "tests", "lint"]);
    }

    #[test]
    fn the_cpu_time_of_a_server_counts_for_its_test_and_its_phase_only() {
        let mut test = Command::new(tree::root().unwrap().join("tools/report-cpu-time"));
        // The kernel kills the subshell after one second of CPU time.
        test.args(["sh", "-c", "(ulimit -t 1; while :; do :; done); exit 3"]);
        let mut report = Report::default();
        let mut last_line = String::new();
        let status = report.phase("busy", || run(test, Duration::from_secs(600), |line| last_line = line.into()));
        report.phase("idle", || ());
        assert_eq!(status.unwrap().code(), Some(3));
        let test_ms = last_line.strip_prefix(junit::CPU_MARKER).unwrap().parse().unwrap();
        let test_cpu = Duration::from_millis(test_ms);
        assert!(report.phases[0].cpu >= test_cpu);
        assert!(report.phases[1].cpu < test_cpu / 10);
    }

    #[test]
    fn a_runner_that_writes_no_report_fails_even_if_an_earlier_report_exists() {
        let dir = tempfile::tempdir().unwrap();
        let junit = dir.path().join("junit.xml");
        for runner in ["false", "true"] {
            std::fs::write(&junit, "<testsuites><testsuite><testcase name='a'/></testsuite></testsuites>").unwrap();
            let mut report = Report::default();
            report.run_junit("tests", Command::new(runner), &junit, Duration::from_secs(60)).unwrap();
            assert_eq!(report.totals(), "0 passed, 1 failed, 0 skipped");
        }
    }

    #[test]
    fn a_program_that_fails_without_counts_is_one_failure() {
        let suites = count("error: could not compile `tier`\n", false);
        assert_eq!(suites, [("program (did not run to its end)".to_owned(), 0, 1)]);
    }

    #[test]
    fn a_compiler_crash_is_retried_without_the_incremental_cache() {
        let target = tempfile::tempdir().unwrap();
        let incremental = target.path().join("debug/incremental/krate");
        std::fs::create_dir_all(&incremental).unwrap();
        let mut command = Command::new("sh");
        // Avoid the compiler's real crash message, because the outer test runner looks for it.
        command.args(["-c", "[ ! -e \"$0\" ] || { echo 'it broke: evaluate'; exit 101; }"]).arg(&incremental);
        let (mut lines, limit) = (Vec::new(), Duration::from_secs(60));
        let status = run_in(command, limit, |line| lines.push(line.to_owned()), target.path(), "it broke").unwrap();
        assert!(status.success());
        assert_eq!(lines, ["it broke: evaluate"]);
        assert!(!incremental.exists());
    }

    #[test]
    fn a_hung_program_is_killed_with_its_children() {
        let mut command = Command::new("sh");
        command.args(["-c", "tail -f /dev/null & echo $!; tail -f /dev/null"]);
        let mut pid = String::new();
        let status = run(command, Duration::from_millis(300), |line| pid.push_str(line)).unwrap();
        assert!(!status.success());
        let stat = format!("/proc/{pid}/stat");
        let has_exited = || std::fs::read_to_string(&stat).map_or(true, |stat| stat.contains(") Z "));
        testkit::eventually(Duration::from_secs(5), has_exited);
    }
}
