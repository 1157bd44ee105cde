//! Derives a job's progress from its status.

use crate::admin::{JobState, JobStatus};

/// Returns the percentage of a job's bytes that were done or skipped, rounded down. Only a completed job reaches 100.
pub fn done_percent(job: &JobStatus) -> u64 {
    if job.state() == JobState::Completed {
        return 100;
    }
    let done_bytes = job.processed_bytes.saturating_sub(job.failed.unwrap_or_default().bytes);
    let percent = (u128::from(done_bytes) * 100).checked_div(u128::from(job.total.unwrap_or_default().bytes));
    u64::try_from(percent.unwrap_or(0).min(99)).expect("the percentage is below 100")
}
