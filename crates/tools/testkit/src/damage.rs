//! Corruption injection: copies a directory, then flips a bit in a random file or truncates it.
//!
//! Files are never removed or renamed.

use crate::TestRng;
use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

#[doc(hidden)]
pub use crate::compat::damage_names::*;

/// The corruption that was applied to one file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    pub file: PathBuf,
    /// The kind and position of the corruption.
    pub wound: Corruption,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Corruption {
    /// The file was truncated to this length.
    Cut { bytes: usize },
    /// One bit of the byte at `offset` was flipped.
    Flip { offset: usize, bit: u8 },
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.wound {
            Corruption::Cut { bytes } => write!(f, "{} cut to {bytes} bytes", self.file.display()),
            Corruption::Flip { offset, bit } => {
                write!(f, "bit {bit} of byte {offset} of {} flipped", self.file.display())
            }
        }
    }
}

/// Recursively copies the directory `from` to `to`, including file permissions.
pub fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        match entry.file_type()?.is_dir() {
            true => copy_tree(&source, &target)?,
            false => fs::copy(&source, &target).map(drop)?,
        }
    }
    Ok(())
}

/// Corrupts one file below `dir`. Each kind of file is equally likely, however many files it has. Half of the
/// corruptions avoid a file's trailing zeros, so that they hit written data. Returns `None` if all files are empty.
pub fn damage(dir: &Path, rng: &mut TestRng) -> io::Result<Option<Damage>> {
    let mut kinds: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for file in non_empty_files(dir)? {
        kinds.entry(kind(&file)).or_default().push(file);
    }
    let kinds: Vec<Vec<PathBuf>> = kinds.into_values().collect();
    if kinds.is_empty() {
        return Ok(None);
    }
    let kind = rng.pick(&kinds);
    let file = rng.pick(kind).clone();
    let mut bytes = fs::read(&file)?;
    let used = bytes.iter().rposition(|&byte| byte != 0).map_or(bytes.len(), |last| last + 1);
    let end = if rng.one_in(2) { used } else { bytes.len() };
    let offset = rng.below(end);
    let corruption = if rng.one_in(3) {
        bytes.truncate(offset);
        Corruption::Cut { bytes: offset }
    } else {
        let bit = rng.byte() % 8;
        bytes[offset] ^= 1 << bit;
        Corruption::Flip { offset, bit }
    };
    fs::write(&file, bytes)?;
    Ok(Some(Damage { file, wound: corruption }))
}

/// Returns the non-empty files below `dir`, sorted by path.
fn non_empty_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => files.extend(non_empty_files(&entry.path())?),
            false if entry.metadata()?.len() > 0 => files.push(entry.path()),
            false => {}
        }
    }
    files.sort();
    Ok(files)
}

/// Returns a file's kind, which is its name without any sequence number.
fn kind(file: &Path) -> String {
    let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let (stem, extension) = name.rsplit_once('.').unwrap_or((&name, ""));
    let word = stem.split(|c: char| c == '-' || c.is_ascii_digit()).next().unwrap_or_default();
    format!("{word}.{extension}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damages_one_file_and_covers_every_kind() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let original = dir.path().join("whole");
        fs::create_dir_all(original.join("below")).expect("the directory is created");
        for name in ["key", "segment-01.log", "segment-02.log", "below/000012.sst", "below/empty"] {
            let content = if name == "below/empty" { Vec::new() } else { vec![7; 100] };
            fs::write(original.join(name), content).expect("the file is written");
        }
        let mut rng = TestRng::new(1);
        let mut kinds = BTreeMap::new();
        for round in 0..60 {
            let copy = dir.path().join(format!("copy-{round}"));
            copy_tree(&original, &copy).expect("the tree is copied");
            let applied = damage(&copy, &mut rng).expect("the files are accessible").expect("a non-empty file exists");
            let changed = non_empty_files(&copy)
                .expect("the files are listed")
                .into_iter()
                .filter(|file| fs::read(file).expect("the file is readable") != [7; 100]);
            let is_emptied = applied.wound == Corruption::Cut { bytes: 0 };
            assert_eq!(
                changed.collect::<Vec<_>>(),
                if is_emptied { vec![] } else { vec![applied.file.clone()] },
                "{applied}"
            );
            *kinds.entry(kind(&applied.file)).or_insert(0) += 1;
        }
        assert_eq!(kinds.keys().map(String::as_str).collect::<Vec<_>>(), [".sst", "key.", "segment.log"]);
        assert!(kinds.values().all(|&times| times > 8), "{kinds:?}");
    }
}
