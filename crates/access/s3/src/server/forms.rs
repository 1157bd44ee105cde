//! Admits form uploads. They bypass `s3s`, which would read the whole file into memory before any access check.

use super::body::RequestBody;
use super::cors;
use super::verified::anonymous_user;
use crate::access::bucket_of_host;
use crate::call::{Admitted, Call, Shared, header};
use crate::content::Content;
use crate::exchange::Exchange;
use crate::form::policy::{self, Signature};
use crate::form::{Fields, Form};
use crate::op::post::{self, PostInput};
use crate::{buckets, unsupported};
use futures::{StreamExt, TryStreamExt};
use http::HeaderMap;
use http::request::Parts;
use http_body_util::BodyExt;
use rpc::security::web::Visitor;
use s3s::{HttpResponse, S3Result, s3_error};
use std::ops::RangeInclusive;
use std::sync::Arc;
use types::Clock;

/// The permission that a form's signature gives.
struct Grant {
    user: String,
    is_anonymous: bool,
    lengths: RangeInclusive<u64>,
}

pub(super) async fn respond(shared: &Arc<Shared>, head: &Parts, body: RequestBody) -> S3Result<HttpResponse> {
    let bucket = bucket_of(shared, head)?;
    let exchange = Exchange::of(&head.extensions);
    let content_type = header(&head.headers, "content-type").unwrap_or_default();
    let Form { mut fields, file } = Form::read(content_type, frames(body, exchange.clone())).await?;
    let key = policy::required(&fields, "key")?.to_owned();
    if !s3s::path::check_key(&key) {
        return Err(s3_error!(KeyTooLongError, "the key exceeds 1,024 bytes"));
    }
    // The policy applies to the actual target.
    if fields.insert("bucket".to_owned(), bucket.clone()).is_some_and(|named| named != bucket) {
        return Err(s3_error!(AccessDenied, "the form is for another bucket than {bucket}"));
    }
    let Grant { user, is_anonymous, lengths } = authenticate(shared, &head.headers, &fields).await?;
    let visitor = Visitor::of(&head.extensions);
    visitor.admit();
    exchange.set_operation(post::NAME);
    exchange.set_target(&bucket, Some(&key));
    let admitted = Admitted { user, is_anonymous, uri: head.uri.clone(), withheld: HeaderMap::new(), trailers: None };
    let call = Call::new(shared, exchange, admitted, post::headers_of(&fields)?);
    let scheme = if visitor.is_https { "https" } else { "http" };
    let host = header(&head.headers, "host").unwrap_or_default();
    let bucket_url = format!("{scheme}://{host}{}", head.uri.path().trim_end_matches('/'));
    let input = PostInput { bucket, key, bucket_url, fields, lengths };
    Box::pin(post::post_object(&call, &input, file)).await.inspect_err(|error| call.exchange.set_error_fields(error))
}

async fn authenticate(shared: &Shared, headers: &HeaderMap, fields: &Fields) -> S3Result<Grant> {
    let Some(signature) = Signature::of(fields)? else {
        return Ok(Grant { user: anonymous_user(shared, headers)?, is_anonymous: true, lengths: policy::ANY_LENGTH });
    };
    cors::check_signed_form(&shared.config, headers)?;
    let key = shared.keys.get(signature.key_id).await?;
    let secret = key.secret.expose_str().ok_or_else(|| s3_error!(InvalidAccessKeyId))?;
    let now = rpc::SystemClock.unix();
    let lengths = policy::check(&signature.verify(secret, now)?, fields, now)?;
    Ok(Grant { user: key.user.clone(), is_anonymous: false, lengths })
}

fn bucket_of(shared: &Shared, head: &Parts) -> S3Result<String> {
    if head.uri.query().is_some_and(|query| !query.is_empty()) {
        return Err(unsupported::refusal("multipart/form-data in a request with a query"));
    }
    let path = head.uri.path().trim_matches('/');
    let hosted = header(&head.headers, "host").and_then(|host| bucket_of_host(&shared.config.domains, host));
    let bucket = match hosted {
        Some(bucket) if path.is_empty() => bucket,
        None if !path.is_empty() && !path.contains('/') => path.to_owned(),
        _ => return Err(s3_error!(MethodNotAllowed, "post a form to the URL of a bucket, with the key as a field")),
    };
    if !buckets::is_valid_name(&bucket) {
        return Err(s3_error!(InvalidBucketName, "{bucket:?} is not a valid bucket name"));
    }
    Ok(bucket)
}

fn frames(body: RequestBody, exchange: Arc<Exchange>) -> Content {
    StreamExt::boxed(body.into_data_stream().inspect_ok(move |_| drop(exchange.take_buffered())))
}
