//! Signs requests to Azure, and authorises the source of a copy or a rename, which Azure checks separately.

use super::{encode, sensitive};
use http::{Uri, request};
use reqsign_azure_storage::{Credential, RequestSigner, ServiceSasResource, ServiceSharedAccessSignature};
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, Result, SignRequest};
use std::net::IpAddr;
use std::time::Duration;

const COPY_SOURCE: &str = "x-ms-copy-source";
const RENAME_SOURCE: &str = "x-ms-rename-source";
/// Covers one request, and the clock skew that Azure tolerates.
const SOURCE_TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

pub async fn sign(context: &Context, parts: &mut request::Parts, key: &Credential, container: &str) -> Result<()> {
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
            append_query(parts, COPY_SOURCE, &read_token(account_name, account_key, container)?)?;
        }
        Credential::BearerToken { .. } if !is_confidential(&parts.uri) => {
            return Err(Error::config_invalid("the token of an identity requires an HTTPS endpoint"));
        }
        Credential::BearerToken { token, .. } if copies_block => {
            parts.headers.insert("x-ms-copy-source-authorization", sensitive(&format!("Bearer {token}"))?);
        }
        Credential::SharedKey { .. } | Credential::BearerToken { .. } => {}
    }
    RequestSigner::new().sign_request(context, parts, Some(&key), None).await
}

fn is_confidential(uri: &Uri) -> bool {
    let address = uri.host().and_then(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().ok());
    uri.scheme_str() == Some("https") || address.is_some_and(|address| address.is_loopback())
}

/// Returns a SAS token that can read the container.
fn read_token(account: &str, key: &str, container: &str) -> Result<String> {
    let resource = ServiceSasResource::Container { container: container.to_owned() };
    let expiry = Timestamp::now() + SOURCE_TOKEN_LIFETIME;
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
