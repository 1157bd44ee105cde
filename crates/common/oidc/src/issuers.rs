//! The trusted issuers, and the verification of their tokens.

use crate::keys::KeyCache;
use crate::source::Key;
use crate::{Error, KeySource, Mapping, signatures};
use futures::future::{BoxFuture, join_all};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Validation};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;
use types::UnixMs;

/// How far an issuer's clock may be ahead of the master's.
const CLOCK_SKEW: Duration = Duration::from_secs(60);
/// Limits the text from a token that reaches errors and the audit log.
const SHOWN_CHARS_MAX: usize = 255;

/// The issuers that a master trusts.
#[derive(Default, Debug)]
pub struct Issuers(pub Vec<Issuer>);

#[derive(Debug)]
pub struct Issuer {
    /// The `iss` claim of its tokens.
    pub url: String,
    audiences: Vec<String>,
    mapping: Mapping,
    keys: KeyCache,
}

/// The holder of an authentic token.
#[derive(PartialEq, Eq, Debug)]
pub struct Accepted {
    /// The `sub` claim, for messages.
    pub subject: String,
    pub user: String,
    pub groups: Vec<String>,
    /// The caller must enforce it. It may have passed already.
    pub expires: UnixMs,
}

/// Returns whether `token` starts like a JSON object in base64.
pub fn is_jwt(token: &[u8]) -> bool {
    token.starts_with(b"ey") || token.starts_with(b"ew")
}

/// Returns the issuer that a token claims to be from.
pub fn unverified_issuer(token: &[u8]) -> Result<String, Error> {
    #[derive(Deserialize)]
    struct Claims {
        iss: String,
    }
    let claims = jsonwebtoken::dangerous::insecure_decode_claims::<Claims>(token);
    claims.map(|claims| claims.iss).map_err(|_| Error::Malformed)
}

impl Issuers {
    /// Verifies everything except the expiry. It waits for the issuer only if no known key fits. Cancel-safe.
    pub fn accept<'a>(&'a self, token: &'a [u8]) -> BoxFuture<'a, Result<Accepted, Error>> {
        Box::pin(async move {
            let url = unverified_issuer(token)?;
            let issuer = self.0.iter().find(|issuer| issuer.url == url);
            let issuer = issuer.ok_or_else(|| Error::UnknownIssuer(shortened(&url)))?;
            match issuer.verify(token, &issuer.keys.known()) {
                Err(Error::Signature) => issuer.verify(token, &issuer.keys.refreshed().await?),
                result => result,
            }
        })
    }

    /// Fetches the keys of all issuers for as long as it is polled. Never returns.
    pub fn refresh_forever(&self) -> BoxFuture<'_, ()> {
        let refreshes = join_all(self.0.iter().map(|issuer| issuer.keys.refresh_forever(&issuer.url)));
        Box::pin(async move {
            refreshes.await;
            std::future::pending::<()>().await;
        })
    }
}

impl Issuer {
    /// A token must name at least one of `audiences`.
    pub fn new(url: String, audiences: Vec<String>, mapping: Mapping, source: KeySource) -> Issuer {
        signatures::install();
        Issuer { url, audiences, mapping, keys: KeyCache::new(source) }
    }

    fn verify(&self, token: &[u8], keys: &[Key]) -> Result<Accepted, Error> {
        let header = jsonwebtoken::decode_header(token).map_err(|_| Error::Malformed)?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(Error::Malformed);
        }
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["aud", "exp", "iss", "sub"]);
        validation.set_issuer(&[self.url.as_str()]);
        validation.set_audience(&self.audiences);
        validation.validate_exp = false;
        validation.validate_nbf = true;
        validation.leeway = CLOCK_SKEW.as_secs();
        for key in keys.iter().filter(|key| header.kid.is_none() || key.id == header.kid) {
            let decoded = jsonwebtoken::decode::<Value>(token, &key.public, &validation);
            return match decoded.map_err(jsonwebtoken::errors::Error::into_kind) {
                Ok(decoded) => self.holder(&decoded.claims),
                Err(ErrorKind::InvalidSignature) => continue,
                Err(ErrorKind::InvalidAudience) => Err(Error::Audience(self.audiences.join(" or "))),
                Err(ErrorKind::ImmatureSignature) => Err(Error::NotYetValid),
                Err(ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name)) => {
                    Err(Error::Claim(name))
                }
                Err(_) => Err(Error::Malformed),
            };
        }
        Err(Error::Signature)
    }

    fn holder(&self, claims: &Value) -> Result<Accepted, Error> {
        let expires = claims["exp"].as_f64().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let expires_ms = expires.and_then(|time| i64::try_from(time.as_millis()).ok());
        Ok(Accepted {
            subject: shortened(claims["sub"].as_str().unwrap_or_default()),
            user: self.mapping.user(claims)?,
            groups: self.mapping.groups(claims)?,
            expires: UnixMs(expires_ms.ok_or_else(|| Error::Claim("exp".to_owned()))?),
        })
    }
}

fn shortened(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_control()).take(SHOWN_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyLocation, Template};
    use jsonwebtoken::DecodingKey;

    const PUBLIC_KEY: &str = "YbvGnMWPlcOu7zY7PPDxmezpuolCNx41_3-bOnrwW4o";
    const TOKEN: &str = "eyJhbGciOiJFZERTQSJ9.eyJpc3MiOiJ0ZXN0IiwiYXVkIjoiZ29vc2VmcyIsInN1YiI6ImFubiIsImV4cCI6MS41fQ.\
                         cSF0H5oocxx2Co9UUIeghaN6KM-OdqtKgQkrp0PHngl2s34IYVgODMK00uiAH85IcdX0IOKofh5nTDGTrFtXDQ";

    #[test]
    fn fuzz_oidc_token() {
        let mapping = Mapping { user: Template::parse("t_{sub}").expect("a template"), groups: Vec::new() };
        let source = KeySource { location: KeyLocation::Discovery { issuer: "test".into() }, ca_file: None };
        let issuer = Issuer::new("test".into(), vec!["goosefs".into()], mapping, source);
        let keys = [Key { id: None, public: DecodingKey::from_ed_components(PUBLIC_KEY).expect("a key") }];
        let ann = Accepted { subject: "ann".into(), user: "t_ann".into(), groups: Vec::new(), expires: UnixMs(1500) };
        assert_eq!(issuer.verify(TOKEN.as_bytes(), &keys), Ok(ann));
        testkit::fuzz::fuzz("oidc_token", &[TOKEN.as_bytes().to_vec()], |bytes| {
            let accepted = unverified_issuer(bytes).and_then(|_| issuer.verify(bytes, &keys));
            assert_eq!(accepted.is_ok(), bytes == TOKEN.as_bytes());
        });
    }
}
