//! Accepts a request for server-side encryption if the namespace's store connector already asks for the same.

use crate::call::Call;
use crate::error::to_s3;
use crate::unsupported;
use client::Namespace;
use s3s::{S3ErrorCode, S3Result};
use types::{GfsPath, WriteType};

pub(crate) const HEADER: &str = "x-amz-server-side-encryption";

/// Errors: `NotImplemented` if the object would not be stored with the requested algorithm.
pub(crate) async fn check(call: &Call) -> S3Result<()> {
    let Some(requested) = call.header(HEADER).filter(|algorithm| !algorithm.is_empty()) else { return Ok(()) };
    let Some((bucket, Some(key))) = call.exchange.target() else {
        return Err(unsupported::refusal(&format!("the header {HEADER} in a request without a key")));
    };
    let path = match call.locate_target(&bucket, &key).await {
        // Nothing is stored outside the mounted prefixes, so the operation decides.
        Err(error) if *error.code() == S3ErrorCode::AccessDenied && call.locate(&bucket, &key).await.is_err() => {
            return Ok(());
        }
        location => location?.path,
    };
    // The gateway's cached mount table could miss an update that has just turned encryption off.
    let namespaces = Box::pin(call.fs.namespaces()).await.map_err(to_s3)?;
    let holds_path = |it: &&Namespace| GfsPath::parse(&it.path).is_ok_and(|root| path.is_within(&root));
    let actual = namespaces.iter().filter(holds_path).max_by_key(|it| it.path.len()).and_then(algorithm);
    if actual.as_deref() != Some(requested) {
        let actual = actual.as_deref().unwrap_or("no store-managed encryption");
        return Err(unsupported::refusal(&format!(
            "{HEADER}: {requested:?} for {key:?}, whose namespace uses {actual}; remove the header, or configure the \
             same encryption on the namespace"
        )));
    }
    call.exchange.set_header(HEADER, requested);
    Ok(())
}

/// Returns S3's name for the encryption of a namespace's new objects.
fn algorithm(namespace: &Namespace) -> Option<String> {
    // The cache is not encrypted, so the object must reach the store.
    let policy = WriteType::from_number(namespace.write_policy);
    if policy.is_some_and(|policy| !policy.is_through() && policy != WriteType::AsyncThrough) {
        return None;
    }
    let properties = namespace.properties.clone().into_iter().collect();
    Some(ufs::encryption_algorithm(&namespace.ufs_uri, &properties)?.replace("cos/kms", "aws:kms"))
}
