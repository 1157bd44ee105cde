//! Groups that a proxy user asserts for the user that it acts as.
//!
//! The groups travel in the password field of the PLAIN message, which SIMPLE does not use. One encoding thus serves
//! every transport, and a server of an earlier release ignores them and applies its own group mapping.

use types::{MAX_NAME_BYTES, Principal, Proof};

/// Maximum number of asserted groups.
pub const MAX_ASSERTED_GROUPS: usize = 4096;
/// Maximum size of all asserted names, with one separator each. That is enough for 1,024 names of 62 bytes.
pub(crate) const MAX_ASSERTED_BYTES: usize = 63 << 10;
/// The start of a password that asserts groups. Each name follows, with a newline after it.
const PASSWORD_PREFIX: &str = "goosefs-groups\n";
/// The password of a client that has left out its groups, because it takes the server for one of an earlier release.
pub(crate) const OMITTED_PASSWORD: &str = "goosefs-groups-omitted";

/// The reason why a list of groups cannot be asserted.
#[derive(thiserror::Error, PartialEq, Eq, Debug)]
pub(crate) enum AssertionError {
    #[error("{0} groups are asserted, but the limit is {MAX_ASSERTED_GROUPS}")]
    TooMany(usize),
    #[error("the names of the asserted groups have {0} bytes, but the limit is {MAX_ASSERTED_BYTES}")]
    TooLong(usize),
    #[error("the name of an asserted group must have 1 to {MAX_NAME_BYTES} bytes of UTF-8 and no control characters")]
    Name,
}

/// The server that checks permissions with the asserted groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupCheck {
    /// This server does.
    Local,
    /// The master does, so this server sends it the [`forwarded_groups`].
    Forwarded,
}

/// Returns the groups that a worker must send to the master, or `None` if the master's own mapping applies.
pub fn forwarded_groups(principal: &Principal) -> Option<&[String]> {
    (principal.proof == Proof::Asserted).then_some(principal.groups.as_slice())
}

/// Returns the groups of a user for whom `asserted` were asserted, and whom the server itself maps to `mapped`. Only
/// the mapping decides about membership of the supergroup.
pub fn effective_groups(asserted: &[String], mapped: &[String], supergroup: &str) -> Vec<String> {
    let is_supergroup = |group: &String| group == supergroup;
    let is_member = mapped.iter().any(is_supergroup);
    let mut groups: Vec<String> = asserted.iter().filter(|group| is_member || !is_supergroup(group)).cloned().collect();
    if is_member && !groups.iter().any(is_supergroup) {
        groups.push(supergroup.to_owned());
    }
    groups
}

/// How a server treats asserted groups.
#[derive(Debug)]
pub(crate) struct AssertionRules {
    pub(crate) supergroup: String,
    pub(crate) check: GroupCheck,
}

/// The user that a connection runs as, after its handshake was authorised.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Subject {
    pub(crate) user: String,
    /// The asserted groups, with the primary group first.
    pub(crate) groups: Option<Vec<String>>,
}

impl Subject {
    /// Returns the text under which [`crate::Channels`] remembers the subject: the user's name and, if groups are
    /// asserted, a NUL and their names.
    pub(crate) fn to_text(&self) -> String {
        match &self.groups {
            Some(groups) => format!("{}\0{}", self.user, join(groups)),
            None => self.user.clone(),
        }
    }

    pub(crate) fn from_text(text: &str) -> Subject {
        match text.split_once('\0') {
            Some((user, groups)) => Subject { user: user.to_owned(), groups: Some(split(groups)) },
            None => Subject { user: text.to_owned(), groups: None },
        }
    }
}

/// Returns the password that asserts `groups`.
pub(crate) fn encode_password(groups: &[String]) -> Result<String, AssertionError> {
    check(groups)?;
    Ok(format!("{PASSWORD_PREFIX}{}", join(groups)))
}

/// Returns the groups that a password asserts, or `None` for an ordinary password.
pub(crate) fn decode_password(password: &[u8]) -> Result<Option<Vec<String>>, AssertionError> {
    let Some(names) = password.strip_prefix(PASSWORD_PREFIX.as_bytes()) else { return Ok(None) };
    let names = std::str::from_utf8(names).map_err(|_| AssertionError::Name)?;
    // Count first, so that a list of empty names allocates nothing.
    check_count(names.split_terminator('\n').count())?;
    let groups = split(names);
    check(&groups).map(|()| Some(groups))
}

fn check(groups: &[String]) -> Result<(), AssertionError> {
    check_count(groups.len())?;
    let is_valid = |name: &String| (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control);
    if !groups.iter().all(is_valid) {
        return Err(AssertionError::Name);
    }
    let bytes = groups.iter().map(|name| name.len() + 1).sum();
    if bytes > MAX_ASSERTED_BYTES { Err(AssertionError::TooLong(bytes)) } else { Ok(()) }
}

fn check_count(count: usize) -> Result<(), AssertionError> {
    if count > MAX_ASSERTED_GROUPS { Err(AssertionError::TooMany(count)) } else { Ok(()) }
}

fn join(groups: &[String]) -> String {
    groups.iter().flat_map(|name| [name, "\n"]).collect()
}

fn split(names: &str) -> Vec<String> {
    names.split_terminator('\n').map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn only_the_mapping_grants_the_supergroup() {
        for (asserted, mapped, expected) in [
            ("a b", "c", "a b"),
            ("", "c", ""),
            ("super a super", "c", "a"),
            ("a", "c super", "a super"),
            ("super a", "super", "super a"),
        ] {
            assert_eq!(effective_groups(&names(asserted), &names(mapped), "super"), names(expected));
        }
    }

    #[test]
    fn only_asserted_groups_are_forwarded() {
        for groups in [names(""), names("a 34567")] {
            let principal = |proof| Principal { user: "ann".into(), groups: groups.clone(), proof };
            assert_eq!(forwarded_groups(&principal(Proof::Asserted)), Some(&groups[..]));
            assert_eq!(forwarded_groups(&principal(Proof::Claimed)), None);
        }
    }

    #[test]
    fn groups_round_trip_within_their_limits() {
        for groups in
            [names(""), names("34567 j\u{fc}rgen"), vec!["g".repeat(62); 1024], vec!["1234567890".into(); 4096]]
        {
            let password = encode_password(&groups).expect("within the limits");
            assert_eq!(decode_password(password.as_bytes()), Ok(Some(groups.clone())));
            let subject = Subject { user: "1000".into(), groups: Some(groups) };
            assert_eq!(Subject::from_text(&subject.to_text()), subject);
        }
        assert_eq!(decode_password(b"noPassword"), Ok(None));
        for (groups, error) in [
            (vec!["g".to_owned(); 4097], AssertionError::TooMany(4097)),
            (vec!["g".repeat(63); 1024], AssertionError::TooLong(65_536)),
            (vec!["g".repeat(256)], AssertionError::Name),
            (vec![String::new()], AssertionError::Name),
            (vec!["a\0b".to_owned()], AssertionError::Name),
        ] {
            let password = format!("{PASSWORD_PREFIX}{}", join(&groups));
            assert_eq!(decode_password(password.as_bytes()).as_ref(), Err(&error));
            assert_eq!(encode_password(&groups), Err(error));
        }
        assert_eq!(encode_password(&["a\nb".to_owned()]), Err(AssertionError::Name));
    }
}
