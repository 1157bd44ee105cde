//! Turns a request's principal into the caller that journal entries record.

use meta::Caller;
use rpc::security::Superusers;
use types::{Principal, Proof};

pub struct Authority {
    pub superusers: Superusers,
    /// `goosefs.security.authorization.permission.enabled`
    pub enabled: bool,
}

impl Authority {
    /// Decides by the current settings whether `principal` is a superuser.
    pub fn caller(&self, principal: &Principal) -> Caller {
        let Principal { user, groups, proof } = principal;
        let superuser = !self.enabled || *proof == Proof::System || self.superusers.contains(user, groups);
        Caller { user: user.into(), groups: groups.iter().map(Into::into).collect(), superuser }
    }
}
