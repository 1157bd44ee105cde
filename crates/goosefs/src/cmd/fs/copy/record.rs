//! Reads the record in which releases up to 0.4.0 listed the incomplete files of an interrupted upload.
//!
//! There is one file under `goosefs.home` per source and destination, which a running copy has locked. Entries are
//! `+<file id> <path>` (id 0 if not yet known) or `-<path>`, terminated by NUL.

use md5::{Digest, Md5};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use types::{FileId, GfsPath};

pub struct Record {
    path: PathBuf,
    unfinished: BTreeMap<String, Option<FileId>>,
    _lock: File,
}

impl Record {
    /// Returns the record for `copy_key` below `home`, unless there is none or its copy is still running.
    pub fn find(home: &Path, copy_key: &str) -> Option<Record> {
        let name: String = Md5::digest(copy_key).iter().map(|byte| format!("{byte:02x}")).collect();
        let path = home.join("copies").join(name);
        let mut file = File::options().read(true).write(true).open(&path).ok()?;
        file.try_lock().ok()?;
        let mut text = Vec::new();
        file.read_to_end(&mut text).ok()?;
        Some(Record { path, unfinished: parse(&text), _lock: file })
    }

    /// Returns whether the incomplete `file` at `path` was left by an interrupted run of this copy.
    pub fn is_leftover(&self, path: &GfsPath, file: FileId) -> bool {
        // An entry has no id if the run stopped between sending the create request and recording its response.
        self.unfinished.get(path.as_str()).is_some_and(|recorded| recorded.is_none_or(|id| id == file))
    }

    /// Removes the record of a copy that has succeeded. If that fails, the next run tries again.
    pub fn remove(self) {
        std::fs::remove_file(self.path).ok();
    }
}

/// Returns the unfinished files of a record. Ignores malformed entries, including an unterminated one that was being
/// written when the machine stopped.
fn parse(text: &[u8]) -> BTreeMap<String, Option<FileId>> {
    let mut unfinished = BTreeMap::new();
    for line in text.split_inclusive(|byte| *byte == 0) {
        let line = line.strip_suffix(b"\0").and_then(|line| std::str::from_utf8(line).ok());
        if let Some(path) = line.and_then(|line| line.strip_prefix('-')) {
            unfinished.remove(path);
        } else if let Some((id, path)) = line.and_then(|line| line.strip_prefix('+')?.split_once(' '))
            && let Ok(id) = id.parse()
        {
            unfinished.insert(path.to_owned(), FileId::from_wire(id));
        }
    }
    unfinished
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::ContainerId;

    fn path(text: &str) -> GfsPath {
        GfsPath::parse(text).expect("a path")
    }

    fn file(container: u64) -> FileId {
        ContainerId(container).file()
    }

    fn encode_begin(path: &str, file: Option<FileId>) -> Vec<u8> {
        format!("+{} {path}\0", file.map_or(0, FileId::to_wire)).into_bytes()
    }

    #[test]
    fn next_run_sees_unfinished_files() {
        let home = tempfile::tempdir().expect("a directory");
        let entries = [
            encode_begin("/a", None),
            encode_begin("/b", Some(file(2))),
            encode_begin("/c\n-/b", Some(file(3))),
            encode_begin("/d", Some(file(4))),
            b"-/d\0+0 /torn".to_vec(),
        ];
        std::fs::create_dir(home.path().join("copies")).expect("created");
        std::fs::write(home.path().join("copies/900150983cd24fb0d6963f7d28e17f72"), entries.concat()).expect("written");
        let record = Record::find(home.path(), "abc").expect("a record");
        assert!(record.is_leftover(&path("/a"), file(77)), "the file was about to be created");
        assert!(record.is_leftover(&path("/b"), file(2)) && record.is_leftover(&path("/c\n-/b"), file(3)));
        assert!(!record.is_leftover(&path("/b"), file(9)), "a different file now has this name");
        assert!(!record.is_leftover(&path("/d"), file(4)) && !record.is_leftover(&path("/torn"), file(5)));
        assert!(Record::find(home.path(), "abc").is_none(), "a running copy keeps its files");
        record.remove();
        assert!(Record::find(home.path(), "abc").is_none());
    }

    #[test]
    fn fuzz_copy_record() {
        let sample = [encode_begin("/a/b", Some(file(5))), encode_begin("/c", None), b"-/a/b\0".to_vec()].concat();
        testkit::fuzz::fuzz("copy_record", &[sample], |bytes| {
            let unfinished = parse(bytes);
            let encoded: Vec<u8> = unfinished.iter().flat_map(|(path, file)| encode_begin(path, *file)).collect();
            assert_eq!(parse(&encoded), unfinished, "the entries survive a round trip");
        });
    }
}
