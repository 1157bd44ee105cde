//! Signs and verifies read grants. The format is `HMAC-SHA256 (32) | encoded ReadGrant`.
//!
//! The signature also covers the reader's identity, which is not sent. A grant is therefore useless to anyone else.

use super::{Key, SessionKey, Transcript};
use crate::auth::assertion::forwarded_groups;
use prost::Message;
use proto::internal::ReadGrant;
use ring::hmac::{self, HMAC_SHA256};
use types::{Principal, UserTable};

const TAG_BYTES: usize = 32;
const SEAL_CONTEXT: &[u8] = b"goosefs grant key 1";

/// The key of one master process, which it shares with its workers while it leads.
pub struct GrantKey {
    secret: Key,
    signer: hmac::Key,
}

impl GrantKey {
    /// The computed attribute of a file's status that carries a grant to the client.
    pub const XATTR: &str = "innerReadGrant";

    pub fn random() -> GrantKey {
        GrantKey::new(Key(Transcript::challenge()))
    }

    fn new(secret: Key) -> GrantKey {
        GrantKey { signer: hmac::Key::new(HMAC_SHA256, &secret.0), secret }
    }

    /// Encrypts this key for one worker.
    pub fn seal(&self, session: &SessionKey) -> Vec<u8> {
        session.seal(&self.secret.0, SEAL_CONTEXT)
    }

    /// Decrypts the result of [`GrantKey::seal`].
    pub fn unseal(sealed: &[u8], session: &SessionKey) -> Option<GrantKey> {
        let secret = session.open(sealed, SEAL_CONTEXT).ok()?;
        Some(GrantKey::new(Key(secret.expose().try_into().ok()?)))
    }

    /// Signs a grant for `reader`. Any change to `users` invalidates it.
    pub fn sign(&self, grant: &ReadGrant, reader: &Principal, users: &UserTable) -> Vec<u8> {
        let body = grant.encode_to_vec();
        let tag = hmac::sign(&self.signer, &signed_message(&body, reader, users));
        [tag.as_ref(), body.as_slice()].concat()
    }

    /// Returns the grant if this key signed it for `reader`. The caller must check its age.
    pub fn verify(&self, signed: &[u8], reader: &Principal, users: &UserTable) -> Option<ReadGrant> {
        let (tag, body) = signed.split_at_checked(TAG_BYTES)?;
        hmac::verify(&self.signer, &signed_message(body, reader, users), tag).ok()?;
        ReadGrant::decode(body).ok()
    }
}

/// Encodes each field with its length, so that different readers never have the same message.
fn signed_message(body: &[u8], reader: &Principal, users: &UserTable) -> Vec<u8> {
    let mut message = Vec::with_capacity(2 * body.len());
    let mut add = |field: &[u8]| {
        message.extend_from_slice(&(field.len() as u64).to_le_bytes());
        message.extend_from_slice(field);
    };
    add(body);
    add(&users.version.to_le_bytes());
    add(reader.user.as_bytes());
    if let Some(asserted) = forwarded_groups(reader) {
        add(b"asserted");
        // A master's principal includes the journaled groups, but a worker's does not.
        let mut groups = users.unite(&reader.user, asserted.to_vec());
        groups.sort_unstable();
        groups.iter().for_each(|group| add(group.as_bytes()));
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::Proof;

    fn reader(user: &str, group: &str, proof: Proof) -> Principal {
        Principal { user: user.into(), groups: vec![group.into()], proof }
    }

    #[test]
    fn a_grant_is_valid_only_unchanged_and_for_its_reader() {
        let key = GrantKey::random();
        let users = UserTable::default();
        let alice = reader("alice", "team", Proof::Asserted);
        let grant = ReadGrant { issued_ms: 7, file: Some(Default::default()) };
        let signed = key.sign(&grant, &alice, &users);
        assert_eq!(key.verify(&signed, &alice, &users), Some(grant));

        for other in [
            reader("bob", "team", Proof::Asserted),
            reader("alice", "guests", Proof::Asserted),
            reader("alice", "team", Proof::Claimed),
        ] {
            assert_eq!(key.verify(&signed, &other, &users), None);
        }
        let mut changed_users = UserTable::default();
        changed_users.version = 1;
        assert_eq!(key.verify(&signed, &alice, &changed_users), None);
        assert_eq!(GrantKey::random().verify(&signed, &alice, &users), None);
        for index in 0..signed.len() {
            let mut changed = signed.clone();
            changed[index] ^= 1;
            assert_eq!(key.verify(&changed, &alice, &users), None);
            assert_eq!(key.verify(&signed[..index], &alice, &users), None);
        }
    }
}
