//! Version 4 signatures, in the variants of AWS, GCS and OSS.
//!
//! reqsign's signers always use the host's time, do not collapse spaces in headers, and lack GCS's HMAC keys.

use super::{encode, insert_host, sensitive};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue, request};
use reqsign_aws_v4::Credential;
use reqsign_core::hash::{hex_hmac_sha256, hex_sha256, hmac_sha256};
use reqsign_core::time::Timestamp;
use reqsign_core::{Result, SigningRequest};

const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";

#[derive(PartialEq, Eq)]
pub enum Variant {
    S3,
    Sts,
    Gcs,
    /// OSS signs the bucket as part of the path. `path_prefix` is `/bucket` if the URL has the bucket in its host.
    Oss {
        path_prefix: String,
    },
}

struct Names {
    algorithm: &'static str,
    key_prefix: &'static str,
    header_prefix: &'static str,
    service: &'static str,
}

impl Variant {
    pub fn sign(&self, parts: &mut request::Parts, key: &Credential, region: &str, time: Timestamp) -> Result<()> {
        let Names { algorithm, key_prefix, header_prefix, service } = self.names();
        let header = |suffix: &str| HeaderName::try_from(format!("{header_prefix}{suffix}")).expect("a valid name");
        let timestamp = time.format_iso8601();
        insert_host(parts)?;
        parts.headers.insert(header("date"), HeaderValue::from_str(&timestamp)?);
        if let Some(token) = key.session_token.as_deref().filter(|token| !token.is_empty()) {
            parts.headers.insert(header("security-token"), sensitive(token)?);
        }
        let payload = parts.headers.entry(header("content-sha256"));
        let payload = payload.or_insert(HeaderValue::from_static(UNSIGNED_PAYLOAD)).clone();

        let request = SigningRequest::build(parts)?;
        let mut names = request.header_name_to_vec_sorted();
        let mut canonical = format!("{}\n{}\n", request.method, self.canonical_target(&request)).into_bytes();
        for name in &names {
            canonical.extend(format!("{name}:").bytes());
            canonical.extend(self.canonical_value(&request.headers, name));
            canonical.push(b'\n');
        }
        if self.is_oss() {
            names.retain(|name| !name.starts_with(header_prefix) && !matches!(*name, "content-md5" | "content-type"));
        }
        let names = names.join(";");
        canonical.extend(format!("\n{names}\n").bytes());
        canonical.extend_from_slice(payload.as_bytes());
        request.apply(parts)?;

        let scope = format!("{}/{region}/{service}/{}_request", time.format_date(), key_prefix.to_ascii_lowercase());
        let secret = format!("{key_prefix}{}", key.secret_access_key).into_bytes();
        let secret = scope.split('/').fold(secret, |secret, step| hmac_sha256(&secret, step.as_bytes()));
        let text = format!("{algorithm}-HMAC-SHA256\n{timestamp}\n{scope}\n{}", hex_sha256(&canonical));
        let fields = [
            format!("{algorithm}-HMAC-SHA256 Credential={}/{scope}", key.access_key_id),
            format!("{}={names}", if self.is_oss() { "AdditionalHeaders" } else { "SignedHeaders" }),
            format!("Signature={}", hex_hmac_sha256(&secret, text.as_bytes())),
        ];
        parts.headers.insert(AUTHORIZATION, sensitive(&fields.join(if self.is_oss() { "," } else { ", " }))?);
        Ok(())
    }

    fn names(&self) -> Names {
        match self {
            Variant::S3 => Names { algorithm: "AWS4", key_prefix: "AWS4", header_prefix: "x-amz-", service: "s3" },
            Variant::Sts => Names { service: "sts", ..Variant::S3.names() },
            Variant::Gcs => {
                Names { algorithm: "GOOG4", key_prefix: "GOOG4", header_prefix: "x-goog-", service: "storage" }
            }
            Variant::Oss { .. } => {
                Names { algorithm: "OSS4", key_prefix: "aliyun_v4", header_prefix: "x-oss-", service: "oss" }
            }
        }
    }

    fn is_oss(&self) -> bool {
        matches!(self, Variant::Oss { .. })
    }

    /// Returns the path and the query, on two lines.
    fn canonical_target(&self, request: &SigningRequest) -> String {
        let prefix = if let Variant::Oss { path_prefix } = self { path_prefix.as_str() } else { "" };
        let path: Vec<String> = request.path_percent_decoded().split('/').map(encode).collect();
        let mut query: Vec<_> = request.query.iter().map(|(name, value)| (encode(name), encode(value))).collect();
        query.sort();
        let parameter = |(name, value): (String, String)| {
            if value.is_empty() && self.is_oss() { name } else { format!("{name}={value}") }
        };
        format!("{prefix}{}\n{}", path.join("/"), query.into_iter().map(parameter).collect::<Vec<_>>().join("&"))
    }

    /// Joins the values of a header. Except on OSS, a run of spaces is signed as one, although it is sent unchanged.
    fn canonical_value(&self, headers: &HeaderMap, name: &str) -> Vec<u8> {
        let normalize = |value: &HeaderValue| -> Vec<u8> {
            if self.is_oss() {
                return value.as_bytes().trim_ascii().to_vec();
            }
            let words = value.as_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
            words.collect::<Vec<_>>().join(&b' ')
        };
        headers.get_all(name).iter().map(normalize).collect::<Vec<_>>().join(&b',')
    }
}
