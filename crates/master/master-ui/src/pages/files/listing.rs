//! One page of a directory. It starts after a name, so its cost does not depend on the directory's size.

use super::{PAGE_ROWS, cached_share, freshness, persistence, pin_badge};
use crate::actions::{self, Action};
use crate::cached_share::{CachedShare, footnote, measure};
use crate::problem::Problem;
use crate::text;
use crate::visit::Visit;
use crate::widgets::{self, Tone, notice};
use master_fs::Freshness;
use maud::{Markup, html};
use meta::Pins;
use proto::admin::file_system_server::FileSystem as _;
use proto::admin::{self as wire, ListEntriesRequest, ListEntriesResponse};
use proto::grpc::file::{FileInfo, LoadMetadataPType};
use std::time::Duration;
use types::{GfsPath, InodeId};

/// How long a page waits for the first listing of a directory from its store. The next page view resumes the listing.
const STORE_WAIT: Duration = Duration::from_secs(3);

/// Renders a page of entries. `is_held` means that the directory or an ancestor is pinned.
pub async fn render(
    visit: &Visit,
    path: &GfsPath,
    is_loaded: bool,
    pins: &Pins,
    is_held: bool,
) -> Result<Markup, Problem> {
    let (page, caveat) = match is_loaded {
        true => (list(visit, path, freshness(LoadMetadataPType::Never)).await?, None),
        false => load(visit, path).await?,
    };
    let (filter, after) = (visit.query.filter.as_str(), visit.query.after.as_str());
    let link = |after| visit.link(&[("after", after)]);
    let age = age(visit, path, &page).await?;
    let directories = page.entries.iter().filter(|entry| entry.info.as_ref().is_some_and(FileInfo::folder));
    let shares = measure(visit, &directories.map(|entry| InodeId(entry.inode)).collect::<Vec<_>>()).await?;
    let rows = html! {
        @for entry in &page.entries {
            @let inode = InodeId(entry.inode);
            @if let Some(info) = &entry.info { (row(info, &pin_badge(pins.inodes.contains(&inode), is_held), shares.get(&inode))) }
        }
    };
    Ok(html! {
        @if let Some(caveat) = &caveat { (caveat) }
        div.heading { (crate::filter::form(visit, "Names starting with")) (age) }
        @if !page.entries.is_empty() {
            (widgets::table("Entries", &["Name", "Cached", "#Size", "Persistence", "Owner", "Modified"], &rows))
            (footnote(&shares))
        } @else if !filter.is_empty() || !after.is_empty() {
            (widgets::empty("No matching entries", "The filter matches the start of a name, and is case-sensitive.", None))
        } @else if caveat.is_none() {
            (widgets::empty("This directory is empty", "Refresh finds objects that were added to the under store.", None))
        }
        nav.pager aria-label="Pages of entries" {
            @if !after.is_empty() { a.button href=(link("")) { "First page" } }
            @if let Some(next) = &page.next { a.button href=(link(next)) rel="next" { "Next page" } }
        }
    })
}

/// Renders the age of a page's oldest listing from the store, and the button that renews it.
async fn age(visit: &Visit, path: &GfsPath, page: &ListEntriesResponse) -> Result<Markup, Problem> {
    let fs = &visit.ui.services;
    let directory = fs.status(&visit.principal()?, path, Freshness::Never).await?;
    let key = |info: &FileInfo| format!("{}{}", info.name(), if info.folder() { "/" } else { "" });
    let mut keys: Vec<String> = page.entries.iter().filter_map(|entry| entry.info.as_ref()).map(key).collect();
    if keys.is_empty() {
        // The listing that matters is the one that would have had the page's first name.
        keys.push(format!("{}\0", visit.query.filter.as_str().max(&visit.query.after)));
    }
    let listed = keys.iter().map(|key| fs.listed_at(&directory, key)).min().flatten();
    let target = text::link_keeping(Action::Refresh.address(), visit.uri.query(), &[]);
    Ok(html! {
        div.actions {
            span.muted {
                @if let Some(listed) = listed {
                    "Listed from the store " (text::duration(visit.shared().clock.monotonic() - listed)) " ago"
                } @else {
                    "The age of this listing is unknown"
                }
            }
            (actions::form(visit, &target, &html! { button { "Refresh" } }))
        }
    })
}

/// Compares the entries of this visit's page with the store.
pub async fn refresh(visit: &Visit) -> Result<(), Problem> {
    // `Always` would list the whole directory, which may take longer than a page can wait.
    let current = wire::Freshness { load: LoadMetadataPType::Once.into(), sync_interval_ms: 1 };
    list(visit, &visit.path()?, Some(current)).await.map(drop)
}

/// Lists a directory from its store. If that fails or takes long, returns the known entries and a notice.
async fn load(visit: &Visit, path: &GfsPath) -> Result<(ListEntriesResponse, Option<Markup>), Problem> {
    let caveat = match tokio::time::timeout(STORE_WAIT, list(visit, path, freshness(LoadMetadataPType::Once))).await {
        Ok(Ok(page)) => return Ok((page, None)),
        Ok(Err(problem)) => {
            let cause = widgets::message(problem.failure().message);
            notice(Tone::Bad, &html! { "The under store cannot be listed, so entries may be missing: " (cause) })
        }
        Err(_) => {
            let text =
                html! { "The under store is still being listed, so entries may be missing. Reload to continue." };
            notice(Tone::Warning, &text)
        }
    };
    Ok((list(visit, path, freshness(LoadMetadataPType::Never)).await?, Some(caveat)))
}

async fn list(
    visit: &Visit,
    path: &GfsPath,
    freshness: Option<wire::Freshness>,
) -> Result<ListEntriesResponse, Problem> {
    let request = ListEntriesRequest {
        path: path.to_string(),
        freshness,
        prefix: visit.query.filter.clone(),
        after: visit.query.after.clone(),
        limit: PAGE_ROWS as u32,
        locations: true,
        ..ListEntriesRequest::default()
    };
    let mut page = visit.ui.files.list_entries(visit.request(request)?).await?.into_inner();
    page.failure.take().map_or(Ok(page), |failure| Err(failure.into()))
}

fn row(info: &FileInfo, pin: &Markup, share: Option<&CachedShare>) -> Markup {
    let length = u64::try_from(info.length()).unwrap_or(0);
    html! {
        tr {
            th scope="row" {
                a.entry.directory[info.folder()] href=(text::file_link(info.path())) { (widgets::name(info.name())) }
                " " (pin)
            }
            @if info.folder() {
                td.cached { @if let Some(share) = share { (share.render()) } }
                td.number.muted { "directory" }
            } @else {
                td { (cached_share(info)) }
                td.number { (text::bytes(length)) }
            }
            td { (persistence(info)) }
            td { (widgets::name(info.owner())) }
            td.muted { (text::time(info.last_modification_time_ms())) }
        }
    }
}
