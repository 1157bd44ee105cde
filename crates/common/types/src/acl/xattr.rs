//! Linux's encoding of `system.posix_acl_access` and `system.posix_acl_default`: a 32-bit version, then for each entry a
//! 16-bit tag, 16 permission bits and a 32-bit id, all little-endian.

use super::{Acl, AclEntry, AclError, AclScope, AclTag};
use crate::Right;

const VERSION: [u8; 4] = [2, 0, 0, 0];
const ENTRY_BYTES: usize = 8;
const NO_ID: u32 = u32::MAX;

const OWNER: u8 = 0x01;
const USER: u8 = 0x02;
const OWNING_GROUP: u8 = 0x04;
const GROUP: u8 = 0x08;
const MASK: u8 = 0x10;
const OTHER: u8 = 0x20;

impl AclEntry {
    /// Encodes the result of [`Acl::entries`], sorted by tag and id. Omits the users and groups that have no id.
    pub fn to_xattr(
        entries: &[AclEntry],
        mut user_id: impl FnMut(&str) -> Option<u32>,
        mut group_id: impl FnMut(&str) -> Option<u32>,
    ) -> Vec<u8> {
        let mut rights = std::collections::BTreeMap::new();
        for entry in entries {
            let key = match &entry.tag {
                AclTag::Owner => Some((OWNER, NO_ID)),
                AclTag::User(name) => user_id(name).map(|id| (USER, id)),
                AclTag::OwningGroup => Some((OWNING_GROUP, NO_ID)),
                AclTag::Group(name) => group_id(name).map(|id| (GROUP, id)),
                AclTag::Mask => Some((MASK, NO_ID)),
                AclTag::Other => Some((OTHER, NO_ID)),
            };
            rights.extend(key.map(|key| (key, entry.right)));
        }
        let mut bytes = VERSION.to_vec();
        for ((tag, id), right) in rights {
            bytes.extend([tag, 0, right.bits(), 0]);
            bytes.extend(id.to_le_bytes());
        }
        bytes
    }

    /// Decodes the entries of an attribute. An attribute without entries asks to remove the ACL.
    pub fn from_xattr(
        bytes: &[u8],
        scope: AclScope,
        mut user_name: impl FnMut(u32) -> String,
        mut group_name: impl FnMut(u32) -> String,
    ) -> Result<Vec<AclEntry>, AclError> {
        let body = if bytes.is_empty() { bytes } else { bytes.strip_prefix(&VERSION).ok_or(AclError::Encoding)? };
        if body.len() > Acl::ENTRIES_MAX * ENTRY_BYTES {
            return Err(AclError::TooManyEntries);
        }
        let decode = |chunk: &[u8]| {
            let [tag, 0, bits, 0, id @ ..] = <[u8; ENTRY_BYTES]>::try_from(chunk).ok()? else { return None };
            let tag = match tag {
                OWNER => AclTag::Owner,
                USER => AclTag::User(user_name(u32::from_le_bytes(id))),
                OWNING_GROUP => AclTag::OwningGroup,
                GROUP => AclTag::Group(group_name(u32::from_le_bytes(id))),
                MASK => AclTag::Mask,
                OTHER => AclTag::Other,
                _ => return None,
            };
            Some(AclEntry::new(scope, tag, Right::from_bits(bits)?))
        };
        body.chunks(ENTRY_BYTES).map(decode).collect::<Option<Vec<_>>>().ok_or(AclError::Encoding)
    }
}
