//! Signs requests to Azure, and authorises the source of a copy or a rename, which Azure checks separately.

use super::{encode, sensitive};
use http::header::AUTHORIZATION;
use http::{HeaderName, HeaderValue, Uri, request};
use reqsign_azure_storage::{Credential, RequestSigner, ServiceSasResource, ServiceSharedAccessSignature};
use reqsign_core::hash::{base64_decode, base64_hmac_sha256};
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, Result, SignRequest, SigningRequest};
use std::net::IpAddr;
use std::time::Duration;

const COPY_SOURCE: &str = "x-ms-copy-source";
const RENAME_SOURCE: &str = "x-ms-rename-source";
/// The standard headers that an account key signs, in order.
const SIGNED_HEADERS: &str = "content-encoding content-language content-length content-md5 content-type date \
    if-modified-since if-match if-none-match if-unmodified-since range";
/// Covers one request, and the clock skew that Azure tolerates.
const SOURCE_TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

pub async fn sign(
    context: &Context,
    parts: &mut request::Parts,
    key: &Credential,
    container: &str,
    time: Timestamp,
) -> Result<()> {
    // For Copy Blob within an account, a key or an identity covers the source too.
    let copies_block = parts.headers.contains_key("x-ms-source-range");
    let mut key = key.clone();
    match &mut key {
        Credential::SasToken { token, .. } => {
            *token = token.trim_start_matches('?').to_owned();
            append_query(parts, COPY_SOURCE, token)?;
            append_query(parts, RENAME_SOURCE, token)?;
        }
        Credential::SharedKey { account_name, account_key } if copies_block => {
            append_query(parts, COPY_SOURCE, &read_token(account_name, account_key, container, time)?)?;
        }
        Credential::BearerToken { .. } if !is_confidential(&parts.uri) => {
            return Err(Error::config_invalid("the token of an identity requires an HTTPS endpoint"));
        }
        Credential::BearerToken { token, .. } if copies_block => {
            parts.headers.insert("x-ms-copy-source-authorization", sensitive(&format!("Bearer {token}"))?);
        }
        Credential::SharedKey { .. } | Credential::BearerToken { .. } => {}
    }
    let date = HeaderValue::from_str(&time.format_http_date())?;
    if let Credential::SharedKey { account_name, account_key } = &key {
        parts.headers.insert("x-ms-date", date);
        return sign_with_key(parts, account_name, account_key);
    }
    RequestSigner::new().sign_request(context, parts, Some(&key), None).await?;
    parts.headers.insert("x-ms-date", date);
    Ok(())
}

/// Signs for the request's own date, which reqsign would replace with the host's.
fn sign_with_key(parts: &mut request::Parts, account: &str, key: &str) -> Result<()> {
    let request = SigningRequest::build(parts)?;
    let mut lines = vec![request.method.to_string()];
    for name in SIGNED_HEADERS.split(' ') {
        let value = request.header_get_or_default(&HeaderName::from_static(name))?;
        lines.push(if name == "content-length" && value == "0" { String::new() } else { value.to_owned() });
    }
    lines.push(SigningRequest::header_to_string(request.header_to_vec_with_prefix("x-ms-"), ":", "\n"));
    lines.push(format!("/{account}{}", request.path));
    let mut query: Vec<_> = request.query.iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
    query.sort();
    lines.extend(query.into_iter().map(|(name, value)| format!("{name}:{value}")));
    request.apply(parts)?;
    let signature = base64_hmac_sha256(&base64_decode(key)?, lines.join("\n").as_bytes());
    parts.headers.insert(AUTHORIZATION, sensitive(&format!("SharedKey {account}:{signature}"))?);
    Ok(())
}

fn is_confidential(uri: &Uri) -> bool {
    let address = uri.host().and_then(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().ok());
    uri.scheme_str() == Some("https") || address.is_some_and(|address| address.is_loopback())
}

/// Returns a SAS token that can read the container.
fn read_token(account: &str, key: &str, container: &str, time: Timestamp) -> Result<String> {
    let resource = ServiceSasResource::Container { container: container.to_owned() };
    let expiry = time + SOURCE_TOKEN_LIFETIME;
    let fields = ServiceSharedAccessSignature::new(account.into(), key.into(), resource, "r".into(), expiry).token()?;
    Ok(fields.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect::<Vec<_>>().join("&"))
}

/// Appends `query` to the URL in a header, if the request has that header.
fn append_query(parts: &mut request::Parts, header: &str, query: &str) -> Result<()> {
    if let Some(url) = parts.headers.get_mut(header) {
        let signed = format!("{}?{query}", String::from_utf8_lossy(url.as_bytes()));
        *url = sensitive(&signed)?;
    }
    Ok(())
}
