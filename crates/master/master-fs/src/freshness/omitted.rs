//! Finds the keys of a bucket's listing that have no inode, so that an S3 listing does not silently omit them.
//!
//! Each is recorded at a position (see [`super::ranges`]) of the deepest directory above it that has an inode.

use super::compare::Comparison;
use super::outline::ListedRange;
use master_shared::error::Error;
use meta::{Status, UfsEntry};
use std::collections::BTreeMap;
use types::{Name, UnixMs};
use ufs::{FOLDER_SUFFIX, Key, ObjectVersion};

/// A key, or the keys with one prefix, that cannot be in the namespace.
#[derive(Clone, Debug)]
pub struct Omitted {
    /// Relative to the mount. For a prefix, it is the first key, or the prefix itself.
    pub key: String,
    /// The reason, phrased as the end of a sentence about the key.
    pub why: String,
    /// Describes an empty object or a prefix whose name is valid. A listing can show these.
    pub entry: Option<UfsEntry>,
}

impl Comparison {
    /// Replaces the record of omitted keys in each of the listed ranges.
    pub(super) async fn record_omitted(&self, listed: &[(&ListedRange, Status)]) -> Result<(), Error> {
        let numbers: BTreeMap<&str, usize> = listed.iter().map(|(range, _)| range.key.as_str()).zip(0..).collect();
        let mut found = vec![BTreeMap::new(); listed.len()];
        let certain = self.omitted.iter().map(|object| (object, true));
        for (object, is_suspect) in certain.chain(self.objects.iter().map(|object| (object, false))) {
            let key = object.key.as_str();
            let mut starts = key.rmatch_indices('/').map(|(slash, _)| slash + 1).chain([0]);
            let Some((start, number)) = starts.find_map(|start| Some((start, *numbers.get(&key[..start])?))) else {
                continue;
            };
            let Some(position) = key[start..].split_inclusive('/').next() else { continue };
            let is_prefix = position.ends_with('/');
            let is_suspect = is_suspect
                || self.mismatched.contains(key[..start + position.len()].trim_end_matches('/'))
                || (self.is_recursive && is_prefix)
                || (self.is_recursive && is_folder_marker(object))
                || (self.is_recursive && object.length == 0 && numbers.contains_key(format!("{key}/").as_str()));
            if is_suspect
                && !found[number].contains_key(position)
                && let Some(omitted) = self.examine(&listed[number].1, position, object).await?
            {
                found[number].insert(position.to_owned(), omitted);
            }
        }
        for ((range, directory), found) in listed.iter().zip(found) {
            self.reconciler.fs.checks.replace_omitted(directory.spot.inode.id, |it| range.includes(it), found);
        }
        Ok(())
    }

    /// Returns `None` if the object can have an inode.
    async fn examine(
        &self,
        directory: &Status,
        position: &str,
        object: &ObjectVersion,
    ) -> Result<Option<Omitted>, Error> {
        let omitted = |why: String, entry| Ok(Some(Omitted { key: object.key.clone(), why, entry }));
        let is_prefix = position.ends_with('/');
        let name = Name::new(position.trim_end_matches('/')).ok();
        let path = name.as_ref().and_then(|name| directory.spot.path.join(name).ok());
        let entry = name.filter(|_| path.is_some() && (is_prefix || object.length == 0)).map(|name| UfsEntry {
            name,
            directory: is_prefix,
            length: 0,
            modified: object.mtime_ns.and_then(|ns| i64::try_from(ns / 1_000_000).ok()).map(UnixMs),
            fingerprint: object.fingerprint.clone(),
            owner: None,
            group: None,
            mode: None,
        });
        if let Err(error) = Key::parse(&object.key) {
            return omitted(error.to_string(), entry);
        }
        let Some(path) = path else { return omitted("its path would be too long".to_owned(), None) };
        if !is_prefix && is_folder_marker(object) {
            return omitted("it is a directory marker".to_owned(), entry);
        }
        match self.reconciler.status(&path).await? {
            Some(other) if other.spot.mount != directory.spot.mount => {
                omitted(format!("the namespace {path} hides it"), None)
            }
            Some(other) if other.spot.inode.is_directory() != is_prefix => {
                omitted(format!("{path} would be both a file and a directory"), entry)
            }
            Some(_) | None => Ok(None),
        }
    }
}

fn is_folder_marker(object: &ObjectVersion) -> bool {
    object.length == 0 && object.key.strip_suffix(FOLDER_SUFFIX).is_some_and(|it| !it.is_empty() && !it.ends_with('/'))
}
