//! The report of one run, for the terminal and as a Markdown file.

use crate::parts::Figure;
use crate::selection::Part;
use anyhow::{Result, ensure};
use comfy_table::{Table, presets};
use std::time::Duration;

const HEADER: [&str; 5] = ["area", "workload", "measured", "target", ""];

pub struct Report {
    pub date: String,
    pub commit: String,
    pub machine: String,
    pub sections: Vec<Section>,
}

/// The result of one part.
pub struct Section {
    pub part: Part,
    pub took: Duration,
    pub figures: Vec<Figure>,
}

impl Report {
    pub fn table(&self) -> Table {
        let mut table = Table::new();
        table.load_style(presets::UTF8_BORDERS_ONLY).set_header(HEADER.to_vec());
        for figure in self.sections.iter().flat_map(|section| &section.figures) {
            table.add_row(cells(figure).to_vec());
        }
        table
    }

    pub fn document(&self) -> String {
        let Report { date, commit, machine, sections } = self;
        let minutes = sections.iter().map(|section| section.took).sum::<Duration>().as_secs_f64() / 60.0;
        let sections: String = sections.iter().map(Section::document).collect();
        format!(
            "# Benchmarks\n\nOne run of `./x bench`, with clients, servers and the store on one machine. Ratios compare \
             with a baseline of the same run. CPU time is user plus system time.\n\n\
             | | |\n|---|---|\n| when | {date} |\n| commit | {commit} |\n| machine | {machine} |\n\
             | time | {minutes:.0} min |\n{sections}"
        )
    }

    /// Fails if a part or row failed, or if a part that is not advisory missed a target.
    pub fn outcome(&self) -> Result<()> {
        let failed = self.sections.iter().filter(|section| section.figures.iter().any(|figure| figure.has_failed));
        let failed: Vec<String> = failed.map(|section| section.part.name()).collect();
        ensure!(failed.is_empty(), "these parts failed: {}; see the errors above", failed.join(", "));
        let required = self.sections.iter().filter(|section| !section.part.is_advisory());
        let figures = required.flat_map(|section| &section.figures);
        let missed = figures.filter(|figure| matches!(figure.target, Some((_, false)))).count();
        ensure!(missed == 0, "{missed} figures miss their target");
        Ok(())
    }
}

impl Section {
    fn document(&self) -> String {
        let rows = [HEADER, ["---"; 5]].into_iter().chain(self.figures.iter().map(cells));
        let lines: Vec<String> = rows.map(|row| format!("| {} |", row.join(" | "))).collect();
        format!("\n## {} ({} s)\n\n{}\n", self.part.name(), self.took.as_secs(), lines.join("\n"))
    }
}

fn cells(figure: &Figure) -> [&str; 5] {
    let (target, verdict) = match &figure.target {
        Some((target, true)) => (target.as_str(), "holds"),
        Some((target, false)) => (target.as_str(), "MISSED"),
        None if figure.has_failed => ("", "FAILED"),
        None => ("", ""),
    };
    [figure.area.as_str(), figure.workload.as_str(), figure.measured.as_str(), target, verdict]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(part: Part, figures: Vec<Figure>) -> Report {
        let sections = vec![Section { part, took: Duration::from_secs(600), figures }];
        Report { date: "2030-01-02".into(), commit: "abc".into(), machine: "2 × cpu".into(), sections }
    }

    fn missed() -> Figure {
        Figure::new("warm", "read", "80 %").with_target("≥ 90 %", false)
    }

    #[test]
    fn the_report_has_the_commit_the_figures_and_their_verdicts() {
        let figures = vec![
            Figure::new("metadata", "create", "90 µs").with_target("≤ 120 µs", true),
            missed(),
            Figure::new("start", "replay", "1 s"),
            Figure::failure("fuse", "small", "no mount\nthe log"),
        ];
        let text = report(Part::Metadata, figures).document();
        for part in [
            "| commit | abc |",
            "10 min",
            "## metadata (600 s)",
            "| metadata | create | 90 µs | ≤ 120 µs | holds |",
            "≥ 90 % | MISSED |",
            "| start | replay | 1 s |  |  |",
            "| fuse | small | no mount |  | FAILED |",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn an_advisory_part_may_miss_a_target_but_not_fail() {
        assert!(report(Part::Warm, vec![missed()]).outcome().is_err());
        assert!(report(Part::Dlio, vec![missed()]).outcome().is_ok());
        assert!(report(Part::Dlio, vec![Figure::failure("dlio", "unet3d", "no mount")]).outcome().is_err());
    }
}
