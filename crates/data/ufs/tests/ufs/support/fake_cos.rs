//! A fake COS service that replaces the network transport. It implements the requests that this crate sends, with COS's
//! header names, markers and error documents.
//!
//! Testing against real COS needs real credentials. This fake checks the client side against the documented protocol.

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use ufs::{Body, Chunks, CosOptions, Failure, ObjectStore, Transport};

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// Responds with this status and error code.
    Refuse(u16, &'static str),
    Delay(Duration),
    /// Responds at once, and waits this long before each chunk of the body.
    Trickle(Duration),
    /// Carries out the request, then responds with a server error.
    LoseResponse,
}

#[derive(Clone, Default)]
pub struct FakeCos(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    objects: BTreeMap<String, (Bytes, String)>,
    uploads: HashMap<String, BTreeMap<u32, Bytes>>,
    /// The content type and user metadata of the last write, by request path.
    metadata: HashMap<String, HeaderMap>,
    writes: u64,
    /// Number of listing requests.
    listings: u64,
    /// The bit to flip in the next object that is read.
    flip: Option<u64>,
    /// The bit to flip in the next object or part that is written.
    flip_written: Option<u64>,
    /// Each request as `METHOD /path?query`, with its headers.
    log: Vec<(String, HeaderMap)>,
    faults: Vec<(&'static str, usize, Fault)>,
    /// Each delayed request holds a clone.
    delayed: Arc<()>,
    most_delayed: usize,
}

struct FakeResponse {
    status: StatusCode,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
}

impl FakeCos {
    /// Opens a store on this bucket. Property names are given without `fs.cosn.`.
    pub fn open(&self, prefix: &str, properties: &[(&str, &str)]) -> ObjectStore {
        let base = [
            ("bucket.endpoint_suffix", "cos.test.example"),
            ("userinfo.appid", "1250000000"),
            ("userinfo.secretId", "cosid"),
            ("userinfo.secretKey", "coskey"),
        ];
        let all = base.iter().chain(properties).map(|(name, value)| (format!("fs.cosn.{name}"), value.to_string()));
        let options = CosOptions::parse(&format!("cosn://bucket/{prefix}"), &all.collect()).expect("valid properties");
        ObjectStore::cos_with_transport(options, self.clone()).expect("valid settings")
    }
    /// Applies a fault to the next `times` requests whose `METHOD /path?query` contains `pattern`.
    pub fn inject(&self, pattern: &'static str, times: usize, fault: Fault) {
        self.0.lock().expect("no panic").faults.push((pattern, times, fault));
    }
    /// Returns the headers of the requests so far that match `pattern`.
    pub fn requests(&self, pattern: &str) -> Vec<HeaderMap> {
        let state = self.0.lock().expect("no panic");
        state.log.iter().filter(|(line, _)| line.contains(pattern)).map(|(_, headers)| headers.clone()).collect()
    }
    /// Returns the largest number of requests that were delayed at the same time.
    pub fn most_delayed(&self) -> usize {
        self.0.lock().expect("no panic").most_delayed
    }
    /// Adds a header to the responses about an object, as if another program had stored it.
    pub fn store_header(&self, key: &str, name: &'static str, value: &str) {
        let value = HeaderValue::from_bytes(value.as_bytes()).expect("no control characters");
        self.0.lock().expect("no panic").metadata.entry(format!("/{key}")).or_default().insert(name, value);
    }
    pub fn open_uploads(&self) -> usize {
        self.0.lock().expect("no panic").uploads.len()
    }
    pub fn clear_faults(&self) {
        self.0.lock().expect("no panic").faults.clear();
    }
    async fn respond(&self, request: Request<Chunks>, fault: Option<Fault>) -> FakeResponse {
        let state = || self.0.lock().expect("no panic");
        match fault {
            None | Some(Fault::Trickle(_)) => {}
            Some(Fault::Refuse(status, code)) => return refuse(status.try_into().expect("a status"), code),
            Some(Fault::Delay(delay)) => {
                let _delayed = state().begin_delay();
                tokio::time::timeout(delay, std::future::pending::<()>())
                    .await
                    .expect_err("only the timeout ends the wait");
            }
            Some(Fault::LoseResponse) => {
                state().handle(request);
                return plain(StatusCode::BAD_GATEWAY);
            }
        }
        state().handle(request)
    }
    pub fn listings(&self) -> u64 {
        self.0.lock().expect("no panic").listings
    }
    /// Flips one bit of the next object that is read. `bit` wraps around at the end of the data.
    pub fn flip_next(&self, bit: u64) {
        self.0.lock().expect("no panic").flip = Some(bit);
    }
    /// Like [`FakeCos::flip_next`], for the next object or part that is written.
    pub fn flip_next_written(&self, bit: u64) {
        self.0.lock().expect("no panic").flip_written = Some(bit);
    }
}

#[async_trait]
impl Transport for FakeCos {
    async fn fetch(&self, request: Request<Chunks>) -> Result<Response<Body>, Failure> {
        let is_head = request.method() == Method::HEAD;
        let metadata = self.0.lock().expect("no panic").exchange_metadata(&request);
        let fault = self.0.lock().expect("no panic").record(&request);
        let mut fake_response = self.respond(request, fault).await;
        let mut response = Response::builder().status(fake_response.status);
        response.headers_mut().expect("a valid status").extend(metadata);
        let mut has_length = false;
        for (name, value) in fake_response.headers {
            has_length |= name == "content-length";
            response = response.header(name, value);
        }
        if !has_length {
            response = response.header("content-length", fake_response.body.len().to_string());
        }
        if is_head {
            fake_response.body.clear();
        }
        // Deliver the body in chunks, as a network would.
        let mut parts = Vec::new();
        while !fake_response.body.is_empty() {
            let next = fake_response.body.len().min(64 << 10);
            parts.push(Ok(fake_response.body.split_to(next)));
        }
        let trickle = move |part| async move {
            if let Some(Fault::Trickle(delay)) = fault {
                tokio::time::timeout(delay, std::future::pending::<()>()).await.expect_err("only the timeout ends it");
            }
            part
        };
        let body = stream::iter(parts).then(trickle).boxed();
        Ok(response.body(body).expect("valid headers"))
    }
}

impl State {
    fn record(&mut self, request: &Request<Chunks>) -> Option<Fault> {
        let line = format!("{} {}", request.method(), request.uri().path_and_query().expect("a path"));
        self.log.push((line.clone(), request.headers().clone()));
        let (_, times, fault) =
            self.faults.iter_mut().find(|(pattern, times, _)| *times > 0 && line.contains(pattern))?;
        *times -= 1;
        Some(*fault)
    }

    fn begin_delay(&mut self) -> Arc<()> {
        self.most_delayed = self.most_delayed.max(Arc::strong_count(&self.delayed));
        self.delayed.clone()
    }

    /// Records the metadata of a request that starts an object, or returns the metadata for a HEAD or GET request.
    fn exchange_metadata(&mut self, request: &Request<Chunks>) -> HeaderMap {
        let path = request.uri().path();
        if matches!((request.method().as_str(), request.uri().query()), ("PUT", None) | ("POST", Some("uploads"))) {
            let headers = request.headers().iter().map(|(name, value)| (name.clone(), value.clone()));
            let stored = headers.filter(|(name, _)| name == "content-type" || name.as_str().starts_with("x-cos-meta-"));
            self.metadata.insert(path.to_owned(), stored.collect());
        }
        let is_read = matches!(request.method().as_str(), "HEAD" | "GET");
        self.metadata.get(path).filter(|_| is_read).cloned().unwrap_or_default()
    }

    /// Returns the bytes that a copy request names, or `None` for another request.
    fn source(&self, headers: &HeaderMap) -> Result<Option<Bytes>, FakeResponse> {
        let header = |name| headers.get(name).map(|value| value.to_str().expect("ascii"));
        let Some(source) = header("x-cos-copy-source").map(decode) else { return Ok(None) };
        let (_, key) = source.trim_start_matches('/').split_once('/').expect("bucket/key");
        let (content, tag) = self.objects.get(key).ok_or_else(|| refuse(StatusCode::NOT_FOUND, "NoSuchKey"))?;
        if header("x-cos-copy-source-if-match").is_some_and(|expected| expected != tag) {
            return Err(refuse(StatusCode::PRECONDITION_FAILED, "PreconditionFailed"));
        }
        let range = header("x-cos-copy-source-range").map(bounds);
        Ok(Some(range.map_or_else(|| content.clone(), |(start, end)| content.slice(start..=end))))
    }

    fn handle(&mut self, request: Request<Chunks>) -> FakeResponse {
        let (parts, body) = request.into_parts();
        assert_eq!(parts.uri.host(), Some("bucket-1250000000.cos.test.example"), "the bucket belongs in the host name");
        let signed = parts.headers.get("authorization").expect("every request is signed").to_str().expect("ascii");
        assert!(signed.contains("q-sign-algorithm=sha1") && signed.contains("q-ak=cosid"), "{signed}");
        let signed_headers = signed.split('&').find_map(|field| field.strip_prefix("q-header-list="));
        assert!(signed_headers.is_some_and(|list| list.split(';').any(|name| name == "host")), "{signed}");
        let key = decode(parts.uri.path().trim_start_matches('/'));
        let query: HashMap<String, String> = parts
            .uri
            .query()
            .unwrap_or("")
            .split('&')
            .filter(|pair| !pair.is_empty())
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .map(|(name, value)| (decode(name), decode(value)))
            .collect();
        let parameter = |name: &str| query.get(name).cloned();
        let source = match self.source(&parts.headers) {
            Ok(source) => source,
            Err(refused) => return refused,
        };
        match (parts.method.as_str(), parameter("uploadId")) {
            ("GET", None) if key.is_empty() => self.list(&query),
            ("HEAD", None) if key.is_empty() => plain(StatusCode::OK),
            ("GET", None) if query.contains_key("tagging") => xml("<Tagging><TagSet/></Tagging>".into()),
            ("HEAD" | "GET", None) => self.get(&key, &parts.headers),
            ("PUT", None) => {
                let body = flipped(body.concat().into(), &mut self.flip_written);
                match self.store(&key, &parts.headers, source.clone().unwrap_or(body), "") {
                    Ok(tag) if source.is_some() => copied("CopyObjectResult", &tag),
                    Ok(tag) => FakeResponse { headers: vec![("etag", tag)], ..plain(StatusCode::OK) },
                    Err(refused) => refused,
                }
            }
            ("POST", None) if query.contains_key("delete") => {
                let document = String::from_utf8(body.concat()).expect("UTF-8");
                assert!(parts.headers.contains_key("content-md5") && !document.contains("<ETag>"), "{document}");
                for (key, _) in document.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
                    self.objects.remove(&*quick_xml::escape::unescape(key).expect("XML text"));
                }
                xml("<DeleteResult/>".into())
            }
            ("POST", None) if query.contains_key("uploads") => {
                self.writes += 1;
                let id = format!("upload/{}", self.writes);
                self.uploads.insert(id.clone(), BTreeMap::new());
                xml(format!("<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"))
            }
            ("PUT", Some(id)) => {
                let number = parameter("partNumber").expect("a number").parse().expect("a number");
                // A part may still be in flight when the upload is aborted.
                let Some(upload) = self.uploads.get_mut(&id) else {
                    return refuse(StatusCode::NOT_FOUND, "NoSuchUpload");
                };
                if let Some(part) = source {
                    upload.insert(number, part);
                    return copied("CopyPartResult", &format!("\"part{number}\""));
                }
                let part = flipped(body.concat().into(), &mut self.flip_written);
                let headers = vec![("etag", format!("\"part{number}\"")), crc_of(&part)];
                upload.insert(number, part);
                FakeResponse { status: StatusCode::OK, headers, body: Bytes::new() }
            }
            ("POST", Some(id)) => self.complete(&key, &id, &parts.headers),
            ("DELETE", Some(id)) => {
                self.uploads.remove(&id);
                plain(StatusCode::NO_CONTENT)
            }
            ("DELETE", None) => {
                let status = self.objects.remove(&key).map_or(StatusCode::NOT_FOUND, |_| StatusCode::NO_CONTENT);
                plain(status)
            }
            other => panic!("unsupported COS request: {other:?}"),
        }
    }

    fn store(&mut self, key: &str, headers: &HeaderMap, content: Bytes, suffix: &str) -> Result<String, FakeResponse> {
        if headers.contains_key("x-cos-forbid-overwrite") && self.objects.contains_key(key) {
            return Err(refuse(StatusCode::CONFLICT, "FileAlreadyExists"));
        }
        self.writes += 1;
        let tag = format!("\"tag{}{suffix}\"", self.writes);
        self.objects.insert(key.to_owned(), (content, tag.clone()));
        Ok(tag)
    }

    fn complete(&mut self, key: &str, id: &str, headers: &HeaderMap) -> FakeResponse {
        let Some(parts) = self.uploads.get(id).cloned() else {
            return refuse(StatusCode::NOT_FOUND, "NoSuchUpload");
        };
        let content: Vec<u8> = parts.values().cloned().collect::<Vec<_>>().concat();
        match self.store(key, headers, content.into(), &format!("-{}", parts.len())) {
            Ok(tag) => {
                self.uploads.remove(id);
                xml(format!("<CompleteMultipartUploadResult><ETag>{tag}</ETag></CompleteMultipartUploadResult>"))
            }
            Err(refused) => refused,
        }
    }

    fn get(&mut self, key: &str, headers: &HeaderMap) -> FakeResponse {
        let Some((content, tag)) = self.objects.get(key) else {
            return refuse(StatusCode::NOT_FOUND, "NoSuchKey");
        };
        if headers.get("if-match").is_some_and(|expected| expected.to_str().ok() != Some(tag)) {
            return refuse(StatusCode::PRECONDITION_FAILED, "PreconditionFailed");
        }
        let length = content.len();
        let mut response_headers =
            vec![("etag", tag.clone()), ("last-modified", "Tue, 14 Nov 2023 22:13:20 GMT".to_owned())];
        response_headers.push(crc_of(content));
        let Some(range) = headers.get("range") else {
            response_headers.push(("content-length", length.to_string()));
            return FakeResponse { status: StatusCode::OK, headers: response_headers, body: content.clone() };
        };
        let (start, end) = bounds(range.to_str().expect("ascii"));
        if start >= length {
            return refuse(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange");
        }
        let end = end.min(length - 1);
        response_headers.push(("content-range", format!("bytes {start}-{end}/{length}")));
        let body = flipped(content.slice(start..=end), &mut self.flip);
        FakeResponse { status: StatusCode::PARTIAL_CONTENT, headers: response_headers, body }
    }

    fn list(&mut self, query: &HashMap<String, String>) -> FakeResponse {
        self.listings += 1;
        let text = |name: &str| query.get(name).map_or("", String::as_str);
        let (prefix, delimiter, marker) = (text("prefix"), text("delimiter"), text("marker"));
        let max: usize = text("max-keys").parse().unwrap_or(1000);
        let (mut contents, mut prefixes, mut last) = (String::new(), Vec::<String>::new(), String::new());
        let mut count = 0;
        let mut is_truncated = false;
        for (key, (content, tag)) in
            self.objects.range(prefix.to_owned()..).take_while(|(key, _)| key.starts_with(prefix))
        {
            let common = key[prefix.len()..].find(delimiter).filter(|_| !delimiter.is_empty());
            let entry_key = common.map_or(key.clone(), |index| key[..=prefix.len() + index].to_owned());
            if entry_key.as_str() <= marker || (common.is_some() && prefixes.last() == Some(&entry_key)) {
                continue;
            }
            if count == max {
                is_truncated = true;
                break;
            }
            count += 1;
            last.clone_from(&entry_key);
            if common.is_some() {
                prefixes.push(entry_key);
            } else {
                contents += &format!(
                    "<Contents><Key>{}</Key><LastModified>2023-11-14T22:13:20.000Z</LastModified><ETag>{tag}</ETag>\
                     <Size>{}</Size></Contents>",
                    escape(key),
                    content.len()
                );
            }
        }
        let prefixes: String = prefixes
            .iter()
            .map(|prefix| format!("<CommonPrefixes><Prefix>{}</Prefix></CommonPrefixes>", escape(prefix)))
            .collect();
        let next = if is_truncated { format!("<NextMarker>{}</NextMarker>", escape(&last)) } else { String::new() };
        xml(format!(
            "<ListBucketResult><IsTruncated>{is_truncated}</IsTruncated>{next}{contents}{prefixes}</ListBucketResult>"
        ))
    }
}

fn bounds(range: &str) -> (usize, usize) {
    let (start, end) = range.trim_start_matches("bytes=").split_once('-').expect("a range");
    (start.parse().expect("a start"), end.parse().expect("an end"))
}
fn copied(root: &str, tag: &str) -> FakeResponse {
    xml(format!("<{root}><ETag>{tag}</ETag><LastModified>2023-11-14T22:13:20Z</LastModified></{root}>"))
}
fn crc_of(content: &Bytes) -> (&'static str, String) {
    ("x-cos-hash-crc64ecma", crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Xz, content).to_string())
}
fn flipped(body: Bytes, flip: &mut Option<u64>) -> Bytes {
    let Some(bit) = flip.take() else { return body };
    let mut body = body.to_vec();
    let index = usize::try_from(bit / 8).expect("a u64 fits in usize") % body.len();
    body[index] ^= 1 << (bit % 8);
    body.into()
}
fn plain(status: StatusCode) -> FakeResponse {
    FakeResponse { status, headers: Vec::new(), body: Bytes::new() }
}
fn xml(text: String) -> FakeResponse {
    FakeResponse {
        status: StatusCode::OK,
        headers: vec![("content-type", "application/xml".into())],
        body: text.into(),
    }
}
fn refuse(status: StatusCode, code: &str) -> FakeResponse {
    let text = format!("<Error><Code>{code}</Code><Message>as COS says it</Message></Error>");
    FakeResponse { status, ..xml(text) }
}
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
fn decode(text: &str) -> String {
    let bytes = text.as_bytes();
    let (mut out, mut index) = (Vec::new(), 0);
    while index < bytes.len() {
        if bytes[index] == b'%' {
            out.push(u8::from_str_radix(&text[index + 1..index + 3], 16).expect("percent encoding"));
            index += 3;
        } else {
            out.push(bytes[index]);
            index += 1;
        }
    }
    String::from_utf8(out).expect("UTF-8")
}
