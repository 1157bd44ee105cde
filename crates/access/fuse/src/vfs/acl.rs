//! ACLs as the extended attributes `system.posix_acl_access` and `system.posix_acl_default`.
//!
//! The kernel also reads them for its permission checks, and forgets them whenever it renews a node's attributes. They
//! therefore come from the entry that gave it those attributes, without a request to the master.

use super::Vfs;
use crate::error::{Result, inode_errno};
use crate::node::{Link, Node};
use crate::process::Caller;
use client::files::{Change, Entry};
use fuser::{Errno, INodeNo};
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use types::{AclAction, AclChange, AclError, AclScope, ErrorKind};

const ACCESS_XATTR: &str = "system.posix_acl_access";
const DEFAULT_XATTR: &str = "system.posix_acl_default";
/// How long an ACL outlasts the attributes, so that a read which follows a `stat` needs no request.
const GRACE: Duration = Duration::from_secs(1);

/// Returns the ACL that an extended attribute stands for.
pub(super) fn scope_of(name: &OsStr) -> Option<AclScope> {
    match name.to_str()? {
        ACCESS_XATTR => Some(AclScope::Access),
        DEFAULT_XATTR => Some(AclScope::Default),
        _ => None,
    }
}

/// Returns the names of the attributes for an entry's ACLs.
pub(super) fn xattr_names(entry: &Entry) -> impl Iterator<Item = &str> {
    let is_present = |name: &&str| scope_of(OsStr::new(name)).is_some_and(|scope| entry.acl.has(scope));
    [ACCESS_XATTR, DEFAULT_XATTR].into_iter().filter(is_present)
}

impl Vfs {
    pub(super) async fn get_acl(&self, caller: Caller, id: INodeNo, scope: AclScope) -> Result<Vec<u8>> {
        // The kernel would follow an ACL instead of the shown mode.
        if self.config.options.replaces_modes() {
            return Err(Errno::NO_XATTR);
        }
        let node = self.node(caller, id).await?;
        let timeout = self.config.options.attr_timeout(&node.entry()).saturating_add(GRACE);
        if node.state.lock().valid_for(timeout).is_zero() {
            self.renew_attributes(caller, &node).await?;
        }
        let entry = node.entry();
        let for_caller = match scope {
            AclScope::Access => self.acl_for_caller(caller, id, &entry).await?,
            AclScope::Default => None,
        };
        let stored = || entry.acl.has(scope).then(|| entry.acl.entries(scope, entry.status.mode));
        Ok(self.users.encode_acl(&for_caller.or_else(stored).ok_or(Errno::NO_XATTR)?))
    }

    /// Replaces an ACL, or removes it if `value` has no entries. After `EOPNOTSUPP`, programs fall back to `chmod`.
    pub(super) async fn set_acl(&self, caller: Caller, id: INodeNo, scope: AclScope, value: &[u8]) -> Result<()> {
        let node = self.node(caller, id).await?;
        let _content = node.content.write().await;
        if node.link() == Link::Unlinked || self.config.options.replaces_modes() {
            return Err(Errno::EOPNOTSUPP);
        }
        let fs = self.client(caller);
        if id == INodeNo::ROOT {
            node.invalidate();
            self.refresh(&fs, &node).await?;
        }
        let entry = self.locate_entry(&fs, &node).await?;
        let status = &entry.status;
        let entries = self.users.decode_acl(caller.uid, value, scope, &entry.acl).map_err(acl_errno)?;
        let action = match scope {
            _ if !entries.is_empty() => AclAction::Set,
            _ if !entry.acl.has(scope) => return Ok(()),
            AclScope::Access => AclAction::RemoveAccess,
            AclScope::Default => AclAction::RemoveDefault,
        };
        let change = AclChange::new(action, entries);
        let (mode, acl) = change.apply(status.mode, &entry.acl, status.folder).map_err(acl_errno)?;
        let files = self.files_for_change(caller);
        // `cp -p` and `sed -i` set a plain mode as an ACL of three entries, which needs no master with ACLs.
        let changed = if acl.is_empty() && entry.acl.is_empty() {
            files.change(&status.path, Change { mode: Some(mode), ..Change::default() }).await
        } else {
            files.change_acl(&status.path, &change).await
        };
        match changed {
            Ok(entry) => self.follow_acl_change(&node, entry),
            Err(error) if error.kind() == ErrorKind::Unimplemented => return Err(Errno::EOPNOTSUPP),
            Err(error) => return Err(inode_errno(error)),
        }
        Ok(())
    }

    fn follow_acl_change(&self, node: &Node, entry: Entry) {
        if !node.update(&Arc::new(entry), Instant::now()) {
            node.invalidate();
        }
        // Unless it checks ACLs, the kernel does not expect a new mode.
        self.kernel.invalidate_attributes(node.id);
        self.records.save_attributes(node);
    }
}

fn acl_errno(error: AclError) -> Errno {
    tracing::debug!(%error, "refusing an ACL");
    if error == AclError::TooManyEntries { Errno::ENOSPC } else { Errno::EINVAL }
}
