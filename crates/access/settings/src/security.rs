//! Rejects settings that ask for a protection this release does not provide.
//!
//! Other unsupported settings only cause a warning. Ignoring one of these would leave data less protected than
//! configured.

use super::{Error, Role, Settings};

struct Protection {
    key: &'static str,
    /// The roles that would have to enforce the protection.
    roles: &'static [Role],
    /// Values that match the actual behaviour. Class names are listed without their package.
    accepted: &'static [&'static str],
    feature: &'static str,
}

const UNSUPPORTED: &[Protection] = &[
    Protection {
        key: "goosefs.security.authorization.permission.type",
        roles: &[Role::Master],
        accepted: &["SIMPLE", "DEFAULT", "POSIX"],
        feature: "custom authorization (Ranger)",
    },
    Protection {
        key: "goosefs.security.group.mapping.class",
        roles: &[Role::Master, Role::Worker],
        accepted: &["ShellBasedUnixGroupsMapping"],
        feature: "custom group mapping",
    },
    Protection {
        key: "goosefs.master.mount.table.root.readonly",
        roles: &[Role::Master],
        accepted: &["false"],
        feature: "a read-only root store (unlike `ns create --readonly`)",
    },
    Protection {
        key: "goosefs.security.login.impersonation.username",
        roles: &[Role::Client],
        accepted: &["_NONE_", "_HDFS_USER_"],
        feature: "impersonation",
    },
    Protection {
        key: "goosefs.user.client.transparent_acceleration.cosranger.enabled",
        roles: &[Role::Client],
        accepted: &["false"],
        feature: "COS Ranger authorization",
    },
];

/// Fails if a setting asks `role` for an unsupported protection.
pub fn check(settings: &Settings, role: Role) -> Result<(), Error> {
    for Protection { key, accepted, feature, .. } in UNSUPPORTED.iter().filter(|row| row.roles.contains(&role)) {
        let Some(value) = settings.text(key)? else { continue };
        let name = value.trim().rsplit('.').next().unwrap_or_default();
        if !accepted.iter().any(|accepted| accepted.eq_ignore_ascii_case(name)) {
            let reason = format!("{feature} is not supported; remove the setting to run without this protection");
            return Err(settings.unusable(key, reason));
        }
    }
    Ok(())
}
