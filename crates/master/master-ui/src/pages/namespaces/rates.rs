//! The rate limits in force, with their usage.

use crate::{text, widgets};
use maud::{Markup, html};
use proto::admin::RateRow;
use std::time::Duration;
use types::RateKind;

pub fn render(rates: &[RateRow]) -> Markup {
    let rows = html! {
        @for rate in rates {
            tr {
                th scope="row" { @if let Some(path) = &rate.path { (widgets::file_link(path)) } @else { "All" } }
                td data-label="Kind" { (rate.kind) }
                td.number data-label="Current" { (per_second(rate, rate.current_per_second.round() as u64)) }
                td.number data-label="Limit" { (per_second(rate, rate.limit_per_second)) }
                td.number data-label="Throttled for" { (text::duration(Duration::from_millis(rate.throttled_ms))) }
            }
        }
    };
    let headers = ["Namespace", "Kind", "#Current", "#Limit", "#Throttled for"];
    html! {
        @if !rates.is_empty() {
            h2 { "Rate limits" }
            div.stacked { (widgets::table("Rate limits", &headers, &rows)) }
        }
    }
}

fn per_second(rate: &RateRow, amount: u64) -> String {
    let counts_bytes = RateKind::from_name(&rate.kind).is_some_and(RateKind::counts_bytes);
    format!("{}/s", if counts_bytes { text::bytes(amount) } else { text::count(amount) })
}
