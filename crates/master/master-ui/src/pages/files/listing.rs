//! One page of a directory. It starts after a name, so its cost does not depend on the directory's size.

use super::{PAGE_ROWS, cached_share, freshness, persistence};
use crate::cached_share::{CachedShare, footnote, measure};
use crate::problem::Problem;
use crate::visit::Visit;
use crate::widgets::{self, Tone, badge, notice};
use crate::{layout, text};
use maud::{Markup, html};
use meta::Pins;
use proto::admin::file_system_server::FileSystem as _;
use proto::admin::{ListEntriesRequest, ListEntriesResponse};
use proto::grpc::file::{FileInfo, LoadMetadataPType};
use std::time::Duration;
use types::{GfsPath, InodeId};

/// How long a page waits for the first listing of a directory from its store. The next page view resumes the listing.
const STORE_WAIT: Duration = Duration::from_secs(3);

pub async fn render(visit: &Visit, path: &GfsPath, is_loaded: bool, pins: &Pins) -> Result<Markup, Problem> {
    let (page, caveat) = match is_loaded {
        true => (list(visit, path, LoadMetadataPType::Never).await?, None),
        false => load(visit, path).await?,
    };
    let (filter, after) = (visit.query.filter.as_str(), visit.query.after.as_str());
    let link = |after| text::link(layout::FILES.path, &[("path", path.as_str()), ("filter", filter), ("after", after)]);
    let directories = page.entries.iter().filter(|entry| entry.info.as_ref().is_some_and(FileInfo::folder));
    let shares = measure(visit, &directories.map(|entry| InodeId(entry.inode)).collect::<Vec<_>>()).await?;
    let rows = html! {
        @for entry in &page.entries {
            @let inode = InodeId(entry.inode);
            @if let Some(info) = &entry.info { (row(info, pins.inodes.contains(&inode), shares.get(&inode))) }
        }
    };
    Ok(html! {
        @if let Some(caveat) = &caveat { (caveat) }
        form.inline role="search" action=(layout::FILES.path) {
            input type="hidden" name="path" value=(path.as_str());
            label for="filter" { "Names starting with" }
            input #filter name="filter" type="search" value=(filter);
            button { "Filter" }
        }
        @if !page.entries.is_empty() {
            (widgets::table("Entries", &["Name", "Cached", "#Size", "Persistence", "Owner", "Modified"], &rows))
            (footnote(&shares))
        } @else if !filter.is_empty() || !after.is_empty() {
            (widgets::empty("No matching entries", "The filter matches the start of a name, and is case-sensitive.", None))
        } @else if caveat.is_none() {
            (widgets::empty("This directory is empty", "To look for objects that were added to the under store, run:", Some("goosefs fs ls -f PATH")))
        }
        nav.pager aria-label="Pages of entries" {
            @if !after.is_empty() { a.button href=(link("")) { "First page" } }
            @if let Some(next) = &page.next { a.button href=(link(next)) rel="next" { "Next page" } }
        }
    })
}

/// Lists a directory from its store. If that fails or takes long, returns the known entries and a notice.
async fn load(visit: &Visit, path: &GfsPath) -> Result<(ListEntriesResponse, Option<Markup>), Problem> {
    let caveat = match tokio::time::timeout(STORE_WAIT, list(visit, path, LoadMetadataPType::Once)).await {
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
    Ok((list(visit, path, LoadMetadataPType::Never).await?, Some(caveat)))
}

async fn list(visit: &Visit, path: &GfsPath, load: LoadMetadataPType) -> Result<ListEntriesResponse, Problem> {
    let request = ListEntriesRequest {
        path: path.to_string(),
        freshness: freshness(load),
        prefix: visit.query.filter.clone(),
        after: visit.query.after.clone(),
        limit: PAGE_ROWS as u32,
        locations: true,
        ..ListEntriesRequest::default()
    };
    let mut page = visit.ui.files.list_entries(visit.request(request)?).await?.into_inner();
    page.failure.take().map_or(Ok(page), |failure| Err(failure.into()))
}

fn row(info: &FileInfo, is_pinned: bool, share: Option<&CachedShare>) -> Markup {
    let length = u64::try_from(info.length()).unwrap_or(0);
    html! {
        tr {
            th scope="row" {
                a.entry.directory[info.folder()] href=(text::file_link(info.path())) { (widgets::name(info.name())) }
                @if is_pinned { " " (badge(Tone::Plain, "Pinned")) }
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
