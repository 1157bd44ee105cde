//! The cluster key: encrypts secrets and authenticates servers to each other.
//!
//! It uses ChaCha20-Poly1305, HMAC-SHA256 and HKDF-SHA256 from `ring`, each with its own derived key. Keys are never
//! printed, logged or sent. A worker that holds only a token can authenticate and decrypt messages sent to it, but
//! cannot decrypt the secrets that masters store.
//!
//! ```text
//! cluster key ─ HKDF "seal at rest" ─▶ seals secrets in the state
//!      ├─ HKDF "worker token" ─▶ token ─ HKDF "proof" ─▶ proofs of both sides
//!      │                            └─ HKDF, salted with both challenges ─▶ session key
//!      ├─ HKDF "peer token" ─▶ token between masters, used alike
//!      └─ HKDF "group id" ─▶ public id that binds each master's files to the group
//! ```

mod aead;
mod file;
mod grant;
mod proof;

use crate::error::Error;
use crate::security::{Security, TlsMode};
use aead::Sealer;
pub use grant::GrantKey;
pub use proof::{Challenge, Proof, SessionKey, Side, Transcript};
use ring::hkdf::{HKDF_SHA256, KeyType, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use std::fmt;
use std::path::Path;
use types::{ClusterId, Secret};

pub(crate) const KEY_BYTES: usize = 32;

/// 32 secret bytes, which are zeroed on drop and never printed.
pub(crate) struct Key([u8; KEY_BYTES]);

impl Key {
    /// Derives a key for one `purpose`. Keys for different purposes are cryptographically independent.
    fn derive(&self, salt: &[u8], purpose: &str) -> Key {
        let mut derived = [0; KEY_BYTES];
        Salt::new(HKDF_SHA256, salt)
            .extract(&self.0)
            .expand(&[purpose.as_bytes()], KeyLength)
            .and_then(|output| output.fill(&mut derived))
            .expect("32 bytes are within the HKDF output limit");
        Key(derived)
    }
}

struct KeyLength;

impl KeyType for KeyLength {
    fn len(&self) -> usize {
        KEY_BYTES
    }
}

impl Drop for Key {
    fn drop(&mut self) {
        self.0.fill(0);
        std::hint::black_box(&self.0);
    }
}

/// The cluster key, which all masters share.
pub struct ClusterKey {
    key: Key,
    sealer: Sealer,
}

/// A worker's credential, derived from the cluster key.
pub struct WorkerToken(Key);

const CLUSTER_KEY: file::KeyFileKind = file::KeyFileKind {
    description: "cluster key file",
    magic: "goosefs-cluster-key-1",
    hint: "create it with `goosefs format`, or copy it from another master",
};
const WORKER_TOKEN: file::KeyFileKind = file::KeyFileKind {
    description: "worker token file",
    magic: "goosefs-worker-token-1",
    hint: "copy the cluster key file from a master, or a token file made from it",
};

impl ClusterKey {
    /// Generates a random key and writes it durably to a new file with mode 0600.
    ///
    /// Errors: the file already exists (it is left unchanged), or cannot be written.
    pub fn create(path: &Path) -> Result<ClusterKey, Error> {
        let mut bytes = [0; KEY_BYTES];
        SystemRandom::new().fill(&mut bytes).expect("the kernel's random source works after boot");
        let key = Key(bytes);
        CLUSTER_KEY.write(path, &key)?;
        Ok(ClusterKey::from_key(key))
    }

    /// Reads a key file.
    ///
    /// Errors: the file is missing, is accessible to other users, has a key of the wrong length, or is otherwise
    /// invalid.
    pub fn load(path: &Path) -> Result<ClusterKey, Error> {
        CLUSTER_KEY.read(path).map(ClusterKey::from_key)
    }

    fn from_key(key: Key) -> ClusterKey {
        let sealer = Sealer::new(&key.derive(b"", "goosefs seal at rest 1"));
        ClusterKey { key, sealer }
    }

    /// Returns the token with which workers authenticate.
    pub fn token(&self) -> WorkerToken {
        WorkerToken(self.key.derive(b"", "goosefs worker token 1"))
    }

    /// Returns the token with which masters authenticate to each other. A worker token cannot be used to derive it.
    pub fn peer_token(&self) -> WorkerToken {
        WorkerToken(self.key.derive(b"", "goosefs peer token 1"))
    }

    /// Returns the id to which the logs and databases of all masters with this key are bound.
    pub fn group_id(&self) -> ClusterId {
        let derived = self.key.derive(b"", "goosefs group id 1");
        ClusterId(u128::from_be_bytes(derived.0[..16].try_into().expect("a key has 32 bytes")))
    }

    /// Encrypts `plain`, adding 29 bytes. `context` identifies the secret and its location, and must be the same for
    /// decryption.
    pub fn seal(&self, plain: &[u8], context: &[u8]) -> Vec<u8> {
        self.sealer.seal(plain, context)
    }

    /// Decrypts the output of [`ClusterKey::seal`] for the same `context`.
    pub fn open(&self, sealed: &[u8], context: &[u8]) -> Result<Secret, Error> {
        self.sealer.open(sealed, context)
    }
}

impl WorkerToken {
    /// Returns the token that both ends use after TLS has authenticated their roles. It is no secret, so a server must
    /// accept it only on such a connection.
    pub fn certified() -> WorkerToken {
        WorkerToken(Key([0; KEY_BYTES]))
    }

    /// Reads the token that a worker or gateway needs on plaintext connections. If it opens none, it gets a token that
    /// no master accepts.
    pub fn for_plaintext(path: &Path, security: &Security) -> Result<WorkerToken, Error> {
        let unusable = WorkerToken(Key(Transcript::challenge()));
        match security.mode() {
            TlsMode::Off | TlsMode::Accept => WorkerToken::load(path),
            TlsMode::Connect => Ok(WorkerToken::load(path).unwrap_or(unusable)),
            TlsMode::Require => Ok(unusable),
        }
    }

    /// Reads a worker's credential file, which may hold a token or the cluster key itself.
    ///
    /// Errors: as for [`ClusterKey::load`].
    pub fn load(path: &Path) -> Result<WorkerToken, Error> {
        match CLUSTER_KEY.read_if_matching(path)? {
            Some(key) => Ok(ClusterKey::from_key(key).token()),
            None => WORKER_TOKEN.read(path).map(WorkerToken),
        }
    }

    /// Writes a token file with mode 0600. Errors: as for [`ClusterKey::create`].
    pub fn create(&self, path: &Path) -> Result<(), Error> {
        WORKER_TOKEN.write(path, &self.0)
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(hidden)")
    }
}

impl fmt::Debug for WorkerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WorkerToken(hidden)")
    }
}

#[cfg(test)]
mod tests;
