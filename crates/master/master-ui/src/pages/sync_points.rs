//! The directories that follow their under store.

use crate::problem::Problem;
use crate::text;
use crate::visit::Visit;
use crate::widgets::{self, Tone, badge};
use maud::{Markup, html};
use proto::admin::data_freshness_server::DataFreshness as _;
use proto::admin::{ListSyncPointsRequest, SyncPoint};
use std::sync::Arc;
use std::time::Duration;

pub async fn render(visit: Arc<Visit>) -> Result<Markup, Problem> {
    let request = visit.request(ListSyncPointsRequest {})?;
    let points = visit.ui.freshness.list_sync_points(request).await?.into_inner().points;
    let rows = html! {
        @for point in &points {
            tr {
                th scope="row" {
                    (widgets::file_link(&point.path))
                    @if point.prefetch { " " (badge(Tone::Plain, "Prefetch")) }
                }
                td.text { (state(point)) div.note { (widgets::message(&point.last_error)) } }
                td.number { (text::duration(Duration::from_millis(point.lag_ms))) }
                td.number { (text::count(point.polls)) }
                td.number { (text::count(point.changes)) }
                td.muted { (text::time(point.synced_unix_ms())) }
            }
        }
    };
    Ok(html! {
        h1 { "Sync points" }
        @if points.is_empty() {
            (widgets::empty("No sync points", "A sync point keeps a directory up to date with changes made directly in its under store:", Some("goosefs fs startSync PATH")))
        } @else {
            (widgets::table("Sync points", &["Path", "State", "#Lag", "#Polls", "#Changes", "Last sync"], &rows))
        }
    })
}

fn state(point: &SyncPoint) -> Markup {
    match point {
        SyncPoint { last_error, .. } if !last_error.is_empty() => badge(Tone::Bad, "Failing"),
        SyncPoint { overdue: true, .. } => badge(Tone::Warning, "Overdue"),
        SyncPoint { synced_unix_ms: None, .. } => badge(Tone::Plain, "First sync"),
        SyncPoint { .. } => badge(Tone::Good, "In sync"),
    }
}
