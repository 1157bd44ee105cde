//! Passes one request through `s3s`, and completes its response.

use super::body::RequestBody;
use super::verified::Verified;
use super::{cors, error_document, forms, health, options};
use crate::access::{Access, XML_BYTES_MAX};
use crate::call::{Shared, parameter};
use crate::exchange::Exchange;
use crate::op::Operations;
use crate::{error, form, storage, unsupported};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use http::request::Parts;
use http::{HeaderValue, Request, StatusCode, Uri};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use rpc::security::web::Visitor;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, HttpResponse, S3Error, S3Result, s3_error};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::time::timeout;
use types::Entropy;

const HEADER_BYTES_MAX: usize = 16 << 10;
/// Operations whose duration grows with the object, and whose clients expect errors inside a 200 response.
const LONG_OPERATIONS: [&str; 3] = ["CompleteMultipartUpload", "CopyObject", "UploadPartCopy"];
/// The AWS SDK for C++ gives up after three seconds at less than one byte per second.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_PADDING: &[u8] = b"        ";
const XML_DECLARATION: &[u8] = br#"<?xml version="1.0" encoding="UTF-8"?>"#;

/// Whether a connection is within the limit on connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Served,
    Excess,
}

pub(super) struct Handler {
    shared: Arc<Shared>,
    service: S3Service,
    /// Tells apart the gateways behind a load balancer. It changes at every start.
    host_id: u64,
    next_request_id: AtomicU64,
}

impl Handler {
    pub fn new(shared: Arc<Shared>) -> Arc<Handler> {
        let mut operations = service_builder(&shared);
        operations.set_access(Access(shared.clone()));
        let mut service = service_builder(&shared);
        service.set_route(Verified { shared: shared.clone(), operations: operations.build() });
        let [host_id, first_id] = [(); 2].map(|()| rpc::SystemEntropy.next_u64());
        Arc::new(Handler { shared, service: service.build(), host_id, next_request_id: first_id.into() })
    }

    pub async fn respond(self: Arc<Self>, request: Request<Incoming>, admission: Admission) -> HttpResponse {
        let (mut head, incoming) = request.into_parts();
        if let Some(response) = health::respond(&self.shared, &head).await {
            return response;
        }
        let id = self.next_request_id.fetch_add(1, Ordering::Relaxed);
        let exchange = Exchange::new(self.shared.budget.clone());
        head.extensions.insert(exchange.clone());
        let body = RequestBody::new(incoming, exchange.clone(), self.shared.config.idle_timeout);
        let cors_headers = cors::response_headers(&self.shared.config, &head);
        let expects_continue = head.headers.contains_key("expect");
        let mut pending = self.clone().run(id, head, body.clone(), admission).boxed();
        let mut response = loop {
            match timeout(KEEP_ALIVE_INTERVAL, &mut pending).await {
                Ok(response) => break response,
                Err(_) if exchange.is_running() && LONG_OPERATIONS.contains(&exchange.operation()) => {
                    break keep_alive(pending);
                }
                Err(_) => {}
            }
        };
        if (expects_continue && !body.has_started()) || !body.discard().await {
            response.headers_mut().insert("connection", HeaderValue::from_static("close"));
        }
        response.headers_mut().insert("x-amz-request-id", id.into());
        response.headers_mut().insert("x-amz-id-2", self.host_id.into());
        response.headers_mut().extend(cors_headers);
        response
    }

    async fn run(self: Arc<Self>, id: u64, head: Parts, body: RequestBody, admission: Admission) -> HttpResponse {
        let (started, uri, exchange) = (Instant::now(), head.uri.clone(), Exchange::of(&head.extensions));
        let mut response = self.dispatch(&exchange, head, body, admission).await.unwrap_or_else(error_response);
        response.headers_mut().extend(exchange.take_headers());
        if !response.status().is_success() {
            response.headers_mut().remove(storage::ENCRYPTION_HEADER);
            response.headers_mut().remove(storage::KMS_KEY_HEADER);
        }
        // `s3s` sets the status of a partial response only for GetObject.
        if response.status() == StatusCode::OK && response.headers().contains_key("content-range") {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        let (operation, status, path) = (exchange.operation(), response.status(), uri.path());
        // Object data is always a stream, so a body in memory is XML.
        if let Some(xml) = response.body().bytes().filter(|xml| !xml.is_empty()) {
            if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
                tracing::warn!(id, operation, path, response = ?String::from_utf8_lossy(&xml), "an S3 request failed");
            }
            let xml = match operation {
                _ if !status.is_success() => error_document::complete(&xml, self.error_fields(id, &uri, &exchange)),
                "GetObjectAttributes" => unquote_etag(&xml),
                _ => xml,
            };
            *response.body_mut() = exchange.attach(escape_control_characters(xml)).into();
        }
        tracing::debug!(id, operation, path, status = status.as_u16(), "S3 request");
        self.shared.metrics.record(operation, status, started.elapsed());
        response
    }

    /// Returns the fields of the operation's error, followed by those that describe the request.
    fn error_fields(&self, id: u64, uri: &Uri, exchange: &Exchange) -> error::Fields {
        let (bucket, key) = exchange.target().unzip();
        let request = [
            ("BucketName", bucket),
            ("Key", key.flatten()),
            ("UploadId", parameter(uri, "uploadId").map(String::from)),
            ("Resource", Some(uri.path().to_owned())),
            ("RequestId", Some(id.to_string())),
            ("HostId", Some(self.host_id.to_string())),
        ];
        let mut fields = exchange.take_error_fields();
        fields.extend(request.into_iter().filter_map(|(name, value)| Some((name, value?))));
        fields
    }

    async fn dispatch(
        &self,
        exchange: &Exchange,
        mut head: Parts,
        body: RequestBody,
        admission: Admission,
    ) -> S3Result<HttpResponse> {
        if admission == Admission::Excess {
            return Err(s3_error!(SlowDown, "too many connections; retry, or raise goosefs.proxy.s3.connections.max"));
        }
        let visitor = Visitor::of(&head.extensions);
        visitor.check_https().map_err(|why| s3_error!(AccessDenied, "{}", why.message()))?;
        visitor.count_if_plaintext();
        check_head(&head)?;
        if !visitor.is_https {
            unsupported::check_plaintext(&head.headers)?;
        }
        if cors::is_preflight(&head) {
            exchange.set_operation("Preflight");
            return cors::preflight(&self.shared.config, &head);
        }
        if form::is_form(&head) {
            let response = Box::pin(forms::respond(&self.shared, &head, body.clone())).await;
            return body.take_failure().map_or(response, Err);
        }
        if options::is_presigned_v2(&head.uri) {
            options::copy_from_query(&head.method, &head.uri, &mut head.headers)?;
        }
        head.extensions.insert(body.clone());
        let response = self.service.call(Request::from_parts(head, Body::http_body(body.clone()))).await;
        if let Some(failure) = body.take_failure() {
            return Err(failure);
        }
        let response = response.map_err(encoding_failure)?;
        response.body().bytes().and_then(|xml| error::explain(&xml)).map_or(Ok(response), Err)
    }
}

/// Configures what both passes through `s3s` need. The second has no signature to verify, but `s3s` calls the access
/// check only if it has a source of keys.
fn service_builder(shared: &Arc<Shared>) -> S3ServiceBuilder {
    let mut limits = S3Config::default();
    limits.xml_max_body_size = XML_BYTES_MAX;
    let access = Access(shared.clone());
    let mut service = S3ServiceBuilder::new(Operations(shared.clone()));
    service.set_config(Arc::new(StaticConfigProvider::new(Arc::new(limits))));
    service.set_host(access.clone());
    service.set_validation(access.clone());
    service.set_auth(access);
    service
}

pub(super) fn encoding_failure(error: s3s::HttpError) -> S3Error {
    s3_error!(InternalError, "cannot encode the response: {:?}", s3s::StdError::from(error))
}

fn check_head(head: &Parts) -> S3Result<()> {
    let header_bytes: usize = head.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if header_bytes + head.uri.query().map_or(0, str::len) > HEADER_BYTES_MAX {
        return Err(s3_error!(RequestHeaderSectionTooLarge, "the headers and query exceed {HEADER_BYTES_MAX} bytes"));
    }
    // `s3s` would leave such a header out of the signature.
    if let Some((name, _)) = head.headers.iter().find(|(_, value)| str::from_utf8(value.as_bytes()).is_err()) {
        return Err(s3_error!(InvalidArgument, "the header {name} is not UTF-8"));
    }
    Ok(())
}

fn error_response(error: S3Error) -> HttpResponse {
    error.to_http_response().expect("writing XML to memory cannot fail")
}

/// Answers 200 now, and sends white space until the result or error follows, as S3 does.
fn keep_alive(pending: BoxFuture<'static, HttpResponse>) -> HttpResponse {
    let rest = stream::unfold(Some(pending), |pending| async move {
        let mut pending = pending?;
        let Ok(response) = timeout(KEEP_ALIVE_INTERVAL, &mut pending).await else {
            return Some((Bytes::from_static(KEEP_ALIVE_PADDING), Some(pending)));
        };
        let xml = response.body().bytes()?;
        Some((xml.slice_ref(xml.strip_prefix(XML_DECLARATION).unwrap_or(&xml)), None))
    });
    let frames = stream::iter([Bytes::from_static(XML_DECLARATION)]).chain(rest).map(Frame::data);
    let mut response = HttpResponse::new(Body::http_body_unsync(StreamBody::new(frames.map(Ok::<_, Infallible>))));
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/xml"));
    response
}

/// GetObjectAttributes is the one operation whose ETag has no quotes.
fn unquote_etag(xml: &[u8]) -> Bytes {
    String::from_utf8_lossy(xml).replace("<ETag>\"", "<ETag>").replace("\"</ETag>", "</ETag>").into()
}

/// Writes control characters as references, as S3 does. A parser would turn a raw carriage return into a line feed.
fn escape_control_characters(xml: Bytes) -> Bytes {
    if xml.iter().all(|byte| *byte >= b' ') {
        return xml;
    }
    let mut escaped = Vec::with_capacity(xml.len());
    for byte in xml {
        match byte {
            ..b' ' => escaped.extend_from_slice(format!("&#x{byte:X};").as_bytes()),
            _ => escaped.push(byte),
        }
    }
    escaped.into()
}
