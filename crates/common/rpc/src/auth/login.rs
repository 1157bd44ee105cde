//! The client's side of authentication: the identity and the groups that it presents in a handshake.

use super::assertion::{OMITTED_PASSWORD, encode_password};
use super::sasl::check_user;
use crate::error::Error;
use crate::grpc::connect::Identity;
use crate::security::{Dialer, Security};
use crate::status::status;
use std::sync::Arc;
use types::ErrorKind;

/// Releases without asserted groups refuse handshakes above 16 KiB. This leaves space for the other fields.
const EARLIER_GROUP_BYTES_MAX: usize = 15 << 10;

/// An identity, and the groups that the client asserts for the user that it acts as.
#[derive(Clone, Debug)]
pub struct Login {
    /// The user that connects, and the user that it acts as.
    pub identity: Identity,
    groups: GroupClaim,
    dialer: Dialer,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum GroupClaim {
    /// The server's mapping applies.
    Mapped,
    Asserted(Arc<[String]>),
    /// The groups are left out. Only a server that would ignore them accepts this.
    Omitted,
}

impl Login {
    /// Creates a login that asserts `groups`, with the primary group first. Servers accept it only from a proxy user.
    pub fn in_groups(identity: Identity, groups: &[String]) -> Login {
        Login { groups: GroupClaim::Asserted(groups.into()), ..identity.into() }
    }

    /// Makes connections use `dialer`. With TLS, the holder of its credential replaces [`Identity::user`].
    pub fn through(self, dialer: Dialer) -> Login {
        Login { dialer, ..self }
    }

    pub fn security(&self) -> &Security {
        self.dialer.security()
    }

    /// Returns a number that changes when pooled connections must be replaced: the mode or a credential has changed, or
    /// a ticket is about to expire.
    pub fn generation(&self) -> u64 {
        self.dialer.generation()
    }

    /// Returns a dialer that logs in with this identity. Errors: as for [`Login::encode_plain`].
    pub(crate) fn dialer(&self, address: &str) -> Result<Dialer, Error> {
        Ok(self.dialer.clone().with_plain(self.encode_plain(address)?))
    }

    /// Returns the asserted groups, if any are asserted.
    pub fn groups(&self) -> Option<&[String]> {
        match &self.groups {
            GroupClaim::Asserted(groups) => Some(groups),
            GroupClaim::Mapped | GroupClaim::Omitted => None,
        }
    }

    /// Encodes the SASL PLAIN message with which a client identifies itself to `address` in both protocols. Errors: a
    /// name is invalid, or the groups exceed their limits.
    pub(crate) fn encode_plain(&self, address: &str) -> Result<Vec<u8>, Error> {
        let Identity { user, acting_as, .. } = &self.identity;
        for name in acting_as.iter().chain([user]) {
            check_user(name).map_err(|why| Error::BadUser { user: name.clone(), why })?;
        }
        let password = match &self.groups {
            GroupClaim::Mapped => "noPassword".to_owned(),
            GroupClaim::Omitted => OMITTED_PASSWORD.to_owned(),
            GroupClaim::Asserted(groups) => encode_password(groups).map_err(|why| Error::Handshake {
                address: address.to_owned(),
                user: user.clone(),
                source: Box::new(status(ErrorKind::Unauthenticated, why.to_string())),
            })?,
        };
        Ok(format!("{}\0{user}\0{password}", acting_as.as_deref().unwrap_or("")).into_bytes())
    }

    /// Opens a connection with `open`. If the handshake fails and was too large for a server of an earlier release,
    /// tries again without the groups, which that server would ignore anyway.
    pub(crate) async fn connect<T, F>(&self, open: impl Fn(Login) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let group_bytes: usize = self.groups().unwrap_or_default().iter().map(|name| name.len() + 1).sum();
        match open(self.clone()).await {
            Err(error @ (Error::Handshake { .. } | Error::HandshakeEnded { .. }))
                if group_bytes > EARLIER_GROUP_BYTES_MAX && error.kind() != ErrorKind::Unauthenticated => {}
            opened => return opened,
        }
        open(Login { groups: GroupClaim::Omitted, ..self.clone() }).await
    }
}

impl From<Identity> for Login {
    fn from(identity: Identity) -> Login {
        Login { identity, groups: GroupClaim::Mapped, dialer: Dialer::default() }
    }
}

impl From<&Identity> for Login {
    fn from(identity: &Identity) -> Login {
        identity.clone().into()
    }
}

impl From<&Login> for Login {
    fn from(login: &Login) -> Login {
        login.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AuthType;

    /// Connects to a model of an earlier release, which limits the size of a handshake and ignores the password.
    async fn connect_to_earlier_release(groups: &[String]) -> Result<Vec<u8>, Error> {
        let identity = Identity { user: "gateway".into(), auth: AuthType::Simple, acting_as: Some("ann".into()) };
        let open = |login: Login| async move {
            let plain = login.encode_plain("master")?;
            if plain.len() > 16 << 10 { Err(Error::HandshakeEnded { address: "master".into() }) } else { Ok(plain) }
        };
        Login::in_groups(identity, groups).connect(open).await
    }

    #[tokio::test]
    async fn groups_are_omitted_only_if_an_earlier_release_cannot_receive_them() {
        let few = connect_to_earlier_release(&["a".into(), "7".into()]).await.expect("connected");
        assert_eq!(few, b"ann\0gateway\0goosefs-groups\na\n7\n");
        let many = connect_to_earlier_release(&vec!["g".repeat(40); 1024]).await.expect("connected");
        assert_eq!(many, b"ann\0gateway\0goosefs-groups-omitted");
        let error = connect_to_earlier_release(&vec!["g".repeat(200); 1024]).await.expect_err("above the limit");
        assert!(types::sentence(&error).contains("the limit is 64512"), "{error}");
    }
}
