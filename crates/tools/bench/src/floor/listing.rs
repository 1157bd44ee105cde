//! The static server's answer to ListObjectsV2.

use anyhow::Result;
use jiff::Timestamp;
use quick_xml::escape::escape;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Write;
use std::fs::Metadata;
use std::path::Path;

const KEYS_MAX: usize = 1_000;

/// The properties by which clients recognise a file's content.
pub struct Version {
    pub length: u64,
    pub modified: Timestamp,
}

impl Version {
    pub fn of(metadata: &Metadata) -> Result<Version> {
        Ok(Version { length: metadata.len(), modified: metadata.modified()?.try_into()? })
    }

    pub fn etag(&self) -> String {
        format!("\"{:x}-{:x}\"", self.modified.as_nanosecond(), self.length)
    }
}

/// The keys of one bucket that have a prefix.
struct Listing<'a> {
    bucket: &'a Path,
    prefix: &'a str,
    is_recursive: bool,
    /// A common prefix has no version.
    keys: BTreeMap<String, Option<Version>>,
}

impl Listing<'_> {
    /// Adds the keys of `directory`, which is empty or ends with a slash.
    fn add(&mut self, directory: &str) -> Result<()> {
        for entry in std::fs::read_dir(self.bucket.join(directory))? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            let slash = if metadata.is_dir() { "/" } else { "" };
            let key = format!("{directory}{}{slash}", entry.file_name().display());
            let matches = key.starts_with(self.prefix);
            if metadata.is_dir() && (self.prefix.starts_with(&key) || matches && self.is_recursive) {
                self.add(&key)?;
            } else if matches {
                self.keys.insert(key, metadata.is_file().then(|| Version::of(&metadata)).transpose()?);
            }
        }
        Ok(())
    }
}

/// Returns the page that `query` asks for. Any delimiter counts as a slash.
pub fn page(bucket: &Path, query: &str) -> Result<String> {
    let parameters: HashMap<_, _> = form_urlencoded::parse(query.as_bytes()).collect();
    let parameter = |name| parameters.get(name).map_or("", |value| &**value);
    let after = parameter("continuation-token").max(parameter("start-after"));
    let keys_max = parameter("max-keys").parse().unwrap_or(KEYS_MAX).clamp(1, KEYS_MAX);
    let is_recursive = parameter("delimiter").is_empty();
    let mut listing = Listing { bucket, prefix: parameter("prefix"), is_recursive, keys: BTreeMap::new() };
    listing.add("")?;

    let keys: Vec<_> = listing.keys.iter().filter(|(key, _)| key.as_str() > after).collect();
    let page = &keys[..keys.len().min(keys_max)];
    let is_truncated = page.len() < keys.len();
    let mut xml = format!("<ListBucketResult><KeyCount>{}</KeyCount>", page.len());
    write!(xml, "<Prefix>{}</Prefix><IsTruncated>{is_truncated}</IsTruncated>", escape(listing.prefix))?;
    if let Some((last, _)) = page.last().filter(|_| is_truncated) {
        write!(xml, "<NextContinuationToken>{}</NextContinuationToken>", escape(*last))?;
    }
    for (key, version) in page.iter().filter_map(|(key, version)| Some((key, version.as_ref()?))) {
        write!(xml, "<Contents><Key>{}</Key><Size>{}</Size>", escape(*key), version.length)?;
        write!(xml, "<LastModified>{:.3}</LastModified><ETag>{}</ETag></Contents>", version.modified, version.etag())?;
    }
    for (prefix, _) in page.iter().filter(|(_, version)| version.is_none()) {
        write!(xml, "<CommonPrefixes><Prefix>{}</Prefix></CommonPrefixes>", escape(*prefix))?;
    }
    Ok(xml + "</ListBucketResult>")
}
