//! The frame of every page: navigation, session controls and footer.

use super::actions;
use super::visit::Visit;
use axum::http::Uri;
use axum::response::{Html, IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};

const REFRESH_SECONDS: u32 = 5;

/// A page in the navigation, and the conditions for showing it.
#[derive(PartialEq, Eq, Debug)]
pub struct Section {
    pub title: &'static str,
    pub path: &'static str,
    pub needs_login: bool,
    pub needs_leader: bool,
}

pub const OVERVIEW: Section = Section { title: "Overview", path: "/", needs_login: false, needs_leader: true };
pub const FILES: Section = Section { title: "Files", path: "/files", needs_login: true, needs_leader: true };
pub const ACTIVITY: Section = Section { title: "Activity", path: "/activity", ..FILES };
pub const NAMESPACES: Section = Section { title: "Namespaces", path: "/namespaces", ..FILES };
pub const JOBS: Section = Section { title: "Jobs", path: "/jobs", ..FILES };
pub const SYNC_POINTS: Section = Section { title: "Sync points", path: "/sync-points", ..FILES };
pub const WORKERS: Section = Section { title: "Workers", path: "/workers", ..OVERVIEW };
pub const MASTERS: Section = Section { title: "Masters", path: "/masters", needs_login: false, needs_leader: false };
pub const SETTINGS: Section = Section { title: "Settings", path: "/settings", needs_login: true, needs_leader: false };

static NAVIGATION: [Section; 9] =
    [OVERVIEW, ACTIVITY, FILES, NAMESPACES, JOBS, SYNC_POINTS, WORKERS, MASTERS, SETTINGS];

impl Section {
    pub fn at(path: &str) -> Option<&'static Section> {
        NAVIGATION.iter().find(|section| section.path == path)
    }
}

/// Parses an address that a browser has sent. Accepts only the pages of this UI, so a redirect to it stays on this site.
pub fn page_address(text: &str) -> Option<Uri> {
    text.parse::<Uri>().ok().filter(|uri| uri.authority().is_none() && Section::at(uri.path()).is_some())
}

pub fn page(visit: &Visit, current: Option<&Section>, content: &Markup) -> Response {
    let (config, is_leader) = (&visit.shared().config, visit.shared().leads());
    // The error page of an action belongs to a section, but cannot be reloaded.
    let can_refresh = current.is_some_and(|section| section.path == visit.uri.path());
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                @if can_refresh && visit.is_live() { meta http-equiv="refresh" content=(REFRESH_SECONDS); }
                title { @if let Some(section) = current { (section.title) " · " } "GooseFS" }
                link rel="stylesheet" href="/assets/style.css";
                link rel="icon" href="/assets/icon.svg";
            }
            body {
                a.skip href="#content" { "Skip to content" }
                header {
                    a.brand href="/" { img src="/assets/icon.svg" alt="" width="26" height="26"; "GooseFS" }
                    nav.sections aria-label="Pages" {
                        @for section in &NAVIGATION {
                            a href=(section.path) aria-current=[(current == Some(section)).then_some("page")] {
                                (section.title)
                            }
                        }
                    }
                    div.session { (session(visit)) }
                }
                main #content tabindex="-1" { (content) }
                @if !visit.is_locked_out() {
                    footer {
                        span {
                            "GooseFS " (env!("CARGO_PKG_VERSION")) " · " (if is_leader { "Leader " } else { "Standby " })
                            (config.hostname) ":" (config.rpc_addr.port()) " · Times are UTC"
                        }
                        @if can_refresh { (refresh_switch(visit)) }
                    }
                }
            }
        }
    };
    Html(page.into_string()).into_response()
}

fn session(visit: &Visit) -> Markup {
    match &visit.session {
        Some(session) => html! {
            (super::widgets::name(&session.holder.user))
            (actions::form(visit, "/logout", &html! { button { "Log out" } }))
        },
        None => html! { a.button href="/login" { "Log in" } },
    }
}

/// Renders the link that toggles automatic reloading, which moves the keyboard focus and interrupts screen readers.
fn refresh_switch(visit: &Visit) -> Markup {
    html! {
        a href=(visit.link(&[("live", &(!visit.is_live()).to_string())])) {
            @if visit.is_live() { "Stop refreshing" } @else { "Refresh every " (REFRESH_SECONDS) " s" }
        }
    }
}
