//! The rules of `setfacl`, and fuzz tests of the text and attribute parsers.

use super::AclAction::{Modify, Remove, RemoveAccess, RemoveAll, RemoveDefault, Set};
use super::*;
use testkit::fuzz::fuzz;

const MASKED: &str = "user::rw-,user:ann:rwx,group::rw-,mask::r-x,other::---";
/// `user::rw-,user:1000:r--,group::r--,mask::r--,other::---`
const XATTR: &[u8] = b"\x02\0\0\0\x01\0\x06\0\xff\xff\xff\xff\x02\0\x04\0\xe8\x03\0\0\x04\0\x04\0\xff\xff\xff\xff\
                       \x10\0\x04\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";

fn change(action: AclAction, spec: &str) -> AclChange {
    let entries = match action {
        Set | Modify => AclEntry::parse_list(spec).unwrap(),
        Remove => AclEntry::parse_removals(spec).unwrap(),
        RemoveAll | RemoveAccess | RemoveDefault => Vec::new(),
    };
    AclChange::new(action, entries)
}

fn text(entries: &[AclEntry]) -> String {
    entries.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn all_entries(mode: Mode, acl: &Acl) -> Vec<AclEntry> {
    [acl.entries(AclScope::Access, mode), acl.entries(AclScope::Default, mode)].concat()
}

/// Applies `next` to a directory that has the ACL `before`.
fn after(before: &str, next: &AclChange) -> Result<String, AclError> {
    let (mode, acl) = change(Set, before).apply(Mode::new(0), &Acl::EMPTY, true).unwrap();
    next.apply(mode, &acl, true).map(|(mode, acl)| text(&all_entries(mode, &acl)))
}

#[test]
fn the_mask_is_recalculated_unless_it_is_given_or_kept() {
    let kept = AclChange { keeps_mask: true, ..change(Modify, "u:ann:w") };
    for (next, expected) in [
        (change(Modify, "u:ann:w"), "user::rw-,user:ann:-w-,group::rw-,mask::rw-,other::---"),
        (change(Modify, "u:ann:w,m:1"), "user::rw-,user:ann:-w-,group::rw-,mask::--x,other::---"),
        (kept, "user::rw-,user:ann:-w-,group::rw-,mask::r-x,other::---"),
        (change(Remove, "u:ann"), "user::rw-,group::rw-,mask::rw-,other::---"),
        (change(Remove, "u:ann,m::"), "user::rw-,group::rw-,other::---"),
        (change(RemoveAll, ""), "user::rw-,group::r--,other::---"),
        (change(RemoveAccess, ""), "user::rw-,group::r-x,other::---"),
        (change(RemoveDefault, ""), MASKED),
    ] {
        assert_eq!(after(MASKED, &next).unwrap(), expected, "{next}");
    }
}

#[test]
fn a_default_acl_takes_its_missing_entries_from_the_access_acl() {
    let default = "default:user::rw-,default:group::rw-,default:group:hr:r-x,default:mask::rwx,default:other::---";
    assert_eq!(after(MASKED, &change(Set, "d:g:hr:rX")).unwrap(), format!("{MASKED},{default}"));
}

#[test]
fn invalid_acls_are_refused() {
    assert_eq!(after(MASKED, &change(Set, "u:ann:r")), Err(AclError::MissingEntry));
    assert_eq!(after(MASKED, &change(Remove, "m::")), Err(AclError::MissingMask));
    assert_eq!(change(Modify, "d:o::r").apply(Mode::new(0), &Acl::EMPTY, false), Err(AclError::NotDirectory));
    let users = |count: usize| (0..count).map(|number| format!("u:{number}:r")).collect::<Vec<_>>().join(",");
    assert!(after(MASKED, &change(Modify, &users(27))).is_ok());
    assert_eq!(after(MASKED, &change(Modify, &users(28))), Err(AclError::TooManyEntries));
    for spec in ["", "u:ann", "u:ann:q", "u:ann:8", "o:ann:r", "x::r", "u:a\nb:r", "d:u:ann:r:r"] {
        assert!(AclEntry::parse_list(spec).is_err(), "{spec:?}");
    }
    assert!(AclEntry::parse_removals("u:ann:r").is_err());
}

fn decode(bytes: &[u8]) -> Result<Vec<AclEntry>, AclError> {
    AclEntry::from_xattr(bytes, AclScope::Access, |id| id.to_string(), |id| id.to_string())
}

fn encode(entries: &[AclEntry]) -> Vec<u8> {
    AclEntry::to_xattr(entries, |name| name.parse().ok(), |name| name.parse().ok())
}

#[test]
fn attributes_have_the_encoding_of_linux() {
    let entries = decode(XATTR).unwrap();
    assert_eq!(text(&entries), "user::rw-,user:1000:r--,group::r--,mask::r--,other::---");
    assert_eq!(encode(&entries), XATTR);
}

#[test]
fn fuzz_acl_spec() {
    fuzz("acl_spec", &[MASKED, r"d:g:h\x3ar:rX,o:5", "u:ann,d:m"].map(|spec| spec.as_bytes().to_vec()), |bytes| {
        let spec = String::from_utf8_lossy(bytes);
        let Ok(entries) = AclEntry::parse_list(&spec).or_else(|_| AclEntry::parse_removals(&spec)) else { return };
        assert_eq!(AclEntry::parse_list(&text(&entries)).as_ref(), Ok(&entries));
        let Ok((mode, acl)) = AclChange::new(Modify, entries).apply(Mode::new(0o750), &Acl::EMPTY, true) else {
            return;
        };
        let restore = AclChange::new(Set, all_entries(mode, &acl));
        assert_eq!(restore.apply(Mode::new(0), &Acl::EMPTY, true), Ok((mode, acl)));
    });
}

#[test]
fn fuzz_acl_xattr() {
    fuzz("acl_xattr", &[XATTR.to_vec()], |bytes| {
        let Ok(entries) = decode(bytes) else { return };
        let sorted = encode(&entries);
        assert_eq!(encode(&decode(&sorted).unwrap()), sorted);
    });
}
