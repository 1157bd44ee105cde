//! What `/proc` says about a thread: its process, groups, signals and exit status.

use nix::errno::Errno;
use nix::unistd::{Pid, getpgid};
use parking_lot::Mutex;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};
use types::RecentMap;

const CACHED_THREADS: usize = 4096;
const CACHED_FOR: Duration = Duration::from_secs(1);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Signals whose default action ends the process. The kernel turns most others of that kind into a pending SIGKILL.
const ENDING_SIGNALS: [i32; 6] =
    [libc::SIGKILL, libc::SIGTERM, libc::SIGINT, libc::SIGHUP, libc::SIGQUIT, libc::SIGABRT];

/// The thread that made a request.
#[derive(Clone, Copy)]
pub(crate) struct Caller {
    pub uid: u32,
    pub gid: u32,
    /// The thread's id. It is 0 for the kernel, and for a thread in a process namespace that the mount cannot see.
    pub pid: u32,
    /// The request's id. It is unique within the mount, and stays the same if the request is resent.
    pub request: u64,
    /// An earlier daemon received this request, and may have executed it.
    pub is_resent: bool,
}

impl Caller {
    /// Returns the caller's process group, or 0 if it is unknown.
    pub fn process_group(self) -> u32 {
        let thread = i32::try_from(self.pid).ok().filter(|pid| *pid > 0).map(Pid::from_raw);
        thread.and_then(|thread| getpgid(Some(thread)).ok()).map_or(0, |group| group.as_raw().unsigned_abs())
    }

    /// Returns false also if the mount cannot see the thread.
    pub fn has_exited(self) -> bool {
        self.pid != 0 && getpgid(Some(Pid::from_raw(self.pid.cast_signed()))).is_err()
    }
}

/// The fields of proc_pid_status(5) that the mount uses.
#[derive(Default, PartialEq, Debug)]
pub(crate) struct Status {
    pub process: u32,
    pub groups: Vec<u32>,
    uids: Vec<u32>,
    is_zombie: bool,
    threads: u32,
    pending: u64,
    blocked_or_ignored: u64,
    caught: u64,
}

impl Status {
    pub fn of(thread: u32) -> Option<Status> {
        let text = std::fs::read(format!("/proc/{thread}/status")).ok()?;
        Some(Status::parse(&String::from_utf8_lossy(&text)))
    }

    fn parse(text: &str) -> Status {
        let mut status = Status::default();
        for (name, value) in text.lines().filter_map(|line| line.split_once(':')) {
            let numbers = || value.split_whitespace().filter_map(|number| number.parse().ok());
            let signals = || u64::from_str_radix(value.trim(), 16).unwrap_or(0);
            match name {
                "Tgid" => status.process = numbers().next().unwrap_or(0),
                "State" => status.is_zombie = value.trim_start().starts_with('Z'),
                "Threads" => status.threads = numbers().next().unwrap_or(0),
                "Uid" => status.uids = numbers().collect(),
                "Groups" => status.groups = numbers().collect(),
                "SigPnd" | "ShdPnd" => status.pending |= signals(),
                "SigBlk" | "SigIgn" => status.blocked_or_ignored |= signals(),
                "SigCgt" => status.caught = signals(),
                _ => {}
            }
        }
        status
    }

    /// Returns whether a signal ends the process as soon as its system call returns.
    pub fn is_dying(&self) -> bool {
        ENDING_SIGNALS.iter().any(|signal| self.is_pending(*signal) && self.caught & bit(*signal) == 0)
    }

    pub fn is_pending(&self, signal: i32) -> bool {
        self.pending & !self.blocked_or_ignored & bit(signal) != 0
    }
}

fn bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

/// Waits up to `timeout` until all threads of any process have ended, and returns whether they have.
///
/// It polls, because `pidfd_open` needs Linux 5.3, and a seccomp filter can deny it.
pub fn exits_within(process: i32, timeout: Duration) -> bool {
    let started = Instant::now();
    // The process may have a parent that never reaps it, such as a container's first process.
    let awaits_reaping = || Status::of(process.unsigned_abs()).is_some_and(|it| it.is_zombie && it.threads <= 1);
    while getpgid(Some(Pid::from_raw(process))) != Err(Errno::ESRCH) && !awaits_reaping() {
        if started.elapsed() >= timeout {
            return false;
        }
        std::thread::sleep(EXIT_POLL_INTERVAL);
    }
    true
}

/// Returns the exit status of a child whose main thread has ended, even if another thread keeps it from being reaped.
pub(crate) fn zombie_exit_status(process: u32) -> Option<ExitStatus> {
    let text = std::fs::read(format!("/proc/{process}/stat")).ok()?;
    parse_zombie_exit_status(&String::from_utf8_lossy(&text))
}

fn parse_zombie_exit_status(stat: &str) -> Option<ExitStatus> {
    // In proc_pid_stat(5), field 2 is the name in parentheses, field 3 the state, and field 52 the exit status.
    let (_, after_name) = stat.rsplit_once(')')?;
    let after_state = after_name.strip_prefix(" Z ")?;
    after_state.split_whitespace().nth(52 - 4)?.parse().ok().map(ExitStatus::from_raw)
}

/// The statuses of recent callers.
pub(crate) struct Processes(Mutex<RecentMap<[u32; 3], CachedStatus>>);

type CachedStatus = (Arc<Status>, Instant);

impl Default for Processes {
    fn default() -> Processes {
        Processes(Mutex::new(RecentMap::new(CACHED_THREADS)))
    }
}

impl Processes {
    /// Returns the caller's status, which is empty if `/proc` does not show the caller.
    pub fn status(&self, caller: Caller) -> Arc<Status> {
        let key = [caller.pid, caller.uid, caller.gid];
        if let Some((status, _)) = self.0.lock().get(&key).filter(|(_, since)| since.elapsed() < CACHED_FOR) {
            return status;
        }
        // Other user ids mean that `/proc` belongs to another process namespace.
        let status = Arc::new(Status::of(caller.pid).filter(|it| it.uids.contains(&caller.uid)).unwrap_or_default());
        self.0.lock().insert(key, (status.clone(), Instant::now()));
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{WaitId, WaitIdOptions, waitid};
    use std::process::{Command, Stdio};

    const SAMPLE: &str = "Name:\tGroups: 0\nState:\tD (disk sleep)\nTgid:\t41\nUid:\t7\t7\t7\t7\nGroups:\t20 34567 \n\
                          SigPnd:\t0000000000000000\nShdPnd:\t0000000000004002\nSigCgt:\t0000000000000002\n";

    #[test]
    fn a_status_gives_the_process_groups_and_fatal_signals() {
        let status = Status::parse(SAMPLE);
        assert_eq!((status.process, &status.groups[..]), (41, &[20, 34_567][..]));
        assert!(status.is_dying() && status.is_pending(libc::SIGINT));
        assert!(!Status::parse(&format!("{SAMPLE}SigBlk:\t4000\n")).is_dying(), "SIGINT has a handler");
        assert_eq!(Status::of(std::process::id()).unwrap().process, std::process::id());
    }

    #[test]
    fn a_zombie_has_the_exit_status_that_reaping_it_returns() {
        for script in ["read line; exit 0", "read line; exit 3", "read line; kill -KILL $$"] {
            let mut child = Command::new("sh").args(["-c", script]).stdin(Stdio::piped()).spawn().unwrap();
            assert_eq!(zombie_exit_status(child.id()), None);
            drop(child.stdin.take());
            waitid(
                WaitId::Pid(rustix::process::Pid::from_child(&child)),
                WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
            )
            .unwrap();
            let before_reaping = zombie_exit_status(child.id());
            assert_eq!(before_reaping, Some(child.wait().unwrap()), "{script}");
        }
    }

    #[test]
    fn fuzz_zombie_exit_status() {
        let sample = format!("41 (a) R (b) Z{} 768\n", " 1".repeat(48));
        assert_eq!(parse_zombie_exit_status(&sample).and_then(|status| status.code()), Some(3));
        testkit::fuzz::fuzz("zombie_exit_status", &[sample.into()], |bytes| {
            let text = String::from_utf8_lossy(bytes);
            assert!(parse_zombie_exit_status(&text).is_none() || text.contains(") Z "));
        });
    }

    #[test]
    fn fuzz_process_status() {
        testkit::fuzz::fuzz("process_status", &[SAMPLE.into()], |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let has_groups = text.lines().any(|line| line.starts_with("Groups:"));
            assert!(Status::parse(&text).groups.is_empty() || has_groups);
        });
    }
}
