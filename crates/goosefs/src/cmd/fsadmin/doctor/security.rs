//! The servers' TLS modes and certificates. Only an expired certificate or a failed reload affects the exit code.

use super::Finding;
use client::TlsMode;
use jiff::Timestamp;
use proto::admin::{ProblemKind, Server, ServerSecurity};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use types::UnixMs;

/// The shipped alerts use the same period. Automatic renewal usually happens earlier.
const EXPIRY_NOTICE_MS: i64 = 14 * 24 * 3600 * 1000;
/// Maximum number of servers that the text names for one condition.
const NAMED_MAX: usize = 10;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Condition {
    is_warning: bool,
    kind: &'static str,
    text: String,
}

impl Condition {
    fn warning(kind: &'static str, text: impl Into<String>) -> Condition {
        Condition { is_warning: true, kind, text: text.into() }
    }
}

pub fn finding(servers: &[Server], now: UnixMs) -> Finding {
    let running = servers.iter().filter(|server| is_running(server));
    let modes: BTreeSet<&str> = running.filter_map(|server| Some(server.security.as_ref()?.mode.as_str())).collect();
    let mut affected: BTreeMap<Condition, Vec<String>> = BTreeMap::new();
    for server in servers {
        for condition in conditions(server, &modes, now) {
            affected.entry(condition).or_default().push(format!("{} {}", server.role, server.address));
        }
    }
    let mut text = String::from(if affected.is_empty() { "" } else { "Security (see docs/operate/security.md):\n" });
    for (condition, servers) in &affected {
        let (named, rest) = servers.split_at(servers.len().min(NAMED_MAX));
        let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
        let severity = if condition.is_warning { "Warning" } else { "Problem" };
        text.push_str(&format!("    {severity}: {}\n        {}{more}\n", condition.text, named.join(", ")));
    }
    let document = affected.iter().map(|(it, servers)| json!({ "kind": it.kind, "text": it.text, "servers": servers }));
    Finding {
        healthy_summary: match modes.contains(TlsMode::Require.name()) {
            true => "TLS and authentication are required, and no server's certificate expires soon",
            false => "authentication is optional, but no server is known to listen beyond loopback",
        },
        is_healthy: affected.keys().all(|condition| condition.is_warning),
        text,
        document: document.collect(),
    }
}

fn is_running(server: &Server) -> bool {
    !matches!(server.state.as_str(), "lost" | "stopped")
}

/// `modes` holds the modes of all running servers.
fn conditions(server: &Server, modes: &BTreeSet<&str>, now: UnixMs) -> Vec<Condition> {
    let Some(security) = server.security.as_ref().filter(|_| server.state != "stopped") else { return Vec::new() };
    // An expiry may be the reason why a worker is lost.
    let expiries = [("certificate", security.certificate_expires_unix_ms), ("CA", security.ca_expires_unix_ms)];
    let mut found: Vec<_> = expiries.into_iter().filter_map(|(what, time)| expiry(what, UnixMs(time?), now)).collect();
    if !is_running(server) {
        return found;
    }
    let ServerSecurity { mode, reload_error, plaintext_connections, is_exposed, .. } = security;
    if let Some(why) = reload_error {
        let text = format!("changed security settings are not in effect: {why}");
        found.push(Condition { is_warning: false, kind: "reload_failed", text });
    }
    if *is_exposed {
        found.push(Condition::warning("exposed", "listening beyond loopback without required TLS and authentication"));
    }
    if modes.len() > 1 {
        found.push(Condition::warning("mixed_modes", format!("goosefs.security.tls.mode differs, and is {mode} here")));
    }
    if *plaintext_connections > 0 && mode != TlsMode::Off.name() {
        found.push(Condition::warning("plaintext", format!("open plaintext connections: {plaintext_connections}")));
    }
    let problems = server.problems.iter().filter(|problem| problem.kind() == ProblemKind::Superusers);
    found.extend(problems.map(|problem| Condition::warning("superusers", &problem.text)));
    found
}

fn expiry(what: &str, expires: UnixMs, now: UnixMs) -> Option<Condition> {
    let time = Timestamp::from_millisecond(expires.0).ok().filter(|_| expires.0 < now.0 + EXPIRY_NOTICE_MS)?;
    let (kind, verb) = if now < expires { ("expiring", "expires") } else { ("expired", "expired") };
    Some(Condition { is_warning: now < expires, kind, text: format!("the {what} {verb} at {time:.0}; replace it") })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worker(state: &str, security: ServerSecurity) -> Server {
        let (role, address) = ("worker".to_owned(), "w:1".to_owned());
        Server { role, address, state: state.to_owned(), security: Some(security), ..Server::default() }
    }

    #[test]
    fn a_lost_workers_certificate_is_first_a_warning_and_then_a_problem() {
        let certificate_expires_unix_ms = Some(EXPIRY_NOTICE_MS);
        let servers =
            [worker("lost", ServerSecurity { certificate_expires_unix_ms, is_exposed: true, ..Default::default() })];
        let [early, soon, late] = [0, 1, EXPIRY_NOTICE_MS].map(|now| finding(&servers, UnixMs(now)));
        assert_eq!(early.text, "");
        assert!(soon.is_healthy && soon.text.contains("expires at 1970-01-15T00:00:00Z"), "{}", soon.text);
        assert!(!late.is_healthy && late.text.contains("Problem: the certificate expired"), "{}", late.text);
    }

    #[test]
    fn many_exposed_servers_make_one_short_warning() {
        let servers = vec![worker("live", ServerSecurity { is_exposed: true, ..Default::default() }); 100];
        let Finding { is_healthy, text, .. } = finding(&servers, UnixMs(0));
        assert!(is_healthy && text.lines().count() == 3 && text.ends_with(" and 90 more\n"), "{text}");
    }
}
