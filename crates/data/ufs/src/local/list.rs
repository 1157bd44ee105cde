//! Lists local directories in key order, with bounded memory.
//!
//! Directories are unordered, so each scan keeps the [`WINDOW_NAMES`] smallest names after the start key. The unused
//! part of that window serves later pages for as long as the directory's modification time is unchanged.

use super::{BaseDir, fuse, mtime_ns};
use crate::error::{Failure, UfsError, Verb};
use crate::key::{Key, RESERVED_PREFIX};
use crate::store::{LIST_LIMIT_MAX, ObjectInfo, Page, PageToken};
use std::collections::{BinaryHeap, VecDeque};
use std::fs::{self, DirEntry, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Maximum number of names that one scan retains (about 4 MiB at 64 bytes per name).
const WINDOW_NAMES: usize = 64 * 1024;
/// Maximum number of unfinished listings cached per store.
const CURSORS_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Kind {
    File,
    Dir,
    /// A link whose target, inside the base, is a directory.
    LinkedDir,
    /// An entry that cannot be listed, with the reason.
    Skipped(&'static str),
}

/// One directory entry. Directory names include their trailing slash, so that names sort like keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Child {
    name: String,
    kind: Kind,
}

struct Cursor {
    dir: Key,
    /// The last name returned.
    after: String,
    dir_mtime_ns: i128,
    window: VecDeque<Child>,
    is_complete: bool,
}

#[derive(Default)]
pub(super) struct Cursors(VecDeque<Cursor>);

impl Cursors {
    fn take(&mut self, dir: &Key, after: &str, dir_mtime_ns: i128) -> Option<Cursor> {
        let index = self.0.iter().position(|cursor| cursor.dir == *dir && cursor.after == after)?;
        self.0.remove(index).filter(|cursor| cursor.dir_mtime_ns == dir_mtime_ns)
    }
    fn insert(&mut self, cursor: Cursor) {
        self.0.retain(|other| other.dir != cursor.dir || other.after != cursor.after);
        if self.0.len() == CURSORS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(cursor);
    }
}

/// Returns one page of a directory's direct children.
pub(super) fn list_level(dir: &BaseDir, key: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
    let limit = limit.clamp(1, LIST_LIMIT_MAX);
    let (path, metadata) = match dir.resolve(Verb::List, key) {
        Err(error) if *error.failure() == Failure::NotFound => {
            return dir.check_base_exists(Verb::List).and(Err(error));
        }
        found => found?,
    };
    if !metadata.is_dir() {
        return Err(dir.error(Verb::List, key, Failure::NotDirectory));
    }
    let dir_mtime_ns = mtime_ns(&metadata);
    let after = after.and_then(|token| token.0.strip_prefix(key.as_str())).unwrap_or_default().to_owned();
    let cached = dir.cursors.lock().take(key, &after, dir_mtime_ns).filter(|_| !after.is_empty());
    let mut cursor = match cached {
        Some(cursor) => cursor,
        None => {
            let (window, is_complete) = scan(dir, key, &path, &after, WINDOW_NAMES)?;
            Cursor { dir: key.clone(), after, dir_mtime_ns, window, is_complete }
        }
    };
    let mut page = Page::default();
    for _ in 0..limit {
        let Some(child) = cursor.window.pop_front() else { break };
        add_to_page(dir, key, &path, &child, &mut page)?;
        cursor.after = child.name;
    }
    if !cursor.window.is_empty() || !cursor.is_complete {
        page.next = Some(PageToken(format!("{key}{}", cursor.after)));
        if !cursor.window.is_empty() {
            dir.cursors.lock().insert(cursor);
        }
    }
    Ok(page)
}

/// Adds `child` to the page as an entry or a skipped key. Ignores a child that was deleted since the scan.
fn add_to_page(dir: &BaseDir, key: &Key, path: &Path, child: &Child, page: &mut Page) -> Result<(), UfsError> {
    match (Key::parse(&format!("{key}{}", child.name)), child.kind) {
        (_, Kind::Skipped(reason)) => page.skipped.add(&format!("{key}{}", child.name), reason),
        (Err(error), _) => page.skipped.add(&format!("{key}{}", child.name), &error.to_string()),
        (Ok(child_key), Kind::File | Kind::Dir | Kind::LinkedDir) => match fs::metadata(path.join(child_key.name())) {
            Ok(target) if child.kind == Kind::LinkedDir && is_on_path(dir, key, &target) => {
                page.skipped.add(child_key.to_file().as_str(), "it is a link back to a directory on its own path");
            }
            Ok(metadata) => page.entries.push(dir.info(&child_key, &metadata)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(dir.io_error(Verb::List, &child_key, &error)),
        },
    }
    Ok(())
}

/// Returns whether `target` is the directory `key` or one of its parents. Listing such a link would make a walk
/// endless.
fn is_on_path(dir: &BaseDir, key: &Key, target: &Metadata) -> bool {
    std::iter::successors(Some(key.clone()), Key::parent)
        .filter_map(|parent| dir.resolve(Verb::List, &parent).ok())
        .any(|(_, parent)| (parent.dev(), parent.ino()) == (target.dev(), target.ino()))
}

/// Returns the `window` smallest names after `after`, and whether there are no further names.
fn scan(
    dir: &BaseDir,
    key: &Key,
    path: &Path,
    after: &str,
    window: usize,
) -> Result<(VecDeque<Child>, bool), UfsError> {
    let fail = |error: io::Error| dir.io_error(Verb::List, key, &error);
    let mut smallest: BinaryHeap<Child> = BinaryHeap::new();
    let mut is_complete = true;
    for entry in fs::read_dir(path).map_err(fail)? {
        let Some(child) = classify_entry(dir, key, &entry.map_err(fail)?)? else { continue };
        if child.name.as_str() <= after {
            continue;
        }
        if smallest.len() < window {
            smallest.push(child);
        } else {
            is_complete = false;
            if smallest.peek().is_some_and(|largest| child < *largest) {
                smallest.pop();
                smallest.push(child);
            }
        }
    }
    Ok((smallest.into_sorted_vec().into(), is_complete))
}

/// Classifies a directory entry. Returns `None` for a temporary file or an entry that was just deleted.
fn classify_entry(dir: &BaseDir, key: &Key, entry: &DirEntry) -> Result<Option<Child>, UfsError> {
    let os_name = entry.file_name();
    let Some(name) = os_name.to_str() else {
        let kind = Kind::Skipped("its name is not UTF-8");
        return Ok(Some(Child { name: os_name.to_string_lossy().into_owned(), kind }));
    };
    if name.starts_with(RESERVED_PREFIX) || (dir.fuse.is_some() && fuse::is_deleted_file(name)) {
        return Ok(None);
    }
    let kind = match entry.file_type() {
        Ok(kind) if kind.is_dir() => Kind::Dir,
        Ok(kind) if kind.is_file() => Kind::File,
        Ok(kind) if kind.is_symlink() => {
            match dir.resolve_within_base(Verb::List, key, &entry.path()).map(fs::metadata) {
                Ok(Ok(metadata)) if metadata.is_dir() => Kind::LinkedDir,
                Ok(Ok(metadata)) if metadata.is_file() => Kind::File,
                Ok(_) | Err(_) => {
                    Kind::Skipped("it is a link that leads outside the store, or not to a file or directory")
                }
            }
        }
        Ok(_) => Kind::Skipped("it is neither a file nor a directory"),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(dir.io_error(Verb::List, key, &error)),
    };
    let slash = if matches!(kind, Kind::Dir | Kind::LinkedDir) { "/" } else { "" };
    Ok(Some(Child { name: format!("{name}{slash}"), kind }))
}

/// Returns one page of a recursive listing. The token is the last key returned.
pub(super) fn list_tree(dir: &BaseDir, key: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
    let limit = limit.clamp(1, LIST_LIMIT_MAX);
    let (path, metadata) = dir.resolve(Verb::List, key)?;
    if !metadata.is_dir() {
        return Err(dir.error(Verb::List, key, Failure::NotDirectory));
    }
    if dir.locate(Verb::List, key)?.is_symlink() {
        return Ok(Page::default()); // a link is a leaf, even at the top of a tree
    }
    let after = after.map_or("", |token| &token.0);
    let mut walk = Walk { dir, limit, visited: 0, last: after.to_owned(), page: Page::default() };
    if !walk.visit_dir(key, &path, after)? {
        walk.page.next = Some(PageToken(walk.last));
    }
    Ok(walk.page)
}

struct Walk<'a> {
    dir: &'a BaseDir,
    limit: usize,
    visited: usize,
    last: String,
    page: Page,
}

impl Walk<'_> {
    /// Visits the entries below `key` that sort after `after`. Returns false if the page is full. The maximum key depth
    /// bounds the recursion.
    fn visit_dir(&mut self, key: &Key, path: &Path, after: &str) -> Result<bool, UfsError> {
        // The child on the path to `after` was already returned, but its descendants may not have been.
        let rest = after.strip_prefix(key.as_str()).unwrap_or("");
        let resume_child = rest.find('/').map_or(rest, |index| &rest[..=index]);
        let mut from = resume_child.strip_suffix('/').unwrap_or(resume_child).to_owned();
        loop {
            // Limit the window to the page size, so that a small page does not hold many names in memory.
            let (window, is_complete) = match scan(self.dir, key, path, &from, self.limit) {
                Err(error) if *error.failure() == Failure::NotFound => return Ok(true), // deleted concurrently
                scanned => scanned?,
            };
            for child in window {
                from.clone_from(&child.name);
                let was_returned = child.name.as_str() <= resume_child;
                if was_returned && (child.name != resume_child || child.kind != Kind::Dir) {
                    continue;
                }
                if !was_returned && !self.emit(key, path, &child)? {
                    return Ok(false);
                }
                let subdir = Key::parse(&format!("{key}{}", child.name));
                if let (Kind::Dir, Ok(subdir)) = (child.kind, subdir)
                    && !self.visit_dir(&subdir, &path.join(subdir.name()), after)?
                {
                    return Ok(false);
                }
            }
            if is_complete {
                return Ok(true);
            }
        }
    }

    /// Adds `child` to the page. Returns false if the page is already full.
    fn emit(&mut self, key: &Key, path: &Path, child: &Child) -> Result<bool, UfsError> {
        if self.visited == self.limit {
            return Ok(false);
        }
        self.visited += 1;
        self.last = format!("{key}{}", child.name);
        if child.kind != Kind::LinkedDir {
            add_to_page(self.dir, key, path, child, &mut self.page)?;
            return Ok(true);
        }
        // Treat a link as a leaf, so that deleting the tree does not affect the link's target.
        let link_name = child.name.strip_suffix('/').unwrap_or(&child.name);
        if let (Ok(child_key), Ok(metadata)) =
            (Key::parse(&format!("{key}{link_name}")), fs::symlink_metadata(path.join(link_name)))
        {
            let info = self.dir.info(&child_key, &metadata);
            self.page.entries.push(ObjectInfo { fingerprint: None, ..info });
        }
        Ok(true)
    }
}
