//! The PLAIN message: `authzid NUL user NUL password`.
//!
//! Source: RFC 4616.

use crate::auth::assertion::{AssertionError, OMITTED_PASSWORD, decode_password};
use crate::auth::channels::MAX_USER_BYTES;

/// A parsed PLAIN message. SIMPLE has no password, so that field holds either a fixed word or asserted groups.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Plain {
    /// The user to impersonate, or `None` if the field is empty.
    pub(crate) authzid: Option<String>,
    pub(crate) user: String,
    /// The groups that are asserted for the effective user.
    pub(crate) groups: Option<Vec<String>>,
}

#[derive(thiserror::Error, PartialEq, Eq, Debug)]
pub(super) enum PlainError {
    #[error("the handshake message must have three parts separated by NUL: impersonated user, user, password")]
    Parts,
    #[error("the user name is not UTF-8")]
    Text,
    #[error("{0}")]
    User(&'static str),
    #[error(transparent)]
    Groups(#[from] AssertionError),
    #[error("the client left out its asserted groups, but this server applies them; connect again")]
    GroupsOmitted,
}

impl Plain {
    pub(super) fn parse(bytes: &[u8]) -> Result<Plain, PlainError> {
        let parts: Vec<&[u8]> = bytes.splitn(4, |byte| *byte == 0).collect();
        let [authzid, user, password] = parts[..] else { return Err(PlainError::Parts) };
        if password == OMITTED_PASSWORD.as_bytes() {
            return Err(PlainError::GroupsOmitted);
        }
        let name = |bytes| -> Result<String, PlainError> {
            let text = std::str::from_utf8(bytes).map_err(|_| PlainError::Text)?;
            check_user(text).map_err(PlainError::User)?;
            Ok(text.to_owned())
        };
        let authzid = if authzid.is_empty() { None } else { Some(name(authzid)?) };
        Ok(Plain { authzid, user: name(user)?, groups: decode_password(password)? })
    }
}

/// Validates a user name. Both sides of a handshake call it. The error is a message that explains why the name is
/// invalid.
pub(crate) fn check_user(user: &str) -> Result<(), &'static str> {
    if user.is_empty() {
        Err("the user name is empty; set goosefs.security.login.username or the variable USER")
    } else if user.len() > MAX_USER_BYTES {
        Err("the user name is longer than 256 bytes")
    } else if user.chars().any(char::is_control) {
        Err("the user name contains a control character")
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::assertion::Subject;

    fn plain(authzid: Option<&str>, user: &str) -> Result<Plain, PlainError> {
        Ok(Plain { authzid: authzid.map(str::to_owned), user: user.to_owned(), groups: None })
    }

    #[test]
    fn requires_three_parts_and_a_valid_name() {
        assert_eq!(Plain::parse(b"\0ann\0noPassword"), plain(None, "ann"));
        assert_eq!(Plain::parse(b"bob\0ann\0"), plain(Some("bob"), "ann"));
        assert_eq!(Plain::parse("\0jürgen\0x".as_bytes()), plain(None, "jürgen"));
        assert_eq!(Plain::parse(b""), Err(PlainError::Parts));
        assert_eq!(Plain::parse(b"\0ann"), Err(PlainError::Parts));
        assert_eq!(Plain::parse(b"\0ann\0x\0y"), Err(PlainError::Parts));
        assert_eq!(Plain::parse(b"\0\xff\0x"), Err(PlainError::Text));
        assert!(matches!(Plain::parse(b"\0\0x"), Err(PlainError::User(_))));
        assert!(matches!(Plain::parse(b"\0a\nb\0x"), Err(PlainError::User(_))));
        assert_eq!(Plain::parse(b"\0ann\0goosefs-groups-omitted"), Err(PlainError::GroupsOmitted));
        let long = [b"\0".as_slice(), &[b'u'; 257], b"\0x"].concat();
        assert!(matches!(Plain::parse(&long), Err(PlainError::User(_))));
    }

    #[test]
    fn fuzz_plain() {
        let samples = ["\0ann\0noPassword", "bob\0ann\0", "\0j\u{fc}rgen\0x", "7\0ann\0goosefs-groups\nstaff\n34567\n"];
        let samples = samples.map(|text| text.as_bytes().to_vec());
        testkit::fuzz::fuzz("plain", &samples, |bytes| {
            let Ok(Plain { authzid, user, groups }) = Plain::parse(bytes) else { return };
            let is_valid = |name: &str| check_user(name).is_ok() && !name.contains('\0');
            assert!(is_valid(&user) && authzid.as_deref().is_none_or(is_valid));
            assert!(groups.iter().flatten().all(|name| is_valid(name)));
            let subject = Subject { user, groups };
            assert_eq!(Subject::from_text(&subject.to_text()), subject);
        });
    }
}
