//! Decides which users have all permissions.

use super::Security;

/// The superuser that servers act as when they call each other. No credential can carry this name.
pub const CLUSTER_USER: &str = "goosefs:cluster";

/// The superusers of a server.
#[derive(Clone, Debug)]
pub struct Superusers {
    pub security: Security,
    /// The operating-system account that runs the server.
    pub account: String,
    pub supergroup: String,
}

impl Superusers {
    /// Returns whether a user is a superuser. The server's account is one only while authentication is optional, so that
    /// a credential that happens to carry its name gains nothing.
    pub fn contains(&self, user: &str, groups: &[String]) -> bool {
        (user == self.account && !self.security.is_required()) || self.is_listed(user, groups)
    }

    /// Returns whether a user is a superuser in every mode.
    pub fn is_listed(&self, user: &str, groups: &[String]) -> bool {
        user == CLUSTER_USER
            || groups.contains(&self.supergroup)
            || self.security.shared.state.load().sources.config.superusers.iter().any(|name| name == user)
    }
}
