//! Admits requests: finds their bucket name and operation, and adds the signature rules that `s3s` leaves out.

use crate::call::{Shared, header, parameter, parameters};
use crate::exchange::Exchange;
use crate::{buckets, op, unsupported};
use http::{HeaderMap, Uri};
use ring::hmac;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::host::{S3Host, VirtualHost};
use s3s::validation::NameValidation;
use s3s::{S3Result, s3_error};
use std::sync::Arc;
use types::Clock;

/// Maximum size of an XML body. It fits a CompleteMultipartUpload request for 10,000 parts with checksums.
pub(crate) const XML_BYTES_MAX: usize = 4 << 20;
const CLOCK_SKEW_SECONDS: i64 = 15 * 60;
const PRESIGNED_SECONDS_MAX: i64 = 7 * 24 * 60 * 60;

#[derive(Clone)]
pub(crate) struct Access(pub Arc<Shared>);

#[async_trait::async_trait]
impl S3Auth for Access {
    async fn get_secret_key(&self, id: &str) -> S3Result<SecretKey> {
        let key = self.0.keys.get(id).await?;
        key.secret.expose_str().map(SecretKey::from).ok_or_else(|| s3_error!(InvalidAccessKeyId))
    }
}

#[async_trait::async_trait]
impl S3Access for Access {
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        let exchange = Exchange::of(request.extensions_mut());
        let path = request.s3_path();
        if let Some(bucket) = path.get_bucket_name() {
            exchange.set_target(bucket, path.get_object_key());
        }
        let name = request.s3_op().name();
        let operation = op::NAMES.iter().copied().find(|served| *served == name);
        let operation = operation.ok_or_else(|| unsupported::refusal(name))?;
        exchange.set_operation(operation);
        unsupported::check(operation, request.method(), request.headers(), request.uri())?;
        if !matches!(operation, "PutObject" | "UploadPart") {
            // The text and the parsed document are in memory together.
            exchange.reserve(2 * xml_length(request.headers())?).await?;
        }
        Ok(())
    }
}

impl S3Host for Access {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(match bucket_of_host(&self.0.config.domains, host) {
            Some(bucket) => VirtualHost::new(host).with_bucket(bucket),
            None => VirtualHost::new(host),
        })
    }
}

impl NameValidation for Access {
    fn validate_bucket_name(&self, name: &str) -> bool {
        buckets::is_valid_name(name)
    }
}

/// Returns the bucket that a Host header names, or `None` for a path-style request.
pub(crate) fn bucket_of_host(domains: &[String], host: &str) -> Option<String> {
    let host = host.split(':').next()?.to_ascii_lowercase();
    if domains.contains(&host) {
        return None;
    }
    let buckets = domains.iter().filter_map(|domain| host.strip_suffix(domain.as_str())?.strip_suffix('.'));
    buckets.min_by_key(|bucket| bucket.len()).map(str::to_owned)
}

fn xml_length(headers: &HeaderMap) -> S3Result<u64> {
    if headers.contains_key("transfer-encoding") {
        return Err(s3_error!(MissingContentLength, "an XML body needs a Content-Length header"));
    }
    let length = header(headers, "content-length").and_then(|text| text.parse().ok()).unwrap_or(0);
    if length > XML_BYTES_MAX as u64 {
        return Err(s3_error!(MaxMessageLengthExceeded, "the XML body exceeds {XML_BYTES_MAX} bytes"));
    }
    Ok(length)
}

/// Requires that a verified signature expires and covers every `x-amz-*` header. Otherwise the holder of a presigned
/// upload URL could add `x-amz-copy-source` and read other objects.
pub(crate) fn check_signature_scope(headers: &HeaderMap, uri: &Uri) -> S3Result<()> {
    let presigned = (parameter(uri, "Signature"), parameter(uri, "X-Amz-Signature"));
    let signed = match (headers.get("authorization"), presigned) {
        // Signature Version 2 covers all `x-amz-*` headers. It is boto3's default for presigned URLs.
        (None, (Some(_), None)) => {
            // `s3s` leaves a repeated subresource out of the signature, but still routes by it.
            let mut names = std::collections::HashSet::new();
            if let Some((name, _)) = parameters(uri).find(|(name, _)| !names.insert(name.clone())) {
                return Err(s3_error!(InvalidArgument, "the query parameter {name:?} is repeated"));
            }
            return check_expiry(uri, "Expires", rpc::SystemClock.unix().0 / 1000 + CLOCK_SKEW_SECONDS);
        }
        (None, (None, Some(_))) => {
            check_expiry(uri, "X-Amz-Expires", 0)?;
            parameter(uri, "X-Amz-SignedHeaders")
        }
        (Some(authorization), (None, None)) => authorization.to_str().ok().and_then(signed_headers).map(Into::into),
        _ => return Err(s3_error!(InvalidArgument, "a request must have only one signature")),
    };
    let signed = signed.ok_or_else(|| s3_error!(InvalidRequest, "sign the request with AWS4-HMAC-SHA256"))?;
    let must_be_signed = |name: &&str| name.starts_with("x-amz-") && *name != "x-amz-content-sha256";
    let mut names = headers.keys().map(|name| name.as_str()).filter(must_be_signed);
    match names.find(|name| !signed.split(';').any(|signed| signed == *name)) {
        Some(name) => Err(s3_error!(AccessDenied, "the header {name} is not covered by the signature")),
        None => Ok(()),
    }
}

/// Requires that the parameter `name` is at most seven days above `start_seconds`.
fn check_expiry(uri: &Uri, name: &str, start_seconds: i64) -> S3Result<()> {
    match parameter(uri, name).and_then(|text| text.parse::<i64>().ok()) {
        Some(seconds) if seconds <= start_seconds + PRESIGNED_SECONDS_MAX => Ok(()),
        _ => Err(s3_error!(AuthorizationQueryParametersError, "a presigned URL must expire within seven days")),
    }
}

/// Derives the key of Signature Version 4 for `scope`, which is `DATE/REGION/s3/aws4_request`.
pub(crate) fn signing_key(secret: &str, scope: &str) -> hmac::Key {
    let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
    let derive = |parent: hmac::Key, part: &str| key(hmac::sign(&parent, part.as_bytes()).as_ref());
    scope.split('/').fold(key(format!("AWS4{secret}").as_bytes()), derive)
}

fn signed_headers(authorization: &str) -> Option<&str> {
    authorization.strip_prefix("AWS4-HMAC-SHA256")?.split_once("SignedHeaders=")?.1.split(',').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_subdomains_of_configured_domains_name_buckets() {
        let domains = ["example".to_owned(), "s3.example".to_owned()];
        let bucket = |host| bucket_of_host(&domains, host);
        assert_eq!(bucket("My.Lake.s3.example:9211").as_deref(), Some("my.lake"));
        for host in ["s3.example:9211", "noexample", "gateway.test", "[::1]:9211", ""] {
            assert_eq!(bucket(host), None, "{host}");
        }
    }
}
