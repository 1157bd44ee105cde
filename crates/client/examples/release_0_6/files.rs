//! Opening objects, changes that can be stopped, edits, placeholders and restored directories.

use client::files::{Begin, Draft, Entry, Existing, Files, Lookup, MadeDirectory, ObjectKey, Opening};
use client::files::{Result, SessionId};
use client::{MakeDirectory, Remove};
use futures::future::BoxFuture;
use std::fmt::Debug;
use types::{FileId, GfsPath};

traits! { Opening: Clone, Eq, Debug; }

extensible_structs! { MadeDirectory: Sized { entry: Entry, has_remembered_rights: bool } }

functions! {
    impl Files {
        async fn open_object(self: &Self, key: &ObjectKey, options: Lookup, opening: Option<Opening>) -> Result<Entry>;
        async fn remove_unless(self: &Self, path: &GfsPath, options: Remove, stop: BoxFuture<'_, ()>) -> Result<()>;
        async fn rename_unless(
            self: &Self, from: &GfsPath, to: &GfsPath, existing: Existing, stop: BoxFuture<'_, ()>,
        ) -> Result<()>;
        async fn begin_edit(self: &Self, path: &GfsPath, base: FileId, options: Begin) -> Result<Draft>;
        async fn make_or_restore_directory(
            self: &Self, path: &GfsPath, options: MakeDirectory,
        ) -> Result<MadeDirectory>;
    }
    impl Draft {
        fn claim_for(self: &mut Self, session: SessionId);
    }
}

const _: &[Opening] = &[Opening::Status, Opening::Suffix, Opening::Range(0..u64::MAX), Opening::Refusal];
