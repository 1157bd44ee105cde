//! Splits one page of a listing into the ranges of the directories that it covers.
//!
//! A recursive page follows the rules of one-level listings, so that both agree: a non-empty object hides the directory
//! of the same name, a directory hides an empty object, and `name_$folder$` marks a directory. If the other half of
//! such a pair is on another page, the comparison finds a conflict and looks the name up.

use super::compare::Scope;
use master_ufs::tasks::lookup::to_found;
use meta::UfsEntry;
use std::collections::BTreeMap;
use types::{GfsPath, Name};
use ufs::{FOLDER_SUFFIX, Key, ObjectInfo, Page};

/// The part of one directory that a page covers. Positions are those of [`super::ranges`].
pub struct ListedRange {
    pub path: GfsPath,
    pub key: String,
    pub after: String,
    pub until: Option<String>,
    pub names: BTreeMap<Name, UfsEntry>,
    /// Links to directories, which a recursive listing neither enters nor describes.
    pub links: Vec<Name>,
    /// The page shows that the directory exists.
    pub exists: bool,
}

impl ListedRange {
    /// Returns a range that covers a whole directory and has no entries.
    pub fn new(path: GfsPath, key: String) -> ListedRange {
        let (names, links) = Default::default();
        ListedRange { path, key, after: String::new(), until: None, names, links, exists: false }
    }

    /// Returns `None` if the subdirectory's path would be invalid.
    fn child(&self, name: &Name) -> Option<ListedRange> {
        Some(ListedRange::new(self.path.join(name).ok()?, format!("{}{name}/", self.key)))
    }

    pub fn includes(&self, key: &str) -> bool {
        key > self.after.as_str() && self.until.as_deref().is_none_or(|until| key <= until)
    }

    pub fn is_whole(&self) -> bool {
        self.after.is_empty() && self.until.is_none() && self.links.is_empty()
    }

    /// Returns the position of the entry that is, or contains, the store key `key`.
    fn position(&self, key: &str) -> String {
        let rest = key.strip_prefix(&self.key).unwrap_or_default();
        rest.split_inclusive('/').next().unwrap_or_default().to_owned()
    }
}

/// Returns the ranges of a page that starts after the store key `after`. Parents precede their subdirectories.
///
/// - `page`: `None` if the store lacks the scope's directory.
/// - `has_directories`: whether the store is a file system and not a bucket.
pub fn outline(scope: &Scope, after: &str, page: Option<&Page>, has_directories: bool) -> Vec<ListedRange> {
    let mut root = ListedRange::new(scope.path.clone(), scope.key.clone());
    root.after = root.position(after);
    root.exists = page.is_some_and(|page| root.after.is_empty() || !page.entries.is_empty());
    let objects = page.map_or(&[][..], |page| &page.entries);
    let next = page.and_then(|page| page.next.as_ref()).map(ufs::PageToken::key);
    if !scope.is_recursive {
        root.names = objects.iter().filter_map(to_found).map(|found| (found.name.clone(), found)).collect();
        root.until = next.map(|next| root.position(next));
        return vec![root];
    }
    let mut outline = Outline { ranges: vec![root], open: vec![0], has_directories };
    outline.resume(after);
    for object in objects {
        outline.add_object(object);
    }
    if let Some(next) = next {
        outline.close_until(next);
        for open in outline.open {
            outline.ranges[open].until = Some(outline.ranges[open].position(next));
        }
    }
    outline.ranges
}

struct Outline {
    ranges: Vec<ListedRange>,
    /// The chain of directories from the scope's root to the last key, as indexes of `ranges`.
    open: Vec<usize>,
    has_directories: bool,
}

impl Outline {
    fn innermost(&mut self) -> &mut ListedRange {
        &mut self.ranges[*self.open.last().expect("the root range is never closed")]
    }

    fn push(&mut self, range: ListedRange) {
        self.open.push(self.ranges.len());
        self.ranges.push(range);
    }

    /// Opens the directories that contain the start of the page.
    fn resume(&mut self, after: &str) -> Option<()> {
        loop {
            let parent = self.innermost();
            let mut child = parent.child(&Name::new(parent.after.strip_suffix('/')?).ok()?)?;
            child.after = child.position(after);
            self.push(child);
        }
    }

    /// Closes the open directories that do not contain `key`.
    fn close_until(&mut self, key: &str) {
        let still_open = self.open.partition_point(|open| key.starts_with(&self.ranges[*open].key));
        self.open.truncate(still_open.max(1));
    }

    /// Adds an object and the directories that it implies. Returns `None` if it stops at a name that is hidden or
    /// invalid.
    fn add_object(&mut self, object: &ObjectInfo) -> Option<()> {
        let key = object.key.as_str();
        self.close_until(key);
        self.confirm_resumed()?;
        let mut rest = key.strip_prefix(self.innermost().key.as_str())?;
        while let Some((name, below)) = rest.split_once('/') {
            self.enter(&Name::new(name).ok()?, below.is_empty().then_some(object))?;
            rest = below;
        }
        let (name, has_directories) = (Name::new(rest).ok()?, self.has_directories);
        let marked = rest.strip_suffix(FOLDER_SUFFIX).filter(|_| object.length == 0 && !has_directories);
        if let Some(marked) = marked.and_then(|marked| Name::new(marked).ok()) {
            return self.add_folder_marker(marked);
        }
        let parent = self.innermost();
        parent.path.join(&name).ok()?;
        if has_directories && object.fingerprint.is_none() {
            parent.links.push(name);
        } else {
            parent.names.insert(name, to_found(object)?);
        }
        Some(())
    }

    /// Adds the directories that [`Outline::resume`] opened to their parents, once a key shows that they exist.
    fn confirm_resumed(&mut self) -> Option<()> {
        for pair in self.open.windows(2) {
            if !std::mem::replace(&mut self.ranges[pair[1]].exists, true) {
                let directory = implied_directory(&self.ranges[pair[1]].key)?;
                self.ranges[pair[0]].names.insert(directory.name.clone(), directory);
            }
        }
        Some(())
    }

    fn enter(&mut self, name: &Name, listed: Option<&ObjectInfo>) -> Option<()> {
        let parent = self.innermost();
        if parent.names.get(name).is_some_and(|file| !file.directory && file.length > 0) {
            return None;
        }
        let child = parent.child(name)?;
        parent.names.insert(name.clone(), listed.map_or_else(|| implied_directory(&child.key), to_found)?);
        self.push(ListedRange { exists: true, ..child });
        Some(())
    }

    fn add_folder_marker(&mut self, name: Name) -> Option<()> {
        let parent = self.innermost();
        if parent.names.contains_key(&name) {
            return None;
        }
        // The directory is empty only if its keys would have been on this page.
        if format!("{name}/") > parent.after {
            return self.enter(&name, None);
        }
        parent.names.insert(name.clone(), implied_directory(&format!("{}{name}/", parent.key))?);
        Some(())
    }
}

fn implied_directory(key: &str) -> Option<UfsEntry> {
    to_found(&ObjectInfo::dir(Key::parse(key).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Outlines a page, and formats each range as `PATH(AFTER,UNTIL]:NAMES`. Keys that end in `=` are empty objects.
    fn outline(after: &str, keys: &str, next: Option<&str>) -> String {
        let object = |text: &str| {
            let key = Key::parse(text.trim_end_matches('=')).expect("a valid key");
            let directory = ObjectInfo::dir(key.clone());
            let length = u64::from(!text.ends_with('='));
            if key.is_dir() { directory } else { ObjectInfo { key, kind: ufs::ObjectKind::File, length, ..directory } }
        };
        let entries = keys.split_whitespace().map(object).collect();
        let page = Page { entries, next: next.map(ufs::PageToken::after), ..Page::default() };
        let scope = Scope { path: GfsPath::root(), key: String::new(), is_recursive: true };
        let show = |range: ListedRange| {
            let names: Vec<_> =
                range.names.values().map(|it| format!("{}{}", it.name, if it.directory { "/" } else { "" })).collect();
            format!("{}({},{}]:{}", range.path, range.after, range.until.as_deref().unwrap_or("$"), names.join("+"))
        };
        super::outline(&scope, after, Some(&page), false).into_iter().map(show).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn implied_directories_appear_once_before_their_entries() {
        let expected = "/(,$]:a/+a.b/+f /a.b(,$]:x /a(,$]:b/+e /a/b(,$]:c+d";
        assert_eq!(outline("", "a.b/x a/ a/b/c a/b/d a/e f", None), expected);
    }

    #[test]
    fn a_page_covers_only_a_part_of_the_directories_at_its_ends() {
        let expected = "/(a/,c/]:a/+b+c/ /a(b/,$]:e /a/b(c,$]: /c(,d/]:d/ /c/d(,]:";
        assert_eq!(outline("a/b/c", "a/e b c/d/", Some("c/d/")), expected);
    }

    #[test]
    fn only_a_non_empty_object_hides_a_directory() {
        assert_eq!(outline("", "a a.b a/x", None), "/(,$]:a+a.b");
        assert_eq!(outline("", "a= a.b= a/x b=", None), "/(,$]:a/+a.b+b /a(,$]:x");
    }

    #[test]
    fn a_folder_marker_is_a_directory_unless_the_name_is_taken() {
        let keys = "a/x a_$folder$= b_$folder$= c= c_$folder$= d_$folder$";
        assert_eq!(outline("", keys, None), "/(,$]:a/+b/+c+d_$folder$ /a(,$]:x /b(,$]:");
        assert_eq!(outline("a0", "a_$folder$=", None), "/(a0,$]:a/");
    }
}
