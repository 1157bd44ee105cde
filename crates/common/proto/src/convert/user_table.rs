//! The part of the user table that workers need.

use crate::internal as wire;
use types::UserTable;

pub fn to_wire(table: &UserTable) -> wire::UserTable {
    let memberships =
        table.memberships.clone().into_iter().map(|(user, groups)| wire::UserMemberships { user, groups });
    wire::UserTable {
        version: table.version,
        memberships: memberships.collect(),
        disabled: table.disabled.iter().cloned().collect(),
    }
}

pub fn from_wire(message: wire::UserTable) -> UserTable {
    let mut table = UserTable::default();
    table.version = message.version;
    table.memberships = message.memberships.into_iter().map(|row| (row.user, row.groups)).collect();
    table.disabled = message.disabled.into_iter().collect();
    table
}
