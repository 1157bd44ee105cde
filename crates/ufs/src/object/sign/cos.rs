//! COS signatures for a given time. reqsign's signer always uses the host's.

use super::{encode, insert_host, sensitive};
use http::header::{AUTHORIZATION, DATE};
use http::{HeaderValue, request};
use reqsign_core::hash::{hex_hmac_sha1, hex_sha1};
use reqsign_core::time::Timestamp;
use reqsign_core::{Result, SigningRequest};
use reqsign_tencent_cos::Credential;

const LIFETIME_SECONDS: i64 = 3600;

/// Signs a request whose headers are all ASCII.
pub fn sign(parts: &mut request::Parts, key: &Credential, time: Timestamp) -> Result<()> {
    // Buckets in strict signature mode require a signed Host.
    insert_host(parts)?;
    let request = SigningRequest::build(parts)?;
    let query = Fields::new(&request.query);
    let headers = Fields::new(&request.header_to_vec_with_prefix(""));
    let method = request.method.as_str().to_ascii_lowercase();
    let canonical = format!("{method}\n{}\n{}\n{}\n", request.path_percent_decoded(), query.pairs, headers.pairs);
    request.apply(parts)?;

    let period = format!("{};{}", time.as_second(), time.as_second() + LIFETIME_SECONDS);
    let secret = hex_hmac_sha1(key.secret_key.as_bytes(), period.as_bytes());
    let text = format!("sha1\n{period}\n{}\n", hex_sha1(canonical.as_bytes()));
    let signature = hex_hmac_sha1(secret.as_bytes(), text.as_bytes());
    let authorization = format!(
        "q-sign-algorithm=sha1&q-ak={}&q-sign-time={period}&q-key-time={period}&q-header-list={}\
         &q-url-param-list={}&q-signature={signature}",
        key.secret_id, headers.names, query.names
    );
    parts.headers.insert(AUTHORIZATION, sensitive(&authorization)?);
    parts.headers.insert(DATE, HeaderValue::from_str(&time.format_http_date())?);
    if let Some(token) = &key.security_token {
        parts.headers.insert("x-cos-security-token", sensitive(token)?);
    }
    Ok(())
}

/// The canonical form of headers or query parameters.
struct Fields {
    names: String,
    pairs: String,
}

impl Fields {
    fn new(fields: &[(String, String)]) -> Fields {
        let mut fields: Vec<_> =
            fields.iter().map(|(name, value)| (encode(name).to_lowercase(), encode(value))).collect();
        fields.sort();
        Fields {
            names: fields.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(";"),
            pairs: fields.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&"),
        }
    }
}
