//! The text of a token: `gfs1.<cluster tag>.<id>.<secret>`, with 8, 16 and 64 hexadecimal digits.
//!
//! The tag only improves the error for a token of another cluster. The secret is random, so a fast hash protects it.

use meta::TokenId;
use ring::hmac;
use types::ClusterId;

const PREFIX: &str = "gfs1";
const TAG_DIGITS: usize = 8;
pub const SECRET_BYTES: usize = 32;

/// A well-formed token. It does not implement `Debug`, so it cannot reach a log.
pub struct TokenText {
    pub id: TokenId,
    text: String,
}

impl TokenText {
    pub fn new(cluster: ClusterId, id: TokenId, secret: &[u8; SECRET_BYTES]) -> TokenText {
        TokenText { id, text: format!("{}.{id}.{}", prefix(cluster), hex::encode(secret)) }
    }

    pub fn parse(bytes: &[u8]) -> Option<TokenText> {
        let text = str::from_utf8(bytes).ok()?;
        let [PREFIX, tag, id, secret] = text.splitn(4, '.').collect::<Vec<_>>()[..] else { return None };
        let is_hex = |part: &str, digits: usize| part.len() == digits && part.bytes().all(|it| it.is_ascii_hexdigit());
        let id = TokenId::parse(id)?;
        (is_hex(tag, TAG_DIGITS) && is_hex(secret, 2 * SECRET_BYTES)).then(|| TokenText { id, text: text.to_owned() })
    }

    pub fn is_from(&self, cluster: ClusterId) -> bool {
        self.text.starts_with(&prefix(cluster))
    }

    pub fn hash(&self) -> Vec<u8> {
        hmac::sign(&hash_key(), self.text.as_bytes()).as_ref().to_vec()
    }

    /// Compares in constant time.
    pub fn has_hash(&self, hash: &[u8]) -> bool {
        hmac::verify(&hash_key(), self.text.as_bytes(), hash).is_ok()
    }

    pub fn expose(self) -> String {
        self.text
    }
}

fn prefix(cluster: ClusterId) -> String {
    format!("{PREFIX}.{}", hex::encode(&cluster.0.to_be_bytes()[..TAG_DIGITS / 2]))
}

/// The key is public. It only separates this hash from other uses of SHA-256.
fn hash_key() -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, b"goosefs token 1")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> TokenText {
        TokenText::new(ClusterId(0xab << 96), TokenId(7), &[0x11; SECRET_BYTES])
    }

    #[test]
    fn token_text_and_hash_are_pinned() {
        assert_eq!(sample().expose(), format!("gfs1.000000ab.0000000000000007.{}", "1".repeat(64)));
        assert_eq!(hex::encode(sample().hash()), "2cdc781e68e957b16861dcc16c25d5543666dda093b1d2dbaa2ed014b55bf0db");
    }

    #[test]
    fn fuzz_token_text() {
        let (hash, text) = (sample().hash(), sample().expose().into_bytes());
        testkit::fuzz::fuzz("token_text", std::slice::from_ref(&text), |bytes| {
            assert_eq!(TokenText::parse(bytes).is_some_and(|token| token.has_hash(&hash)), bytes == text);
        });
    }
}
