//! Version 4 signatures for a given time. reqsign computes those of AWS. It has no signer for the HMAC keys of GCS, so
//! that signature is assembled from its parts.

use super::{insert_host, sensitive};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, request};
use reqsign_aws_core::signing::{SigV4SigningOptions, canonical_uri, canonicalize_query, sign_request_parts};
use reqsign_aws_v4::{Credential, PercentEncodingMode};
use reqsign_core::hash::{hex_hmac_sha256, hex_sha256, hmac_sha256};
use reqsign_core::time::Timestamp;
use reqsign_core::{Result, SigningRequest};

const GCS_ALGORITHM: &str = "GOOG4-HMAC-SHA256";
const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";

pub enum Variant {
    S3,
    Sts,
    Gcs,
}

impl Variant {
    pub fn sign(&self, parts: &mut request::Parts, key: &Credential, region: &str, time: Timestamp) -> Result<()> {
        let service = match self {
            Variant::S3 => "s3",
            Variant::Sts => "sts",
            Variant::Gcs => return sign_for_gcs(parts, key, region, time),
        };
        let options = SigV4SigningOptions {
            service,
            region,
            percent_encoding_mode: PercentEncodingMode::Single,
            uses_s3_express_session_token: false,
        };
        let mut key = Credential { expires_in: None, ..key.clone() };
        key.session_token = key.session_token.filter(|token| !token.is_empty());
        // reqsign only trims values, so it signs canonical copies of the headers.
        let sent = std::mem::take(&mut parts.headers);
        for name in sent.keys() {
            parts.headers.insert(name.clone(), HeaderValue::from_bytes(&canonical_value(&sent, name.as_str()))?);
        }
        sign_request_parts(parts, &key, None, time, options)?;
        parts.headers.extend(sent);
        Ok(())
    }
}

/// GCS also accepts signatures of AWS, but not together with the `x-goog-` headers that carry its conditions.
fn sign_for_gcs(parts: &mut request::Parts, key: &Credential, region: &str, time: Timestamp) -> Result<()> {
    let timestamp = time.format_iso8601();
    insert_host(parts);
    parts.headers.insert("x-goog-date", HeaderValue::from_str(&timestamp)?);
    parts.headers.insert("x-goog-content-sha256", HeaderValue::from_static(UNSIGNED_PAYLOAD));

    let request = SigningRequest::build(parts)?;
    let path = canonical_uri(&request.path)?;
    let query: Vec<String> =
        canonicalize_query(&request, &[]).into_iter().map(|(name, value)| format!("{name}={value}")).collect();
    let mut canonical = format!("{}\n{path}\n{}\n", request.method, query.join("&")).into_bytes();
    let names = request.header_name_to_vec_sorted();
    for name in &names {
        canonical.extend(format!("{name}:").bytes());
        canonical.extend(canonical_value(&request.headers, name));
        canonical.push(b'\n');
    }
    let names = names.join(";");
    canonical.extend(format!("\n{names}\n{UNSIGNED_PAYLOAD}").bytes());

    let scope = format!("{}/{region}/storage/goog4_request", time.format_date());
    let secret = format!("GOOG4{}", key.secret_access_key).into_bytes();
    let secret = scope.split('/').fold(secret, |secret, step| hmac_sha256(&secret, step.as_bytes()));
    let text = format!("{GCS_ALGORITHM}\n{timestamp}\n{scope}\n{}", hex_sha256(&canonical));
    let signature = hex_hmac_sha256(&secret, text.as_bytes());
    let id = &key.access_key_id;
    let value = format!("{GCS_ALGORITHM} Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}");
    parts.headers.insert(AUTHORIZATION, sensitive(&value)?);
    Ok(())
}

/// Joins the values of a header, with each run of spaces reduced to one.
fn canonical_value(headers: &HeaderMap, name: &str) -> Vec<u8> {
    let normalize = |value: &HeaderValue| -> Vec<u8> {
        let words = value.as_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        words.collect::<Vec<_>>().join(&b' ')
    };
    headers.get_all(name).iter().map(normalize).collect::<Vec<_>>().join(&b',')
}
