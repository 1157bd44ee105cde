//! Accounts CPU time to the thread that runs a phase. The process's own total would mix concurrent phases.

use anyhow::{Context, Result};
use rustix::process::{Pid, WaitId, WaitIdOptions};
use rustix::time::ClockId;
use std::cell::Cell;
use std::process::{Child, ExitStatus};
use std::time::Duration;

/// In `/proc/PID/stat`, this many fields lie between the name and the times.
const FIELDS_BEFORE_TIMES: usize = 11;
/// The user and system times of the process, and of the descendants that it has waited for.
const TIME_FIELDS: usize = 4;

thread_local! {
    static PROGRAMS: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Returns the CPU time of this thread, and of the programs that it has reaped with [`try_wait`].
pub(super) fn used() -> Duration {
    let own = rustix::time::clock_gettime(ClockId::ThreadCPUTime);
    PROGRAMS.get() + Duration::try_from(own).expect("CPU time is not negative")
}

/// Like [`Child::try_wait`], and accounts the CPU time of an exited program to this thread.
pub(super) fn try_wait(child: &mut Child) -> Result<Option<ExitStatus>> {
    // The times are readable only until the process is reaped.
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    if rustix::process::waitid(WaitId::Pid(Pid::from_child(child)), options)?.is_none() {
        return Ok(None);
    }
    let path = format!("/proc/{}/stat", child.id());
    let stat = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let (_, fields) = stat.rsplit_once(") ").with_context(|| format!("parse {path}"))?;
    let times = fields.split(' ').skip(FIELDS_BEFORE_TIMES).take(TIME_FIELDS);
    let ticks = times.map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    PROGRAMS.set(PROGRAMS.get() + Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second()));
    Ok(Some(child.wait()?))
}
