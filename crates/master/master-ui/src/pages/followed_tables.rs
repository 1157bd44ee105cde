//! The rules that keep tables loaded, as a part of the jobs page.

use crate::problem::Problem;
use crate::text;
use crate::visit::Visit;
use crate::widgets::{self, Tone, badge};
use maud::{Markup, html};
use proto::admin::tables_server::Tables as _;
use proto::admin::{FollowedTable, ListDatabasesRequest};

pub async fn render(visit: &Visit) -> Result<Markup, Problem> {
    let request = visit.request(ListDatabasesRequest {})?;
    let rules = visit.ui.tables.list_databases(request).await?.into_inner().followed;
    let rows = html! {
        @for rule in &rules {
            tr {
                th scope="row" { (widgets::name(&rule.table)) @if rule.pin { " " (badge(Tone::Plain, "Pin")) } }
                td.text { (widgets::name(&rule.selection)) }
                td { (widgets::name(&rule.user)) }
                td.text { (state(rule)) div.note { (widgets::message(&rule.problem)) } }
                td.muted { (text::time(rule.checked_unix_ms())) }
                td { @if let Some(id) = rule.job { a href=(text::job_link(id)) { (id) } } }
            }
        }
    };
    let headers = ["Followed table", "Partitions", "User", "State", "Last check", "Last job"];
    Ok(html! { @if !rules.is_empty() { (widgets::table("Followed tables", &headers, &rows)) } })
}

fn state(rule: &FollowedTable) -> Markup {
    match rule.checked_unix_ms {
        _ if !rule.problem.is_empty() => badge(Tone::Bad, "Failing"),
        None => badge(Tone::Plain, "Loading"),
        Some(_) => badge(Tone::Good, "Following"),
    }
}
