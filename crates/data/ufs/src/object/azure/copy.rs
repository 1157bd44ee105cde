//! Server-side copies of blobs and blocks.

use super::time_ns;
use crate::error::{Failure, UfsError, Verb};
use crate::layered::RequestCost;
use crate::object::condition::Mutation;
use crate::object::request::Call;
use crate::object::transport::text;
use crate::object::{ObjectStore, copy};
use crate::store::Condition;
use crate::version::ObjectVersion;
use http::HeaderMap;
use http::header::LAST_MODIFIED;
use std::time::Duration;
use types::{Backoff, Fingerprint};

/// Azure reads the source of a block like a client, so the account's firewall or its policy on SAS tokens may refuse it.
/// The error then has the status of that refusal, and this code.
pub(in crate::object) const UNREADABLE_SOURCE_CODE: &str = "CannotVerifyCopySource";
const COPY_ID: &str = "x-ms-copy-id";
const COPY_STATUS: &str = "x-ms-copy-status";
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// A copy that makes no progress for this many polls, or about ten minutes, is given up.
const STALLED_POLLS_MAX: u32 = 120;

/// Sends Copy Blob for a source of `length` bytes, and returns the copy once it is complete.
pub(in crate::object) async fn copy_blob(
    store: &ObjectStore,
    call: &Call<'_>,
    condition: &Condition,
    length: u64,
) -> Result<ObjectVersion, UfsError> {
    let send = || call.send_if(Mutation::Copy, condition);
    let response = store.policy.publish(Verb::Copy, call.key, RequestCost::Copy(length), send).await?;
    let headers = response.headers();
    if field(headers, COPY_STATUS) != "success" {
        return wait_for_copy(store, call, field(headers, COPY_ID)).await;
    }
    Ok(ObjectVersion {
        key: call.key.to_string(),
        length,
        mtime_ns: text(headers, &LAST_MODIFIED).and_then(time_ns),
        fingerprint: Some(Fingerprint::Etag(call.etag(headers)?)),
        version_id: store.bucket.version_id(headers),
    })
}

/// Polls a pending copy. If it fails or stalls, deletes the incomplete blob that it has left.
async fn wait_for_copy(store: &ObjectStore, call: &Call<'_>, id: &str) -> Result<ObjectVersion, UfsError> {
    let mut progress = String::new();
    let mut stalled_polls = 0;
    loop {
        let head = copy::head(store, call.key).await.map_err(UfsError::with_unknown_outcome)?;
        let Some(head) = head.filter(|head| !id.is_empty() && field(&head.headers, COPY_ID) == id) else {
            let found = "the change of another writer".to_owned();
            return Err(call.error(Failure::Changed { expected: "a pending copy".into(), found }));
        };
        let current = field(&head.headers, "x-ms-copy-progress");
        stalled_polls = if current == progress { stalled_polls + 1 } else { 0 };
        if stalled_polls == 0 {
            store.bucket.copy_progress.record_part(call.key);
        }
        current.clone_into(&mut progress);
        match field(&head.headers, COPY_STATUS) {
            "success" => return Ok(head.version),
            "pending" if stalled_polls < STALLED_POLLS_MAX => {
                tokio::time::sleep(POLL_BACKOFF.delay(stalled_polls)).await
            }
            status => {
                let delete = || store.bucket.delete(call.key, head.version.fingerprint.as_ref());
                store.policy.run(Verb::Delete, call.key, RequestCost::Metadata, delete).await?;
                let cause = field(&head.headers, "x-ms-copy-status-description");
                let words = store.bucket.redactor.redact(&format!("the copy did not complete: {status} {cause}"));
                return Err(call.error(Failure::Unreachable { words }));
            }
        }
    }
}

fn field<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("")
}
