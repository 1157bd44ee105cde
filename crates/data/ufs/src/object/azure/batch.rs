//! Bulk deletes with Blob Batch, whose body is a series of separately signed requests.

use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::object::delete::fits_bulk;
use crate::object::request::is_addressable;
use crate::object::sign::Signer;
use crate::object::{Bucket, header_tag};
use crate::version::{ObjectVersion, first_key};
use futures::future::try_join_all;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, IF_MATCH};
use http::{Method, Request};
use std::collections::{HashMap, HashSet};

/// Azure's limit for one batch.
const SUBREQUESTS_MAX: usize = 256;
/// A boundary counts only at the start of a line, where no name can appear, so it need not be random.
const BOUNDARY: &str = "batch_6d1c7f0e-52b4-4a39-9c58-0e7a3b1d24f6";

/// A request extension that the transport turns into the body. Each request has its content id.
#[derive(Clone)]
pub struct Subrequests(Vec<(usize, Request<()>)>);

impl Subrequests {
    pub(super) async fn encode(self, signer: &Signer) -> Result<String, Failure> {
        let attempt = signer.first_attempt();
        let mut body = String::new();
        for (id, request) in self.0 {
            let (mut parts, ()) = request.into_parts();
            signer.sign(&mut parts, &attempt).await?;
            let target = parts.uri.path_and_query().map_or("", |target| target.as_str());
            body += &format!(
                "--{BOUNDARY}\r\nContent-Type: application/http\r\nContent-Transfer-Encoding: binary\r\n\
                 Content-ID: {id}\r\n\r\n{} {target} HTTP/1.1\r\n",
                parts.method
            );
            for (name, value) in &parts.headers {
                body += &format!("{name}: {}\r\n", String::from_utf8_lossy(value.as_bytes()));
            }
            body += "\r\n";
        }
        Ok(format!("{body}--{BOUNDARY}--\r\n"))
    }
}

/// Deletes these versions. Returns `Unsupported` for each key whose deletion Azure does not confirm, so that a request of
/// its own deletes it or finds the reason.
pub(in crate::object) async fn delete(
    bucket: &Bucket,
    objects: &[ObjectVersion],
) -> Result<HashMap<String, Failure>, UfsError> {
    let batches: Vec<_> = objects.chunks(SUBREQUESTS_MAX).map(|batch| send(bucket, batch)).collect();
    let remaining = try_join_all(batches).await?.into_iter().flatten();
    Ok(remaining.map(|key| (key, Failure::Unsupported { words: "a batch did not delete it".into() })).collect())
}

/// Sends one batch, and returns the keys that remain.
async fn send(bucket: &Bucket, objects: &[ObjectVersion]) -> Result<Vec<String>, UfsError> {
    let first = first_key(objects);
    let call = bucket.bucket_call(Verb::Delete, Method::POST, &first).query("restype", "container");
    let mut call = call.query("comp", "batch").header(CONTENT_TYPE, format!("multipart/mixed; boundary={BOUNDARY}"));
    let requests: Vec<_> =
        objects.iter().enumerate().filter_map(|(id, object)| Some((id, subrequest(bucket, object)?))).collect();
    let mut deleted = HashSet::new();
    // Azure bills the batch on top of its parts.
    if requests.len() > 1 {
        call.extensions.insert(Subrequests(requests));
        let response = call.open().await?;
        // Azurite gives this response to every batch with an account SAS.
        let is_unexplained = response.status() == 500 && !response.headers().contains_key("x-ms-error-code");
        match call.receive(response).await {
            Ok(response) => deleted = accepted_ids(response.body()),
            Err(error) if error.kind().is_transient() && !is_unexplained => return Err(error),
            // Some SAS tokens allow deletes but no batches.
            Err(error) => tracing::debug!(%error, "deleting blobs one by one"),
        }
    }
    let remaining = objects.iter().enumerate().filter(|(id, _)| !deleted.contains(id));
    Ok(remaining.map(|(_, object)| object.key.clone()).collect())
}

fn subrequest(bucket: &Bucket, object: &ObjectVersion) -> Option<Request<()>> {
    if !fits_bulk(bucket, object) || !is_addressable(&object.key) {
        return None;
    }
    let url = format!("{}/{}", bucket.url, bucket.encoded_path(&Key::unchecked(&object.key)));
    let tag = object.fingerprint.as_ref().and_then(header_tag)?;
    Request::delete(url).header(IF_MATCH, tag).header(CONTENT_LENGTH, "0").body(()).ok()
}

/// Returns the content ids of the responses with status 202.
fn accepted_ids(body: &[u8]) -> HashSet<usize> {
    let mut accepted = HashSet::new();
    let mut id: Option<usize> = None;
    for line in String::from_utf8_lossy(body).lines() {
        if let Some(value) = line.strip_prefix("Content-ID:") {
            id = value.trim().parse().ok();
        } else if let Some(status) = line.strip_prefix("HTTP/1.1 ") {
            accepted.extend(id.take().filter(|_| status.starts_with("202")));
        }
    }
    accepted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_azure_batch() {
        let sample = b"--b\r\nContent-ID: 7\r\n\r\nHTTP/1.1 202 Accepted\r\n\r\n\
                       --b\r\nContent-ID: 0\r\n\r\nHTTP/1.1 412 No\r\n\r\n--b\r\n\r\nHTTP/1.1 202 Accepted\r\n--b--";
        assert_eq!(accepted_ids(sample), HashSet::from([7]));
        testkit::fuzz::fuzz("azure_batch", &[sample.to_vec()], |bytes| {
            assert!(accepted_ids(bytes).len() <= String::from_utf8_lossy(bytes).matches(" 202").count());
        });
    }
}
