//! Measures and renders the cached share of directory trees.
//!
//! The walk reads only loaded metadata and the location table. All trees of a page share one budget, so the page's cost
//! does not depend on their sizes.

use super::problem::Problem;
use super::text;
use super::visit::Visit;
use super::widgets::{self, Tone, badge};
use master_fs::walk::{Page, TreeWalk};
use master_shared::Shared;
use master_shared::error::Error;
use maud::{Markup, html};
use meta::{Directory, Node};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;
use types::{GfsPath, InodeId};

/// The work that one page may do. An entry costs 1, and so does each replica of a block.
const BUDGET: usize = 50_000;
/// The cost of one seek in the metastore.
const SEEK_COST: usize = 10;
/// Ends the walk early on a master that is busy or has a slow metastore disk.
const TIME_LIMIT: Duration = Duration::from_secs(1);

/// The totals of the complete files in one tree.
#[derive(Default)]
pub struct CachedShare {
    files: u64,
    bytes: u64,
    cached_bytes: u64,
    /// The walk ended before it had seen all loaded entries.
    is_cut_short: bool,
    /// The tree has a directory that was never listed from its under store.
    has_unlisted: bool,
}

/// Measures the trees at `tops`, without the namespaces that are mounted below them.
pub async fn measure(visit: &Visit, tops: &[InodeId]) -> Result<BTreeMap<InodeId, CachedShare>, Problem> {
    let (fs, shared) = (&visit.ui.services, visit.shared());
    // The walk does not check the permissions of each directory.
    fs.caller(&visit.principal()?).check_superuser("measure a tree").map_err(Error::from)?;
    let deadline = shared.clock.monotonic() + TIME_LIMIT;
    let (mut trees, mut since_yield) = (Vec::new(), 0);
    for &top in tops {
        let Some(status) = fs.handle.read(|read| meta::by_inode(read, top)).await? else { continue };
        let Some(directory) = status.spot.inode.directory() else { continue };
        let mut tree =
            Tree { top, walk: TreeWalk::new(&fs.handle), open_directories: 0, share: CachedShare::default() };
        tree.enter(status.spot.path.clone(), top, directory);
        trees.push(tree);
        shared.yield_queue.yield_after(SEEK_COST, &mut since_yield).await;
    }
    // The tree that has cost the least goes next, so that a large one cannot starve the small ones.
    let mut queue: BinaryHeap<_> = (0..trees.len()).map(|index| Reverse((0, index))).collect();
    let mut spent = 0;
    while spent < BUDGET
        && shared.clock.monotonic() < deadline
        && let Some(Reverse((tree_cost, index))) = queue.pop()
    {
        let Some(page) = trees[index].walk.next_page().await? else { continue };
        let cost = trees[index].add(shared, &page);
        spent += cost;
        queue.push(Reverse((tree_cost + cost, index)));
        shared.yield_queue.yield_after(cost, &mut since_yield).await;
    }
    let finish = |tree: Tree<'_>| (tree.top, CachedShare { is_cut_short: tree.open_directories > 0, ..tree.share });
    Ok(trees.into_iter().map(finish).collect())
}

struct Tree<'a> {
    top: InodeId,
    walk: TreeWalk<'a>,
    /// The number of directories whose last page has not been read.
    open_directories: usize,
    share: CachedShare,
}

impl Tree<'_> {
    fn enter(&mut self, path: GfsPath, id: InodeId, directory: &Directory) {
        self.share.has_unlisted |= !directory.loaded;
        if directory.children > 0 {
            self.walk.enter(path, id);
            self.open_directories += 1;
        }
    }

    /// Adds the entries of a page, and returns their cost.
    fn add(&mut self, shared: &Shared, page: &Page) -> usize {
        let mut cost = SEEK_COST + page.entries.len();
        self.open_directories -= usize::from(page.is_last);
        for (name, inode) in page.entries.iter().filter(|(_, inode)| !inode.extension().hidden) {
            match &inode.node {
                Node::Directory(directory) if directory.mount.is_none() => {
                    self.enter(page.path.child(name), inode.id, directory);
                }
                Node::File(file) if file.complete => {
                    let (cached_bytes, replicas) = shared.cached_bytes(inode.container, file);
                    self.share.files += 1;
                    self.share.bytes = self.share.bytes.saturating_add(file.length);
                    self.share.cached_bytes = self.share.cached_bytes.saturating_add(cached_bytes);
                    cost += replicas;
                }
                Node::Directory(_) | Node::File(_) => {}
            }
        }
        cost
    }
}

impl CachedShare {
    fn is_partial(&self) -> bool {
        self.is_cut_short || self.has_unlisted
    }

    pub fn render(&self) -> Markup {
        let percent = (u128::from(self.cached_bytes) * 100).checked_div(u128::from(self.bytes)).unwrap_or(100);
        let files = text::counted(self.files, "file");
        html! {
            @if self.files == 0 {
                span.muted {
                    @if self.is_cut_short { "Not measured" }
                    @else if self.has_unlisted { "Not listed" }
                    @else { "No files" }
                }
            } @else {
                span.share {
                    (widgets::percent_bar(u64::try_from(percent).unwrap_or(100)))
                    @if self.is_partial() { (badge(Tone::Plain, "Partial")) }
                }
                div.note {
                    "of " (text::bytes(self.bytes)) " in "
                    @if self.is_cut_short { "the first " (files) }
                    @else if self.has_unlisted { (text::counted(self.files, "known file")) }
                    @else { (files) }
                }
            }
        }
    }
}

/// Explains the partial figures among `shares`, if there are any.
pub fn footnote(shares: &BTreeMap<InodeId, CachedShare>) -> Markup {
    html! {
        @if shares.values().any(CachedShare::is_partial) {
            p.note {
                "Cached shares cover only directories that have been listed, and only the first files of a large tree. "
                code { "goosefs fs du -s -h PATH" } " measures a whole tree."
            }
        }
    }
}
