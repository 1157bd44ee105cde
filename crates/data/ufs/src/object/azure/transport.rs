//! Adapts requests to Azure before they are signed, and gives responses the headers and error documents of S3.

use super::batch::Subrequests;
use super::headers::{from_azure, to_azure};
use crate::error::Failure;
use crate::object::fail::unreachable;
use crate::object::network::{Body, Chunks, Transport, body_of, buffer};
use crate::object::part::Part;
use crate::object::sign::SigningTransport;
use crate::object::transport::text;
use crate::object::xml;
use async_trait::async_trait;
use futures::{StreamExt, stream};
use http::header::CONTENT_LENGTH;
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, request};
use quick_xml::escape::escape;
use reqsign_core::hash::base64_encode;
use types::crc::{self, CrcAlgorithm};

/// The first version whose listings can start at a name.
const API_VERSION: &str = "2026-02-06";

/// A request extension that selects the account's Data Lake endpoint.
#[derive(Clone, Copy)]
pub struct DataLake;

pub(in crate::object) struct BlobTransport(pub SigningTransport);

#[async_trait]
impl Transport for BlobTransport {
    async fn fetch(&self, request: Request<Chunks>) -> Result<Response<Body>, Failure> {
        let (mut parts, mut body) = request.into_parts();
        parts.uri = locate(&parts)?;
        parts.headers.insert("x-ms-version", HeaderValue::from_static(API_VERSION));
        if let Some(subrequests) = parts.extensions.remove::<Subrequests>() {
            let encoded = Box::pin(subrequests.encode(&self.0.signer)).await?;
            parts.headers.insert(CONTENT_LENGTH, encoded.len().into());
            body = vec![encoded.into()];
        }
        if parts.method == Method::PUT && parts.uri.query().is_none_or(|query| query.starts_with("comp=block")) {
            Box::pin(adapt_write(&mut parts, &body)).await?;
        }
        let mut response = self.0.fetch(Request::from_parts(parts, body)).await?;
        // Azurite accepts a range that starts at the end of the blob.
        if response.status() == StatusCode::PARTIAL_CONTENT && text(response.headers(), &CONTENT_LENGTH) == Some("0") {
            *response.status_mut() = StatusCode::RANGE_NOT_SATISFIABLE;
        }
        if !response.status().is_success() {
            return with_error_document(response).await;
        }
        let translated = from_azure(response.headers());
        response.headers_mut().extend(translated);
        Ok(response)
    }
}

fn locate(parts: &request::Parts) -> Result<Uri, Failure> {
    // The URL of a container has no trailing slash.
    let mut url = parts.uri.to_string().replacen("/?restype=", "?restype=", 1);
    if parts.extensions.get::<DataLake>().is_some() && parts.uri.host().is_some_and(|host| host.contains(".blob.")) {
        url = url.replacen(".blob.", ".dfs.", 1);
    }
    url.parse::<Uri>().map_err(|error| Failure::BadSetting { words: format!("the URL is invalid: {error}") })
}

/// Adapts Put Blob, Copy Blob, Put Block or Put Block List.
async fn adapt_write(parts: &mut request::Parts, body: &Chunks) -> Result<(), Failure> {
    parts.headers = to_azure(&parts.headers);
    if parts.uri.query().is_none() && !parts.headers.contains_key("x-ms-copy-source") {
        parts.headers.insert("x-ms-blob-type", HeaderValue::from_static("BlockBlob"));
    }
    let spilled = parts.extensions.get::<Part>().cloned();
    // Azure accepts only one checksum.
    if (spilled.is_some() || !body.is_empty()) && !parts.headers.contains_key("content-md5") {
        let checksum = crc64(body.clone(), spilled).await?;
        parts.headers.insert("x-ms-content-crc64", checksum);
    }
    Ok(())
}

/// Returns the checksum with which Azure verifies the body of a request.
async fn crc64(body: Chunks, spilled: Option<Part>) -> Result<HeaderValue, Failure> {
    let mut chunks = match spilled {
        Some(part) => part.into_stream(),
        None => stream::iter(body).map(Ok).boxed(),
    };
    let mut digest = crc::digest(CrcAlgorithm::Crc64Nvme);
    while let Some(chunk) = chunks.next().await {
        digest.update(&chunk.map_err(|error| unreachable("cannot read a part", &error))?);
    }
    Ok(HeaderValue::try_from(base64_encode(&digest.finalize().to_le_bytes())).expect("base 64 is a valid value"))
}

/// Rebuilds an error from its code header, because HEAD returns no document and the Data Lake endpoint returns JSON.
async fn with_error_document(response: Response<Body>) -> Result<Response<Body>, Failure> {
    let Some(code) = text(response.headers(), &HeaderName::from_static("x-ms-error-code")).map(str::to_owned) else {
        return Ok(response);
    };
    let response = buffer(response).await?;
    let refusal: xml::Refusal = xml::parse("Error", response.body()).unwrap_or_default();
    let document =
        format!("<Error><Code>{}</Code><Message>{}</Message></Error>", escape(&code), escape(&refusal.message));
    Ok(response.map(|_| body_of(document.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_of_a_data_lake_request_changes() {
        let located = |url: &str| {
            let (parts, ()) = Request::put(url).extension(DataLake).body(()).expect("a request").into_parts();
            locate(&parts).expect("a URL").to_string()
        };
        assert_eq!(located("https://a.blob.test/c/x.blob.y"), "https://a.dfs.test/c/x.blob.y");
        assert_eq!(located("http://localhost/a/c/x.blob.y"), "http://localhost/a/c/x.blob.y");
    }
}
