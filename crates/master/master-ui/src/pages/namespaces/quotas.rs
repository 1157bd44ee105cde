//! The unevictable bytes and the jobs of users and namespaces, with their limits.

use crate::{text, widgets};
use maud::{Markup, html};
use meta::Limit;
use proto::admin::LimitRow;
use proto::convert::limit::scope_name;

pub fn render(limits: &[LimitRow]) -> Markup {
    let quotas: Vec<&LimitRow> = limits.iter().filter(|row| row.used.is_some()).collect();
    let rows = html! {
        @for row in &quotas {
            tr {
                th scope="row" { (scope_name(row.scope())) " " (widgets::message(&row.name)) }
                td data-label="Kind" { (row.limit) }
                td.number data-label="Used" { (amount(row, row.used())) }
                td.number data-label="Limit" { @if let Some(value) = row.value { (amount(row, value)) } @else { "None" } }
            }
        }
    };
    html! {
        @if !quotas.is_empty() {
            h2 { "Quotas" }
            div.stacked { (widgets::table("Quotas", &["Holder", "Kind", "#Used", "#Limit"], &rows)) }
        }
    }
}

fn amount(row: &LimitRow, value: u64) -> String {
    if row.limit == Limit::Jobs.name() { text::count(value) } else { text::bytes(value) }
}
