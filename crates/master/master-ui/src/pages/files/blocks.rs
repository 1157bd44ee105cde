//! A file's attributes, and the locations of its blocks.

use super::{PAGE_ROWS, cached_share, persistence};
use crate::text;
use crate::visit::Visit;
use crate::widgets::{self, definition_list};
use maud::{Markup, html};
use proto::grpc::file::FileInfo;
use types::{AclScope, Mode};

pub fn render(visit: &Visit, info: &FileInfo) -> Markup {
    let bytes = |bytes: i64| text::bytes(u64::try_from(bytes).unwrap_or(0));
    let (first, blocks) = (visit.query.block, &info.file_block_infos);
    let next = first.saturating_add(PAGE_ROWS);
    let link = |block: usize| visit.link(&[("block", &block.to_string())]);
    let rows = html! {
        @for (index, placed) in blocks.iter().enumerate().skip(first).take(PAGE_ROWS) {
            @let block = placed.block_info.clone().unwrap_or_default();
            tr {
                th.number scope="row" { (index) }
                td.number { (bytes(placed.offset())) }
                td.number { (bytes(block.length())) }
                td {
                    @for worker in block.locations.iter().filter_map(|location| location.worker_address.as_ref()) {
                        code { (worker.host()) ":" (worker.rpc_port()) } " "
                    }
                    @if block.locations.is_empty() { span.muted { "Not cached" } }
                }
            }
        }
    };
    html! {
        section.card.wide {
            (definition_list(&[
                ("Size", html! { (bytes(info.length())) }),
                ("Cached", cached_share(info)),
                ("Persistence", persistence(info)),
                ("Under store", widgets::name(info.ufs_path())),
                ("Owner", html! { (widgets::name(info.owner())) ":" (widgets::name(info.group())) }),
                ("Mode", permissions(info)),
                ("Modified", html! { (text::time(info.last_modification_time_ms())) }),
            ]))
        }
        @if let Some(target) = &info.symlink {
            p { "This is a symbolic link to " (widgets::name(target)) "." }
        } @else if blocks.is_empty() {
            (widgets::empty("No blocks", "The file is empty, or is still being written.", None))
        } @else {
            (widgets::table("Blocks", &["#Block", "#Offset", "#Length", "Workers"], &rows))
            nav.pager aria-label="Pages of blocks" {
                @if first > 0 { a.button href=(link(first.saturating_sub(PAGE_ROWS))) rel="prev" { "Previous page" } }
                @if next < blocks.len() { a.button href=(link(next)) rel="next" { "Next page" } }
            }
        }
    }
}

/// Shows the mode, followed by the ACL if there is one, because the group's bits are then only its mask.
fn permissions(info: &FileInfo) -> Markup {
    let mode = Mode::new(u16::try_from(info.mode()).unwrap_or(0));
    let acl = proto::convert::acl::from_info(info).unwrap_or_default();
    if acl.is_empty() {
        return html! { code { (mode.to_string()) } };
    }
    let entries = acl.entries(AclScope::Access, mode);
    html! {
        code { (mode.to_string()) "+" }
        @for entry in &entries { " " code { (widgets::name(&entry.to_string())) } }
    }
}
