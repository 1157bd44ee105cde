//! Reads and writes tags. While a master runs an earlier release, they are kept only in an extended attribute.

use crate::attributes::{Attributes, Tags};
use crate::call::Call;
use crate::error::to_s3;
use client::WriteOptions;
use client::files::{self, Begin, Condition, Draft, Entry, ObjectKey, Reason, XattrMode};
use s3s::S3Result;
use types::{ErrorKind, GfsPath, WriteType};

impl Call {
    /// Returns the current tags of an object.
    pub async fn tags(&self, object: &Entry) -> S3Result<Tags> {
        or_known(self.files.tags(&key_of(object)).await.map(Tags), object)
    }

    /// Like [`Call::tags`], but the copy of an object does not need the store's permission to read tags.
    pub async fn tags_to_copy(&self, source: &Entry) -> S3Result<Tags> {
        or_known(self.files.readable_tags(&key_of(source)).await.map(Tags), source)
    }

    pub async fn set_tags(&self, object: &Entry, tags: Tags) -> S3Result<()> {
        let path = &object.status.path;
        let changed = match (self.files.set_tags(&key_of(object), tags.0.clone()).await, tags.encode()) {
            (Err(error), Some(value)) if is_unimplemented(&error) => {
                self.files.set_xattr(path, Tags::XATTR, &value, XattrMode::Any).await
            }
            (Err(error), None) if is_unimplemented(&error) => self.files.remove_xattr(path, Tags::XATTR).await,
            (changed, _) => changed,
        };
        changed.or_else(|error| if error.reason() == Reason::NoAttribute { Ok(()) } else { Err(to_s3(error)) })
    }

    /// Starts a generation whose upload has these headers and tags. Its commit must also set [`Tags::XATTR`].
    pub async fn begin_tagged(
        &self,
        path: &GfsPath,
        attributes: &Attributes,
        condition: Condition,
        write_type: Option<WriteType>,
    ) -> files::Result<Draft> {
        let begin = |headers| {
            let write = WriteOptions { write_type, ..attributes.write_options() };
            Box::pin(self.files.begin(path, Begin { write, condition, headers: Some(headers) }))
        };
        match begin(attributes.write_headers()).await {
            // An earlier release finds the header invalid.
            Err(error)
                if !attributes.tags.0.is_empty()
                    && (is_unimplemented(&error) || error.kind() == ErrorKind::Invalid) =>
            {
                begin(attributes.headers.clone()).await
            }
            begun => begun,
        }
    }
}

fn key_of(object: &Entry) -> ObjectKey {
    ObjectKey { path: object.status.path.clone(), is_marker: object.status.folder }
}

fn or_known(tags: files::Result<Tags>, object: &Entry) -> S3Result<Tags> {
    tags.or_else(|error| if is_unimplemented(&error) { Ok(Attributes::of(object).tags) } else { Err(to_s3(error)) })
}

fn is_unimplemented(error: &files::FileError) -> bool {
    error.kind() == ErrorKind::Unimplemented
}
