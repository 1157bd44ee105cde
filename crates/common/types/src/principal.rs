//! Caller identity, permissions and mode bits.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The way in which a principal was authenticated.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Proof {
    /// The identity was not checked: the server uses NOSASL, or the request came on an unknown channel and its method
    /// tolerates that.
    Assumed,
    /// The client stated its own name (SIMPLE).
    Claimed,
    /// The caller is part of the cluster: a worker with the cluster's token, or the master acting on its own behalf.
    System,
    /// Like `Claimed`, but the groups come from a proxy user, an OIDC token or a job instead of the server's mapping.
    Asserted,
}

/// The identity of a caller: the user, the user's groups according to the master's operating system, and the
/// authentication method.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Principal {
    pub user: String,
    pub groups: Vec<String>,
    pub proof: Proof,
}

impl Principal {
    /// Returns the principal of the cluster itself, which passes every permission check.
    pub fn system() -> Principal {
        Principal { user: String::new(), groups: Vec::new(), proof: Proof::System }
    }
    /// Returns whether the principal has all permissions. That holds for the cluster itself, the superuser and members
    /// of the supergroup.
    pub fn is_superuser(&self, superuser: &str, supergroup: &str) -> bool {
        self.proof == Proof::System || self.user == superuser || self.groups.iter().any(|group| group == supergroup)
    }
    /// Returns the primary group, which new inodes receive. It is empty if the user has no known group.
    pub fn group(&self) -> &str {
        self.groups.first().map_or("", String::as_str)
    }
}

/// A set of POSIX permissions on an inode: read, write and execute.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Right(u8);

impl Right {
    pub const NONE: Right = Right(0);
    pub const EXECUTE: Right = Right(1);
    pub const WRITE: Right = Right(2);
    pub const READ: Right = Right(4);
    pub const fn and(self, other: Right) -> Right {
        Right(self.0 | other.0)
    }
    /// Returns the rwx bits as a number from 0 to 7.
    pub const fn bits(self) -> u8 {
        self.0
    }
    pub fn from_bits(bits: u8) -> Option<Right> {
        (bits <= 7).then_some(Right(bits))
    }
    /// Returns the permissions in the lowest three bits.
    pub const fn truncate(bits: u8) -> Right {
        Right(bits & 7)
    }
    pub const fn contains(self, other: Right) -> bool {
        self.0 & other.0 == other.0
    }
    /// Returns the permissions as in `r-x`.
    pub fn letters(self) -> &'static str {
        ["---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"][usize::from(self.0 & 7)]
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = [(Right::READ, "read"), (Right::WRITE, "write"), (Right::EXECUTE, "execute")];
        let granted: Vec<_> = names.iter().filter(|(right, _)| self.0 & right.0 != 0).map(|(_, name)| *name).collect();
        f.write_str(&granted.join(" and "))
    }
}

/// Permission bits, 0 to 0o7777.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Mode(u16);

impl Mode {
    pub const fn new(bits: u16) -> Mode {
        Mode(bits & 0o7777)
    }
    pub const fn bits(self) -> u16 {
        self.0
    }
    /// Returns the owner's rwx bits as a number from 0 to 7. [`Mode::group`] and [`Mode::other`] do so for the other
    /// classes.
    pub fn owner(self) -> u8 {
        rwx_bits(self.0 >> 6)
    }
    pub fn group(self) -> u8 {
        rwx_bits(self.0 >> 3)
    }
    pub fn other(self) -> u8 {
        rwx_bits(self.0)
    }
    /// Returns whether the sticky bit (01000) is set. With it, only the owner of an entry or of the directory may
    /// remove or rename the entry.
    pub fn is_sticky(self) -> bool {
        self.0 & 0o1000 != 0
    }
}

fn rwx_bits(bits: u16) -> u8 {
    u8::try_from(bits & 7).expect("three bits fit in a u8")
}

/// Formats the mode as in `rwxr-xr-x`, with `t` or `T` for the sticky bit.
impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::with_capacity(9);
        for (bits, flag, letter) in
            [(self.owner(), 0o4000, 's'), (self.group(), 0o2000, 's'), (self.other(), 0o1000, 't')]
        {
            text.push_str(Right::truncate(bits).letters());
            if self.bits() & flag != 0 {
                let is_executable = text.pop() == Some('x');
                text.push(if is_executable { letter } else { letter.to_ascii_uppercase() });
            }
        }
        f.write_str(&text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_print_as_ls_does() {
        assert_eq!(Mode::new(0o644).to_string(), "rw-r--r--");
        assert_eq!(Mode::new(0o6670).to_string(), "rwSrws---");
        assert_eq!(Mode::new(0o1777).to_string(), "rwxrwxrwt");
        assert_eq!(Mode::new(0o1640).to_string(), "rw-r----T");
        assert_eq!(Right::READ.and(Right::EXECUTE).to_string(), "read and execute");
    }
}
