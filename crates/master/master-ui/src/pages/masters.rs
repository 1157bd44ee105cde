//! This master's state, and its view of the group.

use crate::problem::Problem;
use crate::text;
use crate::visit::Visit;
use crate::widgets::{self, Tone, badge, definition_list};
use journal::MemberId;
use master_service::admin::members;
use master_service::web::origin;
use maud::{Markup, html};
use proto::admin::Member;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub async fn render(visit: Arc<Visit>) -> Result<Markup, Problem> {
    let shared = visit.shared();
    let (config, group, members, is_leader) = (&shared.config, shared.group(), members(shared), shared.leads());
    let (is_short, free) = (visit.ui.services.disk_space.local(), &visit.ui.services.disk_space.free_bytes);
    let disk = |free: u64, is_short: bool| {
        html! { (text::bytes(free)) " free " @if is_short { (badge(Tone::Bad, "Nearly full")) } }
    };
    let rows = html! {
        @for member in &members {
            @let (id, lag) = (MemberId(member.id), group.committed.0.saturating_sub(member.acknowledged_index));
            tr {
                th scope="row" {
                    @if group.own_id == Some(id) {
                        (member.address) span.muted { " (this master)" }
                    } @else {
                        a href=[widgets::master_origin(shared, &group, id)] { (member.address) }
                    }
                }
                td { (role(member)) }
                // Only the leader tracks the other masters.
                @if is_leader {
                    td { (state(member)) }
                    td.number { (text::count(lag)) }
                } @else {
                    td.muted { (text::NONE) }
                    td.number.muted { (text::NONE) }
                }
                td.number { (member.priority) }
            }
        }
    };
    let candidates = visit.ui.services.shared_journal.members();
    let candidate_rows = html! {
        @for (position, member) in candidates.iter().enumerate() {
            tr {
                th scope="row" {
                    a href=(origin(shared, &member.host, member.web_port)) { (member.rpc_address()) }
                }
                td { (if position == 0 { "Elected" } else { "Standby" }) }
            }
        }
    };
    Ok(html! {
        h1 { "Masters" }
        @if !members.is_empty() {
            (widgets::table("Masters", &["Journal address", "Role", "State", "#Entries behind", "#Priority"], &rows))
        }
        @if !candidates.is_empty() {
            (widgets::table("Masters in ZooKeeper", &["RPC address", "Role"], &candidate_rows))
        }
        section.card.wide {
            h2 { "This master" }
            (definition_list(&[
                ("RPC address", html! { (config.hostname) ":" (config.rpc_addr.port()) }),
                ("Role", html! { (if is_leader { "Leader" } else { "Standby" }) }),
                ("Version", html! { (env!("CARGO_PKG_VERSION")) }),
                ("Uptime", html! { (text::duration(shared.clock.monotonic() - shared.started)) }),
                ("Term", html! { (text::count(group.term.0)) }),
                ("Applied journal index", html! { (text::count(shared.applied().0)) }),
                ("Journal disk", disk(free.journal.load(Ordering::Relaxed), is_short.journal)),
                ("Metastore disk", disk(free.metastore.load(Ordering::Relaxed), is_short.metastore)),
            ]))
        }
    })
}

fn role(member: &Member) -> &'static str {
    match member {
        Member { leads: true, .. } => "Leader",
        Member { learner: true, .. } => "Learner",
        Member { .. } => "Standby",
    }
}

fn state(member: &Member) -> Markup {
    match member {
        Member { active: false, .. } => badge(Tone::Bad, "Unavailable"),
        Member { needs_snapshot: true, .. } => badge(Tone::Warning, "Needs a snapshot"),
        Member { .. } => badge(Tone::Good, "Available"),
    }
}
