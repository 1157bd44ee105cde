//! The file browser: one page of a directory, or the blocks of a file.

mod blocks;
pub mod listing;

use crate::actions::Action;
use crate::problem::Problem;
use crate::text;
use crate::visit::Visit;
use crate::widgets::{self, Tone, badge};
use master_fs::Freshness;
use maud::{Markup, html};
use proto::admin::file_system_server::FileSystem as _;
use proto::admin::{self as wire, LookupRequest};
use proto::grpc::file::{FileInfo, LoadMetadataPType};
use std::sync::Arc;
use types::{GfsPath, InodeId, PersistenceState};

/// Entries or blocks on one page.
const PAGE_ROWS: usize = 100;

pub async fn render(visit: Arc<Visit>) -> Result<Markup, Problem> {
    let (fs, path) = (&visit.ui.services, visit.path()?);
    // Loaded metadata is shown without a recheck. A namespace's read policy would otherwise list the store for every
    // page.
    let known = fs.status(&visit.principal()?, &path, Freshness::Never).await.ok();
    let is_loaded = known.as_ref().and_then(|it| it.spot.inode.directory()).is_some_and(|directory| directory.loaded);
    let load = if known.is_some() { LoadMetadataPType::Never } else { LoadMetadataPType::Once };
    let lookup = LookupRequest { path: path.to_string(), freshness: freshness(load), ..LookupRequest::default() };
    let found = visit.ui.files.lookup(visit.request(lookup)?).await?.into_inner();
    found.failure.map_or(Ok(()), Err)?;
    let entry = found.entry.unwrap_or_default();
    let (inode, info) = (InodeId(entry.inode), entry.info.unwrap_or_default());
    let pinned = fs.handle.read(|read| {
        let pins = meta::pins(read)?;
        Ok((pins.covers(read, inode)?, pins))
    });
    let (is_held, pins) = pinned.await?;
    let is_pinned = pins.inodes.contains(&inode);
    let content = match info.folder() {
        true => listing::render(&visit, &path, is_loaded, &pins, is_held).await?,
        false => blocks::render(&visit, &info),
    };
    Ok(html! {
        div.heading {
            h1.path { (breadcrumbs(&path)) }
            (pin_badge(is_pinned, is_held))
            (actions(&visit, &path, is_pinned))
        }
        (content)
    })
}

fn freshness(load: LoadMetadataPType) -> Option<wire::Freshness> {
    Some(wire::Freshness { load: load.into(), sync_interval_ms: -1 })
}

/// Renders the pin of an entry, which is either its own or held by an ancestor.
fn pin_badge(is_pinned: bool, is_held: bool) -> Markup {
    html! { @if is_pinned || is_held { (badge(Tone::Plain, if is_pinned { "Pinned" } else { "Pinned by a parent" })) } }
}

fn breadcrumbs(path: &GfsPath) -> Markup {
    html! {
        a href=(text::file_link("/")) { "Files" }
        @for (name, level) in path.levels() {
            span.muted { " / " }
            @if level == *path {
                (widgets::name(name.as_str()))
            } @else {
                a href=(text::file_link(level.as_str())) { (widgets::name(name.as_str())) }
            }
        }
    }
}

fn actions(visit: &Visit, path: &GfsPath, is_pinned: bool) -> Markup {
    let form = |action: Action, button: Markup| action.form(visit, path.as_str(), &button);
    let load = form(Action::Load, html! { button.primary { "Load" } });
    let free = form(Action::Free, html! { button.danger { "Free" } });
    let eviction =
        html! { "Evict " (widgets::name(path.as_str())) " from the cache? Pinned and unpersisted files stay." };
    html! {
        div.actions {
            @if path.is_root() {
                (confirmation("Load…", &html! { "Load every file of every namespace into the cache?" }, &load))
            } @else {
                (load)
            }
            @if is_pinned {
                (form(Action::Unpin, html! { button { "Unpin" } }))
            } @else {
                (form(Action::Pin, html! { button { "Pin" } }))
            }
            (confirmation("Free…", &eviction, &free))
        }
    }
}

/// Renders a button that reveals a question and the form that confirms it.
fn confirmation(label: &str, question: &Markup, form: &Markup) -> Markup {
    html! { details.confirm name="confirm" { summary.button { (label) } div.card { p { (question) } (form) } } }
}

fn cached_share(info: &FileInfo) -> Markup {
    let percent = u64::try_from(info.in_goose_fs_percentage()).unwrap_or(0);
    html! { span.share { (widgets::percent_bar(percent)) } }
}

fn persistence(info: &FileInfo) -> Markup {
    let state = info.persistence_state();
    if !info.completed() {
        return badge(Tone::Warning, "Being written");
    }
    let unpersisted = if state == PersistenceState::Lost.name() { Tone::Bad } else { Tone::Warning };
    badge(if info.persisted() { Tone::Good } else { unpersisted }, &text::label(state))
}
