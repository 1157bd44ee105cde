//! ACL entries and their text form, which is that of `setfacl` and `getfacl`.

use super::AclError;
use crate::Right;
use serde::{Deserialize, Serialize};
use std::fmt;

const NAME_BYTES_MAX: usize = 128;
/// A colon within a name. Parsers that do not know the escape pass it on as a part of the name.
const ESCAPED_COLON: &str = r"\x3a";

/// The access ACL decides permission checks. A directory's default ACL is inherited by its new entries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum AclScope {
    Access,
    Default,
}

/// The users that an entry applies to. POSIX fixes the variants and their order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum AclTag {
    Owner,
    User(String),
    OwningGroup,
    Group(String),
    Mask,
    Other,
}

impl AclTag {
    /// Returns the name of a named user or group.
    pub fn name(&self) -> Option<&str> {
        match self {
            AclTag::User(name) | AclTag::Group(name) => Some(name),
            AclTag::Owner | AclTag::OwningGroup | AclTag::Mask | AclTag::Other => None,
        }
    }

    /// Returns whether the mask limits an entry with this tag.
    pub fn is_masked(&self) -> bool {
        matches!(self, AclTag::User(_) | AclTag::OwningGroup | AclTag::Group(_))
    }

    pub(super) fn check_name(&self) -> Result<(), AclError> {
        let Some(name) = self.name() else { return Ok(()) };
        let is_reserved = |letter: char| letter.is_control() || letter == ',';
        let bytes = name.replace(':', ESCAPED_COLON).len();
        if !(1..=NAME_BYTES_MAX).contains(&bytes) || name.contains(is_reserved) || name.trim() != name {
            return Err(AclError::Name(name.chars().take(NAME_BYTES_MAX + 1).collect()));
        }
        Ok(())
    }
}

/// One entry of an ACL or of a change, such as `default:group:staff:r-x`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AclEntry {
    pub scope: AclScope,
    pub tag: AclTag,
    pub right: Right,
    /// The `X` of a change: also grant execute permission on directories, and on files that some entry may execute.
    pub conditional_execute: bool,
}

impl AclEntry {
    pub fn new(scope: AclScope, tag: AclTag, right: Right) -> AclEntry {
        AclEntry { scope, tag, right, conditional_execute: false }
    }

    /// Moves the entry to `scope`, as `setfacl -d` does.
    pub fn in_scope(self, scope: AclScope) -> AclEntry {
        AclEntry { scope, ..self }
    }

    /// Parses the argument of `setfacl -m` or `--set`, such as `u:ann:rw,d:g:staff:rX,o::0`.
    pub fn parse_list(spec: &str) -> Result<Vec<AclEntry>, AclError> {
        parse_each(spec, |text| {
            let entry = split(text).and_then(|(entry, permissions)| entry.with_permissions(permissions));
            entry.ok_or_else(|| AclError::Syntax(text.to_owned()))
        })
    }

    /// Parses the argument of `setfacl -x`, whose entries have no permissions.
    pub fn parse_removals(spec: &str) -> Result<Vec<AclEntry>, AclError> {
        parse_each(spec, |text| match split(text) {
            Some((entry, "")) => Ok(entry),
            _ => Err(AclError::RemovalSyntax(text.to_owned())),
        })
    }

    fn with_permissions(mut self, text: &str) -> Option<AclEntry> {
        if let [digit @ b'0'..=b'7'] = text.as_bytes() {
            return Some(AclEntry { right: Right::truncate(digit - b'0'), ..self });
        }
        for letter in text.chars() {
            match letter {
                'r' => self.right = self.right.and(Right::READ),
                'w' => self.right = self.right.and(Right::WRITE),
                'x' => self.right = self.right.and(Right::EXECUTE),
                'X' => self.conditional_execute = true,
                '-' => {}
                _ => return None,
            }
        }
        (!text.is_empty()).then_some(self)
    }
}

fn parse_each(spec: &str, parse: impl Fn(&str) -> Result<AclEntry, AclError>) -> Result<Vec<AclEntry>, AclError> {
    let texts = spec.strip_suffix(',').unwrap_or(spec).split(',');
    texts.map(|text| parse(text).and_then(|entry| entry.tag.check_name().map(|()| entry))).collect()
}

/// Splits the text into an entry without permissions and the text of the permissions.
fn split(text: &str) -> Option<(AclEntry, &str)> {
    let fields: Vec<&str> = text.splitn(5, ':').map(str::trim).collect();
    let (scope, fields) = match fields.as_slice() {
        ["d" | "default", rest @ ..] => (AclScope::Default, rest),
        all => (AclScope::Access, all),
    };
    let (tag, rest) = match fields {
        ["u" | "user", "", rest @ ..] => (AclTag::Owner, rest),
        ["u" | "user", name, rest @ ..] => (AclTag::User(name.replace(ESCAPED_COLON, ":")), rest),
        ["g" | "group", "", rest @ ..] => (AclTag::OwningGroup, rest),
        ["g" | "group", name, rest @ ..] => (AclTag::Group(name.replace(ESCAPED_COLON, ":")), rest),
        ["m" | "mask", "", rest @ ..] | ["m" | "mask", rest @ ..] => (AclTag::Mask, rest),
        ["o" | "other", "", rest @ ..] | ["o" | "other", rest @ ..] => (AclTag::Other, rest),
        _ => return None,
    };
    let permissions = rest.first().copied().unwrap_or_default();
    (rest.len() <= 1).then_some((AclEntry::new(scope, tag, Right::NONE), permissions))
}

impl fmt::Display for AclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.scope == AclScope::Default { "default:" } else { "" };
        let kind = match self.tag {
            AclTag::Owner | AclTag::User(_) => "user",
            AclTag::OwningGroup | AclTag::Group(_) => "group",
            AclTag::Mask => "mask",
            AclTag::Other => "other",
        };
        let name = self.tag.name().unwrap_or_default().replace(':', ESCAPED_COLON);
        let letters = self.right.letters();
        if self.conditional_execute {
            return write!(f, "{scope}{kind}:{name}:{}X", letters.strip_suffix('-').unwrap_or(letters));
        }
        write!(f, "{scope}{kind}:{name}:{letters}")
    }
}
