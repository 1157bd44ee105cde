//! Translates the names in ACLs.
//!
//! `setfacl` reads an ACL and writes all of it back, so each name needs an id of its own. A name that has none on this
//! host gets a placeholder id. That is a hash of the name, so all mounts and their later daemons agree on it.

use super::Users;
use parking_lot::Mutex;
use std::cell::Cell;
use std::collections::HashMap;
use std::ops::Range;
use types::{Acl, AclEntry, AclError, AclScope};

/// Above the ids of accounts and containers, and below the special ones such as `(uid_t) -2`.
const PLACEHOLDER_IDS: Range<u32> = 4_000_000_000..4_200_000_000;
const NAMES_MAX: usize = 16_384;

/// The names of recent placeholder ids, with which an ACL can be copied to another file. `None` marks a collision.
#[derive(Default)]
pub(super) struct Placeholders(Mutex<HashMap<u32, Option<String>>>);

impl Users {
    pub fn encode_acl(&self, entries: &[AclEntry]) -> Vec<u8> {
        AclEntry::to_xattr(entries, |name| Some(self.acl_uid(name)), |name| Some(self.acl_gid(name)))
    }

    /// Decodes an attribute that is to replace part of `current`. Fails if a placeholder id has no certain name.
    pub fn decode_acl(&self, value: &[u8], scope: AclScope, current: &Acl) -> Result<Vec<AclEntry>, AclError> {
        // The caller may have read the ACL from an earlier daemon.
        self.encode_acl(current.extended());
        let unknown = Cell::new(None);
        let name = |id: u32, host_name: fn(&Users, u32) -> String| {
            if !PLACEHOLDER_IDS.contains(&id) {
                return host_name(self, id);
            }
            self.placeholders.name(id).unwrap_or_else(|| {
                unknown.set(Some(id));
                String::new()
            })
        };
        let entries =
            AclEntry::from_xattr(value, scope, |id| name(id, Users::user_name), |id| name(id, Users::group_name));
        unknown.get().map_or(entries, |id| Err(AclError::Name(id.to_string())))
    }

    fn acl_uid(&self, name: &str) -> u32 {
        let uid = self.uid(name);
        if uid != u32::MAX && self.user_name(uid) == name { uid } else { self.placeholders.id(name) }
    }

    /// Returns the id that stands for a group in ACLs.
    pub fn acl_gid(&self, name: &str) -> u32 {
        let gid = self.gid(name);
        if gid != u32::MAX && self.group_name(gid) == name { gid } else { self.placeholders.id(name) }
    }
}

impl Placeholders {
    fn id(&self, name: &str) -> u32 {
        // FNV-1a. Archives contain these ids, so the function must not change.
        let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        let id = PLACEHOLDER_IDS.start + hash % (PLACEHOLDER_IDS.end - PLACEHOLDER_IDS.start);
        let mut names = self.0.lock();
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        let known = names.entry(id).or_insert_with(|| Some(name.to_owned()));
        if known.as_deref() != Some(name) {
            *known = None;
        }
        id
    }

    fn name(&self, id: u32) -> Option<String> {
        self.0.lock().get(&id).cloned().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_id_has_no_name_once_two_names_share_it() {
        let placeholders = Placeholders::default();
        let id = placeholders.id("costarring");
        assert_eq!(placeholders.name(id).as_deref(), Some("costarring"));
        assert_eq!(placeholders.id("liquid"), id);
        assert_eq!(placeholders.name(id), None);
    }
}
