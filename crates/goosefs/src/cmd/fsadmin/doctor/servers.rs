//! Unavailable masters, lost workers, and the servers' own problems. Absent servers are normal during maintenance, so
//! they affect the exit code only if no worker is left.

use super::problems::Problems;
use super::{Finding, capacity};
use client::MasterInfo;
use proto::admin::{ProblemKind, Server};
use serde_json::json;

pub fn finding(info: &MasterInfo, servers: &[Server]) -> Finding {
    let unavailable = info.members.iter().filter(|member| !member.leads && !member.active);
    let masters: Vec<&str> = unavailable.map(|member| member.address.as_str()).collect();
    let mut workers: Vec<String> = info.lost.iter().map(|lost| format!("{}:{}", lost.host, lost.rpc_port)).collect();
    workers.sort();
    let mut text = String::new();
    if !masters.is_empty() {
        text.push_str(&format!("Unavailable masters: {}\n", masters.join(", ")));
        text.push_str("Restart or replace them; see docs/operate/losing-a-master.md.\n");
    }
    if !workers.is_empty() {
        text.push_str(&format!("Lost workers: {}\n", workers.join(", ")));
        text.push_str("Check their logs and restart them, or remove them with goosefs fsadmin worker forget.\n");
    }
    let has_no_worker = info.live_workers == 0
        && (!workers.is_empty() || servers.iter().any(|server| server.role == "worker" && server.state == "stopped"));
    if has_no_worker {
        text.push_str("No worker is live, so the cache can neither read nor write files.\n");
    }
    let problems = Problems::of(servers, |kind| !capacity::KINDS.contains(&kind) && kind != ProblemKind::Superusers);
    text.push_str(&problems.to_text("Servers that need attention:"));
    let has_impaired_server =
        servers.iter().flat_map(|server| &server.problems).any(|problem| problem.kind == proto::IMPAIRED_PROBLEM_KIND);
    let is_healthy = !has_no_worker && !has_impaired_server && problems.are_only_warnings();
    let document = json!({ "unavailableMasters": masters, "lostWorkers": workers, "problems": problems.to_json() });
    Finding { healthy_summary: "no server is known to be down", is_healthy, text, document }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::{LostWorker, Member, ServerProblem};

    #[test]
    fn an_impaired_server_is_more_than_a_warning() {
        let check = |kind: i32| {
            let problems = vec![ServerProblem { kind, text: "cut off".into() }];
            finding(&MasterInfo::default(), &[Server { problems, ..Server::default() }])
        };
        let impaired = check(proto::IMPAIRED_PROBLEM_KIND);
        assert!(!impaired.is_healthy && impaired.text.contains("cut off"));
        assert!(check(ProblemKind::Unknown.into()).is_healthy);
    }

    #[test]
    fn names_only_the_servers_that_are_down() {
        let member =
            |address: &str, leads, active| Member { address: address.into(), leads, active, ..Member::default() };
        let members = vec![member("m1:9202", true, false), member("m2:9202", false, true)];
        let mut info = MasterInfo { members, live_workers: 1, ..MasterInfo::default() };
        assert_eq!(finding(&info, &[]).text, "");

        info.members.push(member("m3:9202", false, false));
        info.lost.push(LostWorker { host: "w1".into(), rpc_port: 9203, ..LostWorker::default() });
        let Finding { is_healthy, text, document, .. } = finding(&info, &[]);
        assert!(is_healthy);
        assert!(text.contains("Unavailable masters: m3:9202\n") && text.contains("Lost workers: w1:9203\n"), "{text}");
        assert_eq!(document, json!({ "unavailableMasters": ["m3:9202"], "lostWorkers": ["w1:9203"], "problems": [] }));

        info.live_workers = 0;
        assert!(!finding(&info, &[]).is_healthy);
    }
}
