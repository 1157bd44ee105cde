//! Works on files and directories as S3 objects: by key, with directory markers and tags.
//!
//! While a master of the group runs an earlier release, deletes and tags fail with the kind `Unimplemented`.

use super::{Entry, FileError, Files, Lookup, Result};
use crate::MakeDirectory;
use proto::admin::lookup_request::View;
use proto::admin::opening::Kind;
use proto::admin::{
    self as wire, DeleteObjectsRequest, GetTagsRequest, LookupRequest, MakeDirectoryRequest, SetTagsRequest,
};
use proto::convert::operation_id;
use std::collections::BTreeMap;
use std::ops::Range;
use types::{GfsPath, Mode};

/// Names an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectKey {
    /// The path of the file or directory.
    pub path: GfsPath,
    /// The key ends in a slash, and names the marker of the directory.
    pub is_marker: bool,
}

impl ObjectKey {
    fn to_wire(&self) -> wire::ObjectKey {
        wire::ObjectKey { path: self.path.to_string(), is_marker: self.is_marker }
    }
}

/// A request with which an S3 client may begin to read an object. Later requests name no version, so an outdated one
/// must be found now.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Opening {
    /// A request for the length and the headers.
    Status,
    /// A read of the last bytes, by a client that need not know the length.
    Suffix,
    /// A read of a range, which may end beyond the object. It opens the object if it has exactly one of its ends.
    Range(Range<u64>),
    /// A request that the known version would make fail. It is checked under every freshness.
    Refusal,
    /// A request that asks whether the object has changed. It is checked under every freshness but `never`, and fails
    /// if the store does.
    Revalidation,
}

impl Opening {
    fn to_wire(&self) -> wire::Opening {
        let of_kind = |kind: Kind| wire::Opening { kind: kind.into(), start: 0, end: 0 };
        match self {
            Opening::Status => of_kind(Kind::Status),
            Opening::Suffix => of_kind(Kind::Suffix),
            Opening::Range(range) => wire::Opening { start: range.start, end: range.end, ..of_kind(Kind::Range) },
            Opening::Refusal => of_kind(Kind::Refusal),
            Opening::Revalidation => of_kind(Kind::Revalidation),
        }
    }
}

impl Files {
    /// Like [`Files::entry_with`]. For the key of a marker, a directory is [implicit](Entry::implicit) unless it has a
    /// marker, and has the marker's headers. The entry need not be of the kind that the key names.
    pub async fn object(&self, key: &ObjectKey, options: Lookup) -> Result<Entry> {
        self.open_object(key, options, None).await
    }

    /// Like [`Files::object`]. With the default freshness and [`Lookup::headers`], the master checks the version in the
    /// under store for an `opening`, unless it has just done so. If the store fails, the known version is returned,
    /// except for [`Opening::Revalidation`].
    pub async fn open_object(&self, key: &ObjectKey, options: Lookup, opening: Option<Opening>) -> Result<Entry> {
        let opening = opening.as_ref().map(Opening::to_wire);
        let view = if key.is_marker { View::Marker } else { View::Object };
        let request = LookupRequest { view: view.into(), opening, ..self.lookup_request(&key.path, options) };
        self.request_entry("look up", key.path.as_str(), request).await
    }

    /// Like [`Files::make_directory`], but also writes the marker of the directory, even of one that exists. `headers`
    /// are as in [`super::Begin::headers`].
    pub async fn put_marker(
        &self,
        path: &GfsPath,
        options: MakeDirectory,
        headers: BTreeMap<String, String>,
    ) -> Result<Entry> {
        let marker = Some(wire::Headers { values: headers.into_iter().collect() });
        let request = MakeDirectoryRequest { marker, ..self.directory_request(path, options) };
        self.request_entry("make directory", path.as_str(), request).await
    }

    /// Deletes up to 1,000 keys, and returns the outcome of each. A missing key is no error. Directories without a
    /// marker disappear with their last key, unless they have an owner of their own, or a mode other than
    /// `directory_mode` and 0755.
    ///
    /// Cost: one request to a bucket, and at most six more if directories become empty.
    pub async fn delete_objects(&self, keys: &[ObjectKey], directory_mode: Mode) -> Result<Vec<Result<()>>> {
        let Some(first) = keys.first() else { return Ok(Vec::new()) };
        let (operation, subject) = (self.fs.operation_id(), first.path.as_str());
        let request = DeleteObjectsRequest {
            operation: Some(operation_id::to_admin(operation)),
            keys: keys.iter().map(ObjectKey::to_wire).collect(),
            directory_mode: directory_mode.bits().into(),
        };
        let is_own = |id: types::OperationId| id.0.wrapping_sub(operation.0) <= keys.len() as u128;
        let response = self.fs.call_while_progressing("remove", subject, request, is_own).await?;
        FileError::check("remove", subject, response.failure)?;
        if response.outcomes.len() != keys.len() {
            let what = format!("the master reported {} outcomes for {} keys", response.outcomes.len(), keys.len());
            return Err(crate::Error::Message { verb: "remove", subject: subject.to_owned(), what }.into());
        }
        let outcomes = keys.iter().zip(response.outcomes);
        Ok(outcomes.map(|(key, outcome)| FileError::check("remove", key.path.as_str(), outcome.failure)).collect())
    }

    /// Returns the tags of an object. Cost: one request to a bucket.
    pub async fn tags(&self, key: &ObjectKey) -> Result<BTreeMap<String, String>> {
        self.request_tags(key, false).await
    }

    /// Like [`Files::tags`], for a copy of the object. A store that refuses the request counts as having no tags.
    pub async fn readable_tags(&self, key: &ObjectKey) -> Result<BTreeMap<String, String>> {
        self.request_tags(key, true).await
    }

    /// Replaces the tags of an object. Errors: `ReadOnly`.
    pub async fn set_tags(&self, key: &ObjectKey, tags: BTreeMap<String, String>) -> Result<()> {
        let request = SetTagsRequest { key: Some(key.to_wire()), tags: tags.into_iter().collect() };
        self.request_done("set the tags of", key.path.as_str(), request).await
    }

    /// Returns whether the namespace of `path` encrypts new objects with this KMS key. Masters up to release 0.3.0
    /// always report that it does not.
    pub async fn uses_kms_key(&self, path: &GfsPath, key_id: &str) -> Result<bool> {
        let verb = "check the KMS key of";
        let request = LookupRequest { kms_key_id: key_id.to_owned(), ..self.lookup_request(path, Lookup::default()) };
        let response = self.fs.shared.master.call(verb, path.as_str(), request).await?;
        FileError::check(verb, path.as_str(), response.failure)?;
        Ok(response.entry.is_some_and(|entry| entry.uses_kms_key))
    }

    async fn request_tags(&self, key: &ObjectKey, if_readable: bool) -> Result<BTreeMap<String, String>> {
        let (verb, subject) = ("read the tags of", key.path.as_str());
        let request = GetTagsRequest { key: Some(key.to_wire()), if_readable };
        let response = self.fs.shared.master.call(verb, subject, request).await?;
        FileError::check(verb, subject, response.failure)?;
        Ok(response.tags.into_iter().collect())
    }
}
