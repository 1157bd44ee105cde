//! Extended attributes. Only ACLs and the `user.` namespace are supported, which also hides GooseFS's own attributes.

use super::{Vfs, acl, utf8};
use crate::daemon::CONTROL_VARIABLE;
use crate::error::{Result, errno, inode_errno};
use crate::mount_table::{DAEMON_XATTR, FORGET_XATTR_PREFIX, LOST_WRITES_XATTR, SUPERVISOR_XATTR};
use crate::node::Link;
use crate::origin::{ORIGIN_XATTR, Origin};
use crate::process::Caller;
use crate::statistics::{STATE_XATTR, STATISTICS_XATTR, probe_cluster};
use crate::usage::USAGE_XATTR;
use client::files::XattrMode;
use fuser::{Errno, INodeNo};
use prost::Message;
use std::ffi::OsStr;
use std::os::unix::process::parent_id;
use types::GfsPath;

pub(super) const NAMESPACE: &str = "user.";

impl Vfs {
    pub async fn getxattr(&self, caller: Caller, id: INodeNo, name: &OsStr) -> Result<Vec<u8>> {
        if id == INodeNo::ROOT && name == DAEMON_XATTR {
            return Ok(format!("{} {}", std::process::id(), self.config.root).into_bytes());
        }
        if id == INodeNo::ROOT && name == SUPERVISOR_XATTR {
            let control = std::env::var(CONTROL_VARIABLE).ok().filter(|_| parent_id() == self.supervisor_pid);
            return Ok(format!("{} {}", self.supervisor_pid, control.ok_or(Errno::NO_XATTR)?).into_bytes());
        }
        if id == INodeNo::ROOT && name == LOST_WRITES_XATTR {
            return Ok(self.describe_lost_writes(caller).into_bytes());
        }
        if id == INodeNo::ROOT && name == STATE_XATTR {
            return Ok(probe_cluster(&self.fs).await.into());
        }
        if id == INodeNo::ROOT && name == STATISTICS_XATTR {
            let may_read = caller.uid == 0 || self.is_own_user(caller.uid);
            return may_read.then(|| self.metrics.statistics().encode_to_vec()).ok_or(Errno::EACCES);
        }
        if id == INodeNo::ROOT && name == USAGE_XATTR && self.is_own_user(caller.uid) {
            return self.tree_counter.attribute(&self.fs, &self.config.root);
        }
        if name == ORIGIN_XATTR {
            return Ok(Box::pin(self.origin(caller, id)).await?.encode());
        }
        if let Some(path) = name.to_str().and_then(|name| name.strip_prefix(FORGET_XATTR_PREFIX)) {
            Box::pin(self.forget_tree(&GfsPath::parse(path).map_err(errno)?)).await?;
            return Ok(Vec::new());
        }
        let scope = acl::scope_of(name);
        let may_be_permission_check = scope.is_some() && self.config.options.default_permissions;
        if !may_be_permission_check && let Ok(node) = self.nodes.get(id) {
            node.end_opener();
        }
        if let Some(scope) = scope {
            return self.get_acl(caller, id, scope).await;
        }
        let (name, node) = (supported(name)?, self.node(caller, id).await?);
        self.refresh(&self.client(caller), &node).await?;
        node.entry().status.xattr.get(name).cloned().ok_or(Errno::NO_XATTR)
    }

    /// Needs no master for the root, so that a cluster that is down can be diagnosed.
    async fn origin(&self, caller: Caller, id: INodeNo) -> Result<Origin> {
        let path = if id == INodeNo::ROOT {
            self.config.root.clone()
        } else {
            let node = self.node(caller, id).await?;
            self.locate(&self.client(caller), &node).await?
        };
        Ok(Origin { path, settings: self.config.cluster_settings.clone() })
    }

    /// Returns the names, each terminated by NUL.
    pub async fn listxattr(&self, caller: Caller, id: INodeNo) -> Result<Vec<u8>> {
        let node = self.node(caller, id).await?;
        self.refresh(&self.client(caller), &node).await?;
        node.end_opener();
        let entry = node.entry();
        let names = entry.status.xattr.keys().filter(|name| name.starts_with(NAMESPACE) && !name.contains('\0'));
        let names = names.map(String::as_str).chain(acl::xattr_names(&entry));
        Ok(names.flat_map(|name| name.bytes().chain([0])).collect())
    }

    /// Sets an attribute, or removes it if `value` is `None`.
    pub async fn change_xattr(
        &self,
        caller: Caller,
        id: INodeNo,
        name: &OsStr,
        value: Option<(&[u8], XattrMode)>,
    ) -> Result<()> {
        if let Some(scope) = acl::scope_of(name) {
            let value = value.map(|(value, _)| value).unwrap_or_default();
            return Box::pin(self.set_acl(caller, id, scope, value)).await;
        }
        let (name, node) = (supported(name)?, self.node(caller, id).await?);
        let _content = node.content.write().await;
        if node.link() != Link::Current {
            return Err(Errno::ESTALE);
        }
        let fs = self.client(caller);
        let (path, files) = (self.locate(&fs, &node).await?, self.files_for_change(caller));
        let changed = match value {
            Some((value, mode)) => files.set_xattr(&path, name, value, mode).await,
            None => files.remove_xattr(&path, name).await,
        };
        node.invalidate();
        changed.map_err(inode_errno)
    }
}

fn supported(name: &OsStr) -> Result<&str> {
    Some(utf8(name)?).filter(|name| name.starts_with(NAMESPACE)).ok_or(Errno::EOPNOTSUPP)
}
