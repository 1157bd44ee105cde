//! Authenticated encryption. The sealed format is `version 1 (u8) | nonce (12) | ciphertext and tag`.

use super::{KEY_BYTES, Key};
use crate::error::Error;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use types::Secret;

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 1 + NONCE_LEN;
const _: () = assert!(KEY_BYTES == 32);

/// Encrypts with random nonces. That is safe for 2³² messages per key, far more than the number of secrets in a
/// cluster.
pub(super) struct Sealer(LessSafeKey);

impl Sealer {
    pub(super) fn new(key: &Key) -> Sealer {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &key.0).expect("the key has 32 bytes");
        Sealer(LessSafeKey::new(key))
    }

    pub(super) fn seal(&self, plain: &[u8], context: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).expect("the kernel's random source works after boot");
        let mut body = plain.to_vec();
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut body)
            .expect("secrets are shorter than 256 GiB");
        let mut sealed = Vec::with_capacity(HEADER_BYTES + body.len());
        sealed.push(VERSION);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(&body);
        sealed
    }

    pub(super) fn open(&self, sealed: &[u8], context: &[u8]) -> Result<Secret, Error> {
        let unsealable = || Error::Unsealable { context: String::from_utf8_lossy(context).into_owned() };
        let (header, body) = sealed.split_at_checked(HEADER_BYTES).ok_or_else(unsealable)?;
        if header[0] != VERSION {
            return Err(unsealable());
        }
        let nonce = Nonce::try_assume_unique_for_key(&header[1..]).map_err(|_| unsealable())?;
        let mut body = body.to_vec();
        let plain_len = self.0.open_in_place(nonce, Aad::from(context), &mut body).map_err(|_| unsealable())?.len();
        body.truncate(plain_len);
        // `body` itself becomes the secret, so no copy of it is left behind.
        Ok(Secret::new(body))
    }
}
