//! The causes of slow reads. They are advice, and do not affect the exit code.

use super::Finding;
use crate::cmd::top::advice;
use proto::admin::GetActivityResponse;

pub fn finding(report: GetActivityResponse) -> Finding {
    let summary = if report.directories.is_empty() {
        "no reads were seen in the last 5 minutes"
    } else {
        "no cause of slow reads was found in the last 5 minutes"
    };
    let finding = Finding::new(summary, advice::to_text(&report.diagnoses), advice::to_json(&report.diagnoses));
    Finding { is_healthy: true, ..finding }
}
