//! Challenge-response authentication between a worker and a master, and the resulting session key.

use super::aead::Sealer;
use super::{KEY_BYTES, WorkerToken};
use crate::error::Error;
use ring::hmac::{self, HMAC_SHA256};
use ring::rand::{SecureRandom, SystemRandom};
use std::fmt;
use types::Secret;

/// Random bytes that the other side must include in its proof.
pub type Challenge = [u8; 32];
/// An HMAC-SHA256.
pub type Proof = [u8; 32];

/// The side that produces a proof. It is part of the signed message, so that neither side can be made to produce the
/// other's proof.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// The side that opened the connection.
    Worker,
    /// The side that accepted the connection.
    Master,
}

/// The handshake data that both sides have exchanged. Each proof covers all of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transcript {
    /// The protocol versions of the worker and the master, in that order.
    pub versions: (u32, u32),
    /// The 16-byte cluster id that the master sent.
    pub cluster: Vec<u8>,
    /// The cluster incarnation that the master sent.
    pub incarnation: u64,
    /// The worker's challenge to the master.
    pub worker: Challenge,
    /// The master's challenge to the worker.
    pub master: Challenge,
}

impl Transcript {
    /// Generates a random challenge.
    pub fn challenge() -> Challenge {
        let mut bytes = [0; 32];
        SystemRandom::new().fill(&mut bytes).expect("the kernel's random source works after boot");
        bytes
    }

    /// Parses a received challenge. Errors: it does not have 32 bytes.
    pub fn read_challenge(bytes: &[u8]) -> Result<Challenge, Error> {
        let length_error = |_| Error::BadProofLength { what: "the challenge", bytes: bytes.len(), expected: 32 };
        bytes.try_into().map_err(length_error)
    }

    /// Encodes the transcript. Only the last field has a variable length, so different transcripts have different
    /// encodings.
    fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        bytes.extend_from_slice(&self.versions.0.to_le_bytes());
        bytes.extend_from_slice(&self.versions.1.to_le_bytes());
        bytes.extend_from_slice(&self.incarnation.to_le_bytes());
        bytes.extend_from_slice(&self.worker);
        bytes.extend_from_slice(&self.master);
        bytes.extend_from_slice(&self.cluster);
        bytes
    }
}

impl WorkerToken {
    /// Returns the proof that `side` sends to show that it holds the token.
    pub fn prove(&self, side: Side, transcript: &Transcript) -> Proof {
        let tag = hmac::sign(&self.proof_key(), &message(side, transcript));
        tag.as_ref().try_into().expect("HMAC-SHA256 has 32 bytes")
    }

    /// Verifies the `proof` of `side` in constant time.
    pub fn verify(&self, side: Side, transcript: &Transcript, proof: &[u8]) -> Result<(), Error> {
        let prover = match side {
            Side::Worker => "the worker",
            Side::Master => "the master",
        };
        hmac::verify(&self.proof_key(), &message(side, transcript), proof).map_err(|_| Error::BadProof(prover))
    }

    /// Derives the key that both sides share after authenticating. Each pair of challenges yields a different key.
    pub fn session(&self, transcript: &Transcript) -> SessionKey {
        SessionKey(Sealer::new(&self.0.derive(&transcript.bytes(), "goosefs session 1")))
    }

    /// Derives the key for one access-key lookup by an S3 gateway, which chooses a new `challenge` each time.
    pub fn gateway_session(&self, challenge: &[u8]) -> SessionKey {
        SessionKey(Sealer::new(&self.0.derive(challenge, "goosefs gateway session 1")))
    }

    fn proof_key(&self) -> hmac::Key {
        let key = self.0.derive(b"", "goosefs proof 1");
        const _: () = assert!(KEY_BYTES == 32);
        hmac::Key::new(HMAC_SHA256, &key.0)
    }
}

fn message(side: Side, transcript: &Transcript) -> Vec<u8> {
    let mut bytes = match side {
        Side::Worker => b"worker ".to_vec(),
        Side::Master => b"master ".to_vec(),
    };
    bytes.extend_from_slice(&transcript.bytes());
    bytes
}

/// Encrypts secrets sent between one worker and one master for the duration of their session.
pub struct SessionKey(Sealer);

impl SessionKey {
    /// Encrypts like [`super::ClusterKey::seal`].
    pub fn seal(&self, plain: &[u8], context: &[u8]) -> Vec<u8> {
        self.0.seal(plain, context)
    }

    /// Decrypts like [`super::ClusterKey::open`].
    pub fn open(&self, sealed: &[u8], context: &[u8]) -> Result<Secret, Error> {
        self.0.open(sealed, context)
    }
}

impl fmt::Debug for SessionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionKey(hidden)")
    }
}
