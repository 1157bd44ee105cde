//! Roles, and the names that certificates may carry.

use crate::Error;
use std::fmt;

/// The name of a cluster whose operator has not chosen one.
pub const DEFAULT_CLUSTER: &str = "default";
/// User names with this prefix belong to the cluster itself. No credential can carry one.
pub const RESERVED_PREFIX: &str = "goosefs:";

pub(crate) const DOMAIN: &str = ".goosefs.internal";
const HOLDER_BYTES_MAX: usize = 256;
const LABEL_BYTES_MAX: usize = 63;

/// The part that a credential's holder plays in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Role {
    Master,
    Worker,
    /// An S3 gateway, which acts for ordinary users and reads their access keys.
    Gateway,
    /// A mount that acts for the ordinary users of its host.
    Mount,
    User,
}

impl Role {
    pub const ALL: [Role; 5] = [Role::Master, Role::Worker, Role::Gateway, Role::Mount, Role::User];

    pub fn name(self) -> &'static str {
        match self {
            Role::Master => "master",
            Role::Worker => "worker",
            Role::Gateway => "gateway",
            Role::Mount => "mount",
            Role::User => "user",
        }
    }

    pub fn from_name(name: &str) -> Option<Role> {
        Role::ALL.into_iter().find(|role| role.name() == name)
    }

    /// Returns the DNS name that grants this role in `cluster`.
    pub fn dns_name(self, cluster: &str) -> String {
        format!("{self}.{cluster}{DOMAIN}")
    }

    /// Splits a lower-case DNS name into a role and a cluster name.
    pub(crate) fn from_dns_name(name: &str) -> Option<(Role, &str)> {
        let (role, cluster) = name.strip_suffix(DOMAIN)?.split_once('.')?;
        Some((Role::from_name(role)?, cluster))
    }
}

impl fmt::Display for Role {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

/// Fails unless `name` is a lower-case DNS label.
pub fn check_cluster_name(name: &str) -> Result<(), Error> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if (1..=LABEL_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) && name.trim_matches('-') == name {
        return Ok(());
    }
    let why = "use 1 to 63 lower-case letters, digits and inner hyphens";
    Err(Error::BadName { what: "cluster name", name: name.to_owned(), why })
}

/// Fails unless a credential may be issued to `name`.
pub fn check_holder_name(name: &str) -> Result<(), Error> {
    let why = if !(1..=HOLDER_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
        "it must have 1 to 256 bytes and no control characters"
    } else if name.starts_with(RESERVED_PREFIX) {
        "names that begin with goosefs: are reserved"
    } else {
        return Ok(());
    };
    Err(Error::BadName { what: "user name", name: name[..name.floor_char_boundary(HOLDER_BYTES_MAX)].to_owned(), why })
}
