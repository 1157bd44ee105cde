//! Reports inconsistent metadata records found by an audit on the leader.

use super::Finding;
use crate::progress;
use client::{AuditFinding, AuditReport, FileSystem};
use serde_json::{Value, json};

/// The maximum number of findings of each list that are stored and shown. Further findings are only counted.
const MAX_FINDINGS: usize = 10_000;

/// The accumulated results of an audit's reports.
#[derive(Default)]
struct AuditSummary {
    pass: u32,
    records: u64,
    repaired: Vec<AuditFinding>,
    repaired_count: u64,
    /// The inconsistencies that the latest pass found and did not repair.
    unrepaired: Vec<AuditFinding>,
    unrepaired_count: u64,
    uncounted: u64,
    location_drift: u64,
}

impl AuditSummary {
    fn add_report(&mut self, report: &AuditReport) {
        if report.pass != self.pass {
            self.pass = report.pass;
            self.unrepaired.clear();
            self.unrepaired_count = 0;
        }
        for finding in &report.findings {
            let (list, count) = match finding.repaired {
                true => (&mut self.repaired, &mut self.repaired_count),
                false => (&mut self.unrepaired, &mut self.unrepaired_count),
            };
            *count += 1;
            if list.len() < MAX_FINDINGS {
                list.push(finding.clone());
            }
        }
        self.records = report.records;
        (self.uncounted, self.location_drift) = (report.uncounted, report.location_drift);
    }

    fn is_healthy(&self) -> bool {
        self.unrepaired_count == 0 && self.location_drift == 0
    }
}

pub async fn check(fs: &FileSystem, repair: bool) -> anyhow::Result<Finding> {
    let mut summary = AuditSummary::default();
    let bar = progress::counter("records");
    let audited = fs.audit_metadata(repair, |report| {
        summary.add_report(report);
        bar.set_position(report.records);
    });
    let audited = audited.await;
    bar.finish_and_clear();
    audited?;
    Ok(Finding {
        healthy_summary: "the metadata records are consistent",
        is_healthy: summary.is_healthy(),
        text: format_text(&summary, repair),
        document: to_json(&summary),
    })
}

fn write_findings(out: &mut String, findings: &[AuditFinding], count: u64) {
    for finding in findings {
        out.push_str(&format_line!("    {}: {}", finding.kind, finding.what));
        match (finding.repaired, finding.refusal.as_str()) {
            (true, _) => {}
            (false, "") => out.push_str(&format_line!("        {}", finding.advice)),
            (false, refusal) => out.push_str(&format_line!("        not repaired: {refusal}")),
        }
    }
    let shown = u64::try_from(findings.len()).unwrap_or(u64::MAX);
    if count > shown {
        out.push_str(&format_line!("    and {} more", count - shown));
    }
}

fn format_text(summary: &AuditSummary, repair: bool) -> String {
    let mut out = String::new();
    if summary.repaired_count > 0 {
        out.push_str(&format_line!("Repaired: {}", summary.repaired_count));
        write_findings(&mut out, &summary.repaired, summary.repaired_count);
    }
    if summary.unrepaired_count > 0 {
        out.push_str(&format!(
            "Inconsistencies: {}, in {} records checked\n",
            summary.unrepaired_count, summary.records
        ));
        write_findings(&mut out, &summary.unrepaired, summary.unrepaired_count);
        if !repair && summary.unrepaired.iter().any(|finding| finding.repairable) {
            out.push_str("Run with --repair to fix those that can be repaired.\n");
        }
    }
    if summary.location_drift > 0 {
        out.push_str(&format!(
            "The table of block locations held {} containers that the namespace does not have, and was corrected; report this\n",
            summary.location_drift
        ));
    }
    if summary.uncounted > 0 && !out.is_empty() {
        out.push_str(&format_line!("Not counted because of concurrent changes: {} directories", summary.uncounted));
    }
    out
}

fn to_json(summary: &AuditSummary) -> Value {
    let finding_to_json = |finding: &AuditFinding| {
        json!({
            "kind": finding.kind,
            "what": finding.what,
            "advice": finding.advice,
            "repairable": finding.repairable,
            "refusal": Some(&finding.refusal).filter(|refusal| !refusal.is_empty()),
        })
    };
    json!({
        "records": summary.records,
        "wrong": summary.unrepaired.iter().map(finding_to_json).collect::<Vec<_>>(),
        "wrongCount": summary.unrepaired_count,
        "repaired": summary.repaired.iter().map(finding_to_json).collect::<Vec<_>>(),
        "repairedCount": summary.repaired_count,
        "directoriesNotCounted": summary.uncounted,
        "locationDrift": summary.location_drift,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(kind: &str, repaired: bool) -> AuditFinding {
        AuditFinding {
            kind: kind.into(),
            what: format!("{kind} it is"),
            advice: "a repair helps".into(),
            repairable: true,
            repaired,
            refusal: String::new(),
        }
    }

    fn report(pass: u32, findings: Vec<AuditFinding>) -> AuditReport {
        AuditReport { pass, records: 70, findings, ..AuditReport::default() }
    }

    #[test]
    fn findings_absent_from_a_later_pass_are_cleared() {
        let mut summary = AuditSummary::default();
        summary.add_report(&report(1, vec![finding("orphans", true), finding("loop", false)]));
        summary.add_report(&report(2, Vec::new()));
        assert!(summary.is_healthy());
        assert_eq!(format_text(&summary, true), "Repaired: 1\n    orphans: orphans it is\n");
        assert_eq!(to_json(&summary)["repairedCount"], 1);
    }

    #[test]
    fn unrepaired_findings_are_shown_with_advice() {
        let mut summary = AuditSummary::default();
        let refused = AuditFinding { refusal: "it is taken".into(), ..finding("loop", false) };
        summary.add_report(&report(1, vec![finding("orphans", false), refused]));
        assert!(!summary.is_healthy());
        assert_eq!(
            format_text(&summary, false),
            "Inconsistencies: 2, in 70 records checked\n    orphans: orphans it is\n        a repair helps\n    \
             loop: loop it is\n        not repaired: it is taken\nRun with --repair to fix those that can be repaired.\n"
        );
    }
}
