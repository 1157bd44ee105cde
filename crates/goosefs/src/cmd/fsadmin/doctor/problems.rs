//! Formats the problems that servers report about themselves.

use proto::admin::{ProblemKind, Server};
use serde_json::json;

/// The server, kind and description of each problem.
pub struct Problems(Vec<(String, ProblemKind, String)>);

impl Problems {
    pub fn of(servers: &[Server], is_selected: impl Fn(ProblemKind) -> bool) -> Problems {
        let mut problems = Problems(Vec::new());
        for server in servers {
            for problem in server.problems.iter().filter(|problem| is_selected(problem.kind())) {
                problems.add(format!("{} {}", server.role, server.address), problem.kind(), problem.text.clone());
            }
        }
        problems
    }

    pub fn add(&mut self, server: String, kind: ProblemKind, text: String) {
        self.0.push((server, kind, text));
    }

    /// Returns false if a problem will soon make calls fail or lose records.
    pub fn are_only_warnings(&self) -> bool {
        let urgent = [ProblemKind::MasterDisk, ProblemKind::Unevictable, ProblemKind::AuditLog];
        !self.0.iter().any(|(_, kind, _)| urgent.contains(kind))
    }

    /// Returns one line for each problem below `heading`, or nothing if there is no problem.
    pub fn to_text(&self, heading: &str) -> String {
        let lines: Vec<String> = self.0.iter().map(|(server, _, text)| format_line!("    {server}: {text}")).collect();
        if lines.is_empty() { String::new() } else { format!("{heading}\n{}", lines.concat()) }
    }

    pub fn to_json(&self) -> serde_json::Value {
        let document = |(server, kind, text): &(String, ProblemKind, String)| {
            let kind = kind.as_str_name().trim_start_matches("PROBLEM_KIND_").to_ascii_lowercase();
            json!({ "server": server, "kind": kind, "text": text })
        };
        self.0.iter().map(document).collect()
    }
}
