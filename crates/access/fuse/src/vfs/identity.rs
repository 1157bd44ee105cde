//! The mount's own GooseFS user. With TLS, the credential decides it, so it can change while the mount runs.

use super::Vfs;
use crate::recovery::record::Identity;
use crate::recovery::{Change, Kind};
use crate::users::NOBODY;
use client::FileSystem;
use client::files::Entry;
use fuser::SessionACL;
use rpc::security::Role;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl Identity {
    /// Returns the identity of a client without a credential.
    pub fn claimed(fs: &FileSystem) -> Identity {
        Identity { user: fs.config().user.clone(), ..Identity::default() }
    }

    /// Asks the leader, if the client has a credential.
    pub async fn of(fs: &FileSystem) -> client::Result<Identity> {
        if !fs.security().dials_tls() {
            return Ok(Identity::claimed(fs));
        }
        let identity = Box::pin(fs.identity()).await?;
        Ok(Identity { user: identity.user, groups: identity.groups, role: identity.role })
    }

    fn has_role(&self, role: Role) -> bool {
        self.role.as_deref() == Some(role.name())
    }
}

impl Vfs {
    /// Looks the identity up again whenever the TLS mode or the credential changes.
    pub(super) async fn follow_identity(&self) {
        let mut known = None;
        loop {
            let generation = Some(self.fs.security().generation());
            if generation != known
                && let Ok(identity) = Identity::of(&self.fs).await
            {
                self.set_identity(identity);
                known = generation;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Also records the identity, because the next daemon may start while no master responds.
    pub fn set_identity(&self, identity: Identity) {
        self.records.write([Change::put(Kind::Identity, 0, &identity)]);
        *self.users.own.write() = identity;
    }

    /// Returns whether one local user has mounted with a credential, whose groups need not exist on this host.
    pub(super) fn is_personal(&self) -> bool {
        self.config.options.acl == SessionACL::Owner && self.users.own.read().role.is_some()
    }

    /// Returns the group id to show. On a personal mount, the user's files have the local user's group, unless they
    /// are in another of the user's groups that this host knows.
    pub(super) fn shown_gid(&self, Entry { status, .. }: &Entry) -> u32 {
        let (gid, is_personal) = (self.users.gid(&status.group), self.is_personal());
        let own = self.users.own.read();
        let is_own = is_personal && status.owner == own.user && (gid == NOBODY || !own.groups.contains(&status.group));
        drop(own);
        if is_own { self.users.own_gid } else { self.users.shown_gid(&status.group) }
    }

    /// Returns the client that finishes the work of a writer who has lost access since `open`. A mount certificate
    /// has no privileges of its own, so such a mount acts as the file's owner.
    pub fn substitute_writer(&self, entry: &Entry) -> FileSystem {
        if self.users.own.read().has_role(Role::Mount) { self.fs.as_user(&entry.status.owner) } else { self.fs.clone() }
    }
}
