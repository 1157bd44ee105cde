//! Fragments that several pages share.

use super::text;
use super::visit::Visit;
use journal::MemberId;
use master_service::web::origin;
use master_shared::{GroupView, Shared};
use maud::{Markup, html};
use std::time::Duration;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// The colour of a badge or a notice. The text always conveys the meaning too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Tone {
    Plain,
    Good,
    Warning,
    Bad,
}

impl Tone {
    pub fn class(self) -> &'static str {
        match self {
            Tone::Plain => "plain",
            Tone::Good => "good",
            Tone::Warning => "warning",
            Tone::Bad => "bad",
        }
    }
}

pub fn badge(tone: Tone, label: &str) -> Markup {
    html! { span class={ "badge " (tone.class()) } { (label) } }
}

pub fn notice(tone: Tone, content: &Markup) -> Markup {
    html! { div class={ "notice " (tone.class()) } role="status" { (content) } }
}

/// Renders a name that a user chose.
pub fn name(name: &str) -> Markup {
    let name = text::printable(name);
    if name.is_ascii() || !name.contains('/') {
        return html! { bdi.name { (name) } };
    }
    // Two neighbouring right-to-left names would swap places.
    html! {
        bdi.name dir="ltr" {
            @for (index, part) in name.split('/').enumerate() {
                @if index > 0 { "/" }
                bdi { (part) }
            }
        }
    }
}

pub fn file_link(path: &str) -> Markup {
    html! { a href=(text::file_link(path)) { (name(path)) } }
}

/// Renders an error or a finding, which may quote names and an under store's response.
pub fn message(message: &str) -> Markup {
    let lines: Vec<String> = text::without_userinfo(message).lines().map(text::printable).collect();
    html! { span.name { (lines.join("\n")) } }
}

/// Renders a bar. The caller shows the value as text too.
pub fn bar(part: u64, whole: u64) -> Markup {
    html! { progress value=(part) max=(whole.max(1)) aria-hidden="true" {} }
}

/// Renders a bar followed by its percentage, for an element of class `share`.
pub fn percent_bar(percent: u64) -> Markup {
    html! { (bar(percent, 100)) span { (percent) "%" } }
}

/// Renders a table. A header that starts with `#` marks a numeric column.
///
/// On a narrow screen the table scrolls sideways. Inside an element of class `stacked`, each row becomes a block
/// instead, whose cells are captioned with their `data-label`.
pub fn table(label: &str, headers: &[&str], rows: &Markup) -> Markup {
    html! {
        div.card.table role="region" aria-label=(label) tabindex="0" {
            table {
                thead { tr {
                    @for header in headers {
                        th.number[header.starts_with('#')] scope="col" { (header.trim_start_matches('#')) }
                    }
                } }
                tbody { (rows) }
            }
        }
    }
}

/// Renders terms and their values as a definition list.
pub fn definition_list(rows: &[(&str, Markup)]) -> Markup {
    html! { dl.facts { @for (term, value) in rows { div { dt { (term) } dd { (value) } } } } }
}

/// Renders an empty state, with the command that would fill the page.
pub fn empty(title: &str, hint: &str, command: Option<&str>) -> Markup {
    html! {
        section.card.message {
            h2 { (title) }
            p { (hint) }
            @if let Some(command) = command { pre { (command) } }
        }
    }
}

/// Returns the address of a master's web UI. If that master has not announced its port, this master's port is assumed.
pub fn master_origin(shared: &Shared, group: &GroupView, member: MemberId) -> Option<String> {
    let (_, peer_member) = group.members.as_ref()?.iter().find(|(id, _)| *id == member)?;
    let (host, _) = peer_member.address.rsplit_once(':')?;
    let port = group.peers.get(&member).map(|peer| peer.web_port).filter(|port| *port != 0);
    Some(origin(shared, host, port.unwrap_or(shared.config.web_addr.port())))
}

/// A period that statistics cover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Period {
    key: &'static str,
    pub label: &'static str,
    /// The length, in units.
    pub units: u32,
    pub unit_seconds: u64,
    pub unit_symbol: &'static str,
}

impl Period {
    const DEFAULT: Period = Period { key: "1h", label: "hour", units: 60, unit_seconds: 60, unit_symbol: "min" };
    const ALL: [Period; 5] = [
        Period { key: "15min", label: "15 minutes", units: 15, unit_seconds: 60, unit_symbol: "min" },
        Period::DEFAULT,
        Period { key: "24h", label: "24 hours", units: 24, unit_seconds: HOUR, unit_symbol: "h" },
        Period { key: "7d", label: "7 days", units: 7, unit_seconds: DAY, unit_symbol: "d" },
        Period { key: "30d", label: "30 days", units: 30, unit_seconds: DAY, unit_symbol: "d" },
    ];

    pub fn named(key: &str) -> Period {
        Period::ALL.into_iter().find(|period| period.key == key).unwrap_or(Period::DEFAULT)
    }

    pub fn length(self) -> Duration {
        Duration::from_secs(u64::from(self.units) * self.unit_seconds)
    }

    /// Renders links to this page for each period.
    pub fn selector(self, visit: &Visit) -> Markup {
        html! {
            nav.tabs aria-label="Period" {
                @for period in Period::ALL {
                    a href=(visit.link(&[("period", period.key)])) aria-current=[(period == self).then_some("true")] {
                        (period.units) " " (period.unit_symbol)
                    }
                }
            }
        }
    }
}
