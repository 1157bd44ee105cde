//! Translates the names in ACLs, and the owners that this host lacks.
//!
//! `setfacl`, `sed -i` and `cp -a` write back the ids that they have read, so each name needs an id of its own. A name
//! that has none on this host gets a placeholder id. That is a hash of the name, so all mounts and their later daemons
//! agree on it.

use super::{NOBODY, Users};
use parking_lot::Mutex;
use std::cell::Cell;
use std::collections::HashMap;
use std::ops::Range;
use types::{Acl, AclEntry, AclError, AclScope, AclTag, Right};

/// Above the ids of accounts and containers, and below the special ones such as `(uid_t) -2`.
const PLACEHOLDER_IDS: Range<u32> = 4_000_000_000..4_200_000_000;
const NAMES_MAX: usize = 16_384;
/// An entry with this prefix before a user's name marks that user's entry as shown, but not stored.
const MARKER_PREFIX: &str = "goosefs-groups-of-";

/// The names of recent placeholder ids, with which an ACL can be copied to another file. `None` marks a collision.
#[derive(Default)]
pub(super) struct Placeholders(Mutex<HashMap<u32, Option<String>>>);

impl Users {
    pub fn shown_uid(&self, owner: &str) -> u32 {
        let uid = self.uid(owner);
        if self.needs_placeholder(owner, uid) { self.acl_uid(owner) } else { uid }
    }

    pub fn shown_gid(&self, group: &str) -> u32 {
        let gid = self.gid(group);
        if self.needs_placeholder(group, gid) { self.acl_gid(group) } else { gid }
    }

    /// Returns the owner that a `chown` to `uid` stores, or `None` for a placeholder id without a certain name.
    pub fn changed_owner(&self, current: &str, uid: u32) -> Option<String> {
        let is_kept = self.uid(current) == NOBODY && self.shown_uid(current) == uid;
        if is_kept { Some(current.to_owned()) } else { self.name_of(uid, Users::user_name) }
    }

    /// Like [`Users::changed_owner`], for the group.
    pub fn changed_group(&self, current: &str, gid: u32) -> Option<String> {
        let is_kept = self.gid(current) == NOBODY && self.shown_gid(current) == gid;
        if is_kept { Some(current.to_owned()) } else { self.name_of(gid, Users::group_name) }
    }

    /// Returns an entry without permissions that makes [`Users::decode_acl`] drop the entry of the user `uid`.
    pub fn marker(&self, uid: u32) -> Option<AclEntry> {
        let tag = AclTag::User(format!("{MARKER_PREFIX}{}", self.user_name(uid)));
        self.has_all_ids.then(|| AclEntry::new(AclScope::Access, tag, Right::truncate(0)))
    }

    pub fn encode_acl(&self, entries: &[AclEntry]) -> Vec<u8> {
        AclEntry::to_xattr(entries, |name| Some(self.acl_uid(name)), |name| Some(self.acl_gid(name)))
    }

    /// Decodes an attribute that is to replace part of `current`. Fails if a placeholder id has no certain name.
    pub fn decode_acl(
        &self,
        caller_uid: u32,
        value: &[u8],
        scope: AclScope,
        current: &Acl,
    ) -> Result<Vec<AclEntry>, AclError> {
        // The caller may have read the ACL from an earlier daemon.
        self.encode_acl(current.extended());
        self.encode_acl(self.marker(caller_uid).as_slice());
        let unknown = Cell::new(None);
        let name = |id: u32, host_name: fn(&Users, u32) -> String| {
            self.name_of(id, host_name).unwrap_or_else(|| {
                unknown.set(Some(id));
                String::new()
            })
        };
        let entries =
            AclEntry::from_xattr(value, scope, |id| name(id, Users::user_name), |id| name(id, Users::group_name));
        unknown.get().map_or(entries.map(without_marked), |id| Err(AclError::Name(id.to_string())))
    }

    fn needs_placeholder(&self, name: &str, id: u32) -> bool {
        id == NOBODY && self.has_all_ids && name.parse() != Ok(NOBODY)
    }

    fn name_of(&self, id: u32, host_name: fn(&Users, u32) -> String) -> Option<String> {
        if PLACEHOLDER_IDS.contains(&id) { self.placeholders.name(id) } else { Some(host_name(self, id)) }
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

/// Removes a marker, the entry that it marks, and a mask that only those two needed.
fn without_marked(mut entries: Vec<AclEntry>) -> Vec<AclEntry> {
    let marked = entries.iter().find_map(|entry| {
        let AclTag::User(name) = &entry.tag else { return None };
        Some([AclTag::User(name.strip_prefix(MARKER_PREFIX)?.to_owned()), entry.tag.clone()])
    });
    let Some(marked) = marked else { return entries };
    entries.retain(|entry| !marked.contains(&entry.tag));
    let right_of = |tag: AclTag| entries.iter().find(|entry| entry.tag == tag).map(|entry| entry.right);
    let has_names = entries.iter().any(|entry| matches!(entry.tag, AclTag::User(_) | AclTag::Group(_)));
    if !has_names && right_of(AclTag::Mask) == right_of(AclTag::OwningGroup) {
        entries.retain(|entry| entry.tag != AclTag::Mask);
    }
    entries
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
