//! PostObject: stores the file of an admitted form as PutObject would.

use super::paging::url_encode;
use super::put;
use crate::attributes::{self, Attributes, Tags};
use crate::call::Call;
use crate::content::{Content, STREAM_BYTES};
use crate::form::Fields;
use crate::object::{self, Receipt};
use crate::{storage, unsupported};
use client::files::Condition;
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};
use quick_xml::escape::partial_escape;
use s3s::xml::{Deserialize, Deserializer};
use s3s::{HttpResponse, S3Result, dto, s3_error};
use std::ops::RangeInclusive;

pub(crate) const NAME: &str = "PostObject";

pub(crate) struct PostInput {
    pub bucket: String,
    pub key: String,
    /// The URL to which the form was posted, without a final slash.
    pub bucket_url: String,
    pub fields: Fields,
    /// The lengths that the file may have.
    pub lengths: RangeInclusive<u64>,
}

/// Returns the headers that the fields stand for. The request's own headers are unsigned, so none of them applies.
pub(crate) fn headers_of(fields: &Fields) -> S3Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in fields {
        let name = if name == "acl" { "x-amz-acl" } else { name.as_str() };
        if attributes::is_stored(name) || name.starts_with("x-amz-") || name == "content-md5" {
            unsupported::check_header(name, value.as_bytes())?;
            let parsed = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            let (header, value) =
                parsed.ok_or_else(|| s3_error!(InvalidArgument, "the form field {name:?} is not a valid header"))?;
            headers.insert(header, value);
        }
    }
    Ok(headers)
}

pub(crate) async fn post_object(call: &Call, input: &PostInput, file: Content) -> S3Result<HttpResponse> {
    Box::pin(storage::check(call)).await?;
    let mut attributes = Attributes::of_request(call)?;
    if let Some(xml) = input.fields.get("tagging").filter(|xml| !xml.is_empty()) {
        attributes.tags = parse_tags(xml)?;
    }
    let target = call.locate_target(&input.bucket, &input.key).await?;
    call.exchange.reserve(STREAM_BYTES).await?;
    let content = bounded(call, file, &input.lengths);
    let entry = put::store(call, &target, attributes, Condition::Any, content, None).await?;
    if let Some(checksum) = Receipt::checksum_of(&entry) {
        call.exchange.set_header(&checksum.algorithm.header(), &checksum.value);
    }
    Ok(response(call, input, &format!("\"{}\"", object::etag(&entry).value())))
}

fn parse_tags(xml: &str) -> S3Result<Tags> {
    let tagging = dto::Tagging::deserialize(&mut Deserializer::new(xml.as_bytes()))
        .map_err(|_| s3_error!(MalformedXML, "the form field tagging is not a Tagging document"))?;
    Tags::new(attributes::tag_pairs(tagging))
}

/// Makes `file` fail unless its length is within `lengths`. The write is then not committed.
fn bounded(call: &Call, file: Content, lengths: &RangeInclusive<u64>) -> Content {
    let min = *lengths.start();
    let max = *lengths.end();
    let checked = stream::try_unfold((file, 0_u64), move |(mut file, before)| async move {
        let chunk = file.try_next().await?;
        let length = before + chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        match chunk {
            _ if length > max => Err(s3_error!(EntityTooLarge, "this form allows at most {max} bytes")),
            None if length < min => Err(s3_error!(EntityTooSmall, "this form requires at least {min} bytes")),
            chunk => Ok(chunk.map(|chunk| (chunk, (file, length)))),
        }
    });
    let received = call.shared.metrics.received_bytes.clone();
    let counted = checked.inspect_ok(move |chunk| {
        received.inc_by(chunk.len() as u64);
    });
    counted.boxed()
}

fn response(call: &Call, input: &PostInput, etag: &str) -> HttpResponse {
    let location = format!("{}/{}", input.bucket_url, url_encode(&input.key));
    let redirect = redirect_url(input, etag);
    call.exchange.set_header("etag", etag);
    call.exchange.set_header("location", redirect.as_ref().unwrap_or(&location));
    let mut response = HttpResponse::default();
    *response.status_mut() = match input.fields.get("success_action_status").map(String::as_str) {
        _ if redirect.is_some() => StatusCode::SEE_OTHER,
        Some("200") => StatusCode::OK,
        Some("201") => StatusCode::CREATED,
        _ => StatusCode::NO_CONTENT,
    };
    if response.status() == StatusCode::CREATED {
        let values = [("Location", location.as_str()), ("Bucket", &input.bucket), ("Key", &input.key), ("ETag", etag)];
        let elements = values.map(|(name, value)| format!("<{name}>{}</{name}>", partial_escape(value))).concat();
        let xml = format!(r#"<?xml version="1.0" encoding="UTF-8"?><PostResponse>{elements}</PostResponse>"#);
        call.exchange.set_header("content-type", "application/xml");
        *response.body_mut() = xml.into();
    }
    response
}

/// Returns the page that the browser opens next. As in S3, an invalid URL is ignored.
fn redirect_url(input: &PostInput, etag: &str) -> Option<String> {
    let url = input.fields.get("success_action_redirect").or(input.fields.get("redirect"))?;
    let is_valid = url.parse::<Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    let (page, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
    let separator = if page.contains('?') { '&' } else { '?' };
    let query = format!("bucket={}&key={}&etag={}", input.bucket, url_encode(&input.key), url_encode(etag));
    is_valid.then(|| format!("{page}{separator}{query}{fragment}"))
}
