//! Keeps the copy of a private file private, because S3 clients move an object by copying and deleting it.
//!
//! The copy is committed for its owner only, and then gets the source's rights. An interruption thus opens nothing.

use crate::call::Call;
use crate::error::{if_present, to_s3};
use client::Freshness;
use client::files::{self, Change, Entry, Lookup, Reason};
use meta::Access;
use s3s::{S3Result, s3_error};
use types::{AclAction, AclChange, AclScope, ErrorKind, GfsPath, Mode};

pub(crate) const OWNER_ONLY: Mode = Mode::new(0o600);
const KNOWN: Lookup = Lookup { freshness: Some(Freshness::KNOWN), headers: false, access: None };

impl Call {
    /// Returns the rights of a file that is for its owner only, or has fewer readers than its directory gives by default.
    pub async fn private_rights(&self, source: &Entry) -> S3Result<Option<Access>> {
        let own = access_of(source);
        if source.status.folder || own.is_public(types::Right::READ) {
            return Ok(None);
        }
        let directory = self.known_rights(&source.status.path.parent().unwrap_or_else(GfsPath::root)).await?;
        let default = directory.map(|directory| directory.of_loaded_child(false));
        let is_owner_only = own.mode.bits() & 0o077 == 0;
        let is_private = is_owner_only || default.is_none_or(|default| own.is_more_private_than(&default));
        Ok(is_private.then_some(own))
    }

    /// Closes the file that a copy replaces, if it has readers whom the `source` excludes. Returns the rights to give
    /// after the commit, or `None` if the target keeps its own.
    pub async fn close_target(&self, path: &GfsPath, source: Option<Access>) -> S3Result<Option<Access>> {
        let Some(source) = source else { return Ok(None) };
        let Some(target) = self.known_rights(path).await? else { return Ok(Some(source)) };
        if !source.is_more_private_than(&target) {
            return Ok(None);
        }
        match Box::pin(self.files.change(path, Change { mode: Some(OWNER_ONLY), ..Change::default() })).await {
            Ok(_) => Ok(Some(source)),
            Err(error) if error.reason() == Reason::NotOwner => Err(s3_error!(
                AccessDenied,
                "the source is private, but {path} has more readers and another owner; delete it first"
            )),
            Err(error) => Err(to_s3(error)),
        }
    }

    /// Gives a copy the group, mode and ACL of its source, and the owner too if the user is a superuser.
    pub async fn give_rights(&self, copy: &Entry, source: Access) -> files::Result<()> {
        let own = access_of(copy);
        let path = &copy.status.path;
        if own.owner != source.owner
            && let Err(error) =
                self.files.change(path, Change { owner: Some(source.owner.to_string()), ..Change::default() }).await
            && error.kind() != ErrorKind::Denied
        {
            return Err(error);
        }
        // The source's ACL would replace a default ACL that excludes some of its readers.
        let directory = self.files.entry_with(&path.parent().unwrap_or_else(GfsPath::root), KNOWN).await?;
        let has_default_acl = !directory.acl.extended_in(AclScope::Default).is_empty();
        let default = Access { owner: own.owner.clone(), ..access_of(&directory).of_loaded_child(false) };
        if has_default_acl && default.is_more_private_than(&source) {
            return Ok(());
        }
        // With another group, the same mode would admit other users.
        if own.group != source.group {
            self.files.change(path, Change { group: Some(source.group.into()), ..Change::default() }).await?;
        }
        if own.mode != source.mode || own.acl != source.acl {
            let change = AclChange::new(AclAction::Set, source.acl.entries(AclScope::Access, source.mode));
            self.files.change_acl(path, &change).await?;
        }
        Ok(())
    }

    async fn known_rights(&self, path: &GfsPath) -> S3Result<Option<Access>> {
        Ok(if_present(Box::pin(self.files.entry_with(path, KNOWN)).await)?.as_ref().map(access_of))
    }
}

fn access_of(entry: &Entry) -> Access {
    let status = &entry.status;
    Access {
        owner: status.owner.as_str().into(),
        group: status.group.as_str().into(),
        mode: status.mode,
        acl: entry.acl.clone(),
    }
}
