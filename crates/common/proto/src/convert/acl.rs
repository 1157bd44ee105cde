//! ACLs in `FileInfo`, and changes to them in the official and native protocols.

use super::{WireError, known, needed};
use crate::admin::acl_change::Action;
use crate::grpc::file::{FileInfo, PAcl, PAclAction, PAclEntry, PAclEntryType, SetAclAction, SetAclPRequest};
use types::{Acl, AclAction, AclChange, AclEntry, AclScope, AclTag, Mode, Right};

/// Sets `acl` and `defaultAcl`, each only if the entry has that ACL. `info` must already have its owner and group.
pub fn add_to_info(info: &mut FileInfo, mode: Mode, acl: &Acl) {
    if acl.is_empty() {
        return;
    }
    let encode = |scope, mode: Mode| PAcl {
        owner: info.owner.clone(),
        owning_group: info.group.clone(),
        entries: acl.entries(scope, mode).into_iter().map(entry_to_wire).collect(),
        mode: Some(i32::from(mode.bits() & 0o777)),
        is_default: Some(scope == AclScope::Default),
        is_default_empty: Some(false),
    };
    let access = acl.has(AclScope::Access).then(|| encode(AclScope::Access, mode));
    let default = acl.default_mode().map(|mode| encode(AclScope::Default, mode));
    info.acl = access;
    info.default_acl = default;
}

/// Decodes `acl` and `defaultAcl`. Allocates nothing if both are absent.
pub fn from_info(info: &FileInfo) -> Result<Acl, WireError> {
    let entries = info.acl.iter().chain(&info.default_acl).flat_map(|acl| &acl.entries);
    entries.map(entry_from_wire).collect::<Result<Vec<_>, _>>().map(Acl::from_entries)
}

pub fn change_to_wire(change: &AclChange) -> crate::admin::AclChange {
    let action = match change.action {
        AclAction::Set => Action::Set,
        AclAction::Modify => Action::Modify,
        AclAction::Remove => Action::Remove,
        AclAction::RemoveAll => Action::RemoveAll,
        AclAction::RemoveDefault => Action::RemoveDefault,
        AclAction::RemoveAccess => Action::RemoveAccess,
    };
    let entries = change.entries.iter().map(ToString::to_string).collect();
    crate::admin::AclChange { action: action.into(), entries, keeps_mask: change.keeps_mask }
}

pub fn change_from_wire(wire: &crate::admin::AclChange) -> Result<AclChange, WireError> {
    let action = match known(wire.action, "the action of an ACL change")? {
        Action::Set => AclAction::Set,
        Action::Modify => AclAction::Modify,
        Action::Remove => AclAction::Remove,
        Action::RemoveAll => AclAction::RemoveAll,
        Action::RemoveDefault => AclAction::RemoveDefault,
        Action::RemoveAccess => AclAction::RemoveAccess,
    };
    let mut change = AclChange::new(action, Vec::new());
    change.keeps_mask = wire.keeps_mask;
    for text in &wire.entries {
        let parsed = if text.contains(',') { None } else { AclEntry::parse_list(text).ok() };
        let invalid = || WireError::BadText { what: "valid ACL entry", text: text.chars().take(200).collect() };
        change.entries.extend(parsed.ok_or_else(invalid)?);
    }
    Ok(change)
}

/// Decodes the change that the official `SetAcl` asks for.
pub fn change_from_official(request: &SetAclPRequest) -> Result<AclChange, WireError> {
    let action = match known(request.action.unwrap_or_default(), "the action of an ACL change")? {
        SetAclAction::Replace => AclAction::Set,
        SetAclAction::Modify => AclAction::Modify,
        SetAclAction::Remove => AclAction::Remove,
        SetAclAction::RemoveAll => AclAction::RemoveAll,
        SetAclAction::RemoveDefault => AclAction::RemoveDefault,
    };
    Ok(AclChange::new(action, request.entries.iter().map(entry_from_wire).collect::<Result<_, _>>()?))
}

fn entry_to_wire(entry: AclEntry) -> PAclEntry {
    let right = entry.right;
    let actions = [PAclAction::Read, PAclAction::Write, PAclAction::Execute];
    let actions = actions.into_iter().filter(|action| right.contains(right_of(*action))).map(i32::from).collect();
    let is_default = Some(entry.scope == AclScope::Default);
    let (kind, subject) = match entry.tag {
        AclTag::Owner => (PAclEntryType::Owner, None),
        AclTag::User(name) => (PAclEntryType::NamedUser, Some(name)),
        AclTag::OwningGroup => (PAclEntryType::OwningGroup, None),
        AclTag::Group(name) => (PAclEntryType::NamedGroup, Some(name)),
        AclTag::Mask => (PAclEntryType::Mask, None),
        AclTag::Other => (PAclEntryType::Other, None),
    };
    PAclEntry { r#type: Some(kind.into()), subject, actions, is_default }
}

fn entry_from_wire(wire: &PAclEntry) -> Result<AclEntry, WireError> {
    let name = || needed(wire.subject.clone(), "the subject of a named ACL entry");
    let tag = match known(wire.r#type.unwrap_or_default(), "the type of an ACL entry")? {
        PAclEntryType::Owner => AclTag::Owner,
        PAclEntryType::NamedUser => AclTag::User(name()?),
        PAclEntryType::OwningGroup => AclTag::OwningGroup,
        PAclEntryType::NamedGroup => AclTag::Group(name()?),
        PAclEntryType::Mask => AclTag::Mask,
        PAclEntryType::Other => AclTag::Other,
    };
    let mut right = Right::NONE;
    for action in &wire.actions {
        right = right.and(right_of(known(*action, "a permission of an ACL entry")?));
    }
    Ok(AclEntry::new(if wire.is_default() { AclScope::Default } else { AclScope::Access }, tag, right))
}

fn right_of(action: PAclAction) -> Right {
    match action {
        PAclAction::Read => Right::READ,
        PAclAction::Write => Right::WRITE,
        PAclAction::Execute => Right::EXECUTE,
    }
}
