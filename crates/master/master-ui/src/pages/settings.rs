//! The settings that this master started with, and their sources.

use crate::problem::Problem;
use crate::text;
use crate::visit::Visit;
use crate::widgets;
use master_shared::config::ui::ShownSetting;
use maud::{Markup, html};
use std::sync::Arc;

pub async fn render(visit: Arc<Visit>) -> Result<Markup, Problem> {
    let filter = visit.query.filter.trim().to_lowercase();
    let settings = visit.shared().config.ui.settings.iter();
    let matching = settings.filter(|setting| setting.key.to_lowercase().contains(&filter));
    let (configured, defaults): (Vec<_>, Vec<_>) = matching.partition(|setting| setting.source.is_some());
    Ok(html! {
        h1 { "Settings" }
        p.muted { "This master started with these values. Workers and clients read their own settings." }
        (crate::filter::form(&visit, "Keys containing"))
        (group("Configured", &configured))
        (group("Defaults", &defaults))
        @if configured.is_empty() && defaults.is_empty() {
            (widgets::empty("No matching settings", "Try a shorter part of the key, such as \"journal\".", None))
        }
    })
}

fn group(title: &str, settings: &[&ShownSetting]) -> Markup {
    let rows = html! {
        @for setting in settings {
            tr {
                th scope="row" { code { (widgets::name(&setting.key)) } div.note { (setting.description) } }
                td.text.value { code { (widgets::name(if setting.value.is_empty() { text::NONE } else { &setting.value })) } }
                td.text.muted { (widgets::name(setting.source.as_deref().unwrap_or("default"))) }
            }
        }
    };
    html! {
        @if !settings.is_empty() { h2 { (title) } (widgets::table(title, &["Key", "Value", "Source"], &rows)) }
    }
}
