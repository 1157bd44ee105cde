//! Server-side encryption and storage classes. A request for either is accepted if the namespace's store connector
//! already asks for the same.

use crate::call::Call;
use crate::error::to_s3;
use crate::unsupported;
use client::Namespace;
use client::files::Entry;
use s3s::{S3ErrorCode, S3Result, s3_error};
use std::collections::BTreeMap;
use types::{GfsPath, WriteType};
use ufs::{STANDARD_CLASS, STORAGE_CLASS_HEADER};

pub(crate) const ENCRYPTION_HEADER: &str = "x-amz-server-side-encryption";
pub(crate) const KMS_KEY_HEADER: &str = "x-amz-server-side-encryption-aws-kms-key-id";
/// The operations that create an object.
const WRITES: [&str; 4] = ["CopyObject", "CreateMultipartUpload", "PostObject", "PutObject"];

/// Returns the storage class that the store last reported for an object.
pub(crate) fn class_of(entry: &Entry) -> &str {
    entry.storage.get(STORAGE_CLASS_HEADER).map_or(STANDARD_CLASS, String::as_str)
}

/// Returns whether the store serves an object only after it has been restored.
pub(crate) fn is_archived(entry: &Entry) -> bool {
    let class = class_of(entry);
    class == "GLACIER" || class.ends_with("ARCHIVE")
}

/// Errors: `NotImplemented` if the object would not be stored with the requested algorithm, KMS key and class.
pub(crate) async fn check(call: &Call) -> S3Result<()> {
    let is_write = WRITES.contains(&call.exchange.operation());
    let requested = |name: &str| call.header(name).filter(|value| !value.is_empty());
    let algorithm = requested(ENCRYPTION_HEADER);
    let key_id = requested(KMS_KEY_HEADER);
    if key_id.is_some() && !(is_write && algorithm.is_some()) {
        return Err(s3_error!(InvalidArgument, "{KMS_KEY_HEADER} applies only to a write with {ENCRYPTION_HEADER}"));
    }
    let class = requested(STORAGE_CLASS_HEADER).filter(|class| is_write && !class.eq_ignore_ascii_case(STANDARD_CLASS));
    if algorithm.or(class).is_none() {
        return Ok(());
    }
    let Some(path) = target(call).await? else { return Ok(()) };
    let store = Store::of(call, &path).await?;
    if let Some(algorithm) = algorithm {
        let actual = store.as_ref().and_then(|it| ufs::encryption_algorithm(&it.uri, &it.properties));
        let actual = actual.map(|name| if matches!(&*name, "cos/kms" | "KMS") { "aws:kms".to_owned() } else { name });
        if actual.as_deref() != Some(algorithm) {
            let actual = actual.as_deref().unwrap_or("no store-managed encryption");
            return refuse(&format!("{ENCRYPTION_HEADER}: {algorithm:?} for {path}"), actual, "encryption");
        }
        call.exchange.set_header(ENCRYPTION_HEADER, algorithm);
    }
    if let Some(key_id) = key_id {
        let is_used = match &store {
            Some(store) => call.files.uses_kms_key(&store.root, key_id).await.map_err(to_s3)?,
            None => false,
        };
        if !is_used {
            return refuse(&format!("{KMS_KEY_HEADER}: {key_id:?} for {path}"), "another key or none", "key id");
        }
        call.exchange.set_header(KMS_KEY_HEADER, key_id);
    }
    if let Some(class) = class {
        let actual = store.and_then(|it| ufs::new_object_class(&it.uri, &it.properties));
        let actual = actual.as_deref().unwrap_or(STANDARD_CLASS);
        if !actual.eq_ignore_ascii_case(class) {
            return refuse(&format!("{STORAGE_CLASS_HEADER}: {class:?} for {path}"), actual, "storage class");
        }
    }
    Ok(())
}

/// Returns the path of the request's key. Outside the mounted prefixes it has none, and the operation decides.
async fn target(call: &Call) -> S3Result<Option<GfsPath>> {
    let Some((bucket, Some(key))) = call.exchange.target() else {
        return Err(unsupported::refusal(&format!("the header {ENCRYPTION_HEADER} in a request without a key")));
    };
    match call.locate_target(&bucket, &key).await {
        Err(error) if *error.code() == S3ErrorCode::AccessDenied && call.locate(&bucket, &key).await.is_err() => {
            Ok(None)
        }
        location => Ok(Some(location?.path)),
    }
}

/// The under store that receives a new object.
struct Store {
    root: GfsPath,
    uri: String,
    properties: BTreeMap<String, String>,
}

impl Store {
    /// Returns `None` if an object at `path` stays in the cache, which has neither encryption nor classes.
    async fn of(call: &Call, path: &GfsPath) -> S3Result<Option<Store>> {
        // The gateway's cached mount table could miss an update that has just turned encryption off.
        let namespaces = Box::pin(call.fs.namespaces()).await.map_err(to_s3)?;
        let holds_path = |it: &Namespace| GfsPath::parse(&it.path).is_ok_and(|root| path.is_within(&root));
        Ok(namespaces.into_iter().filter(holds_path).max_by_key(|it| it.path.len()).and_then(Store::new))
    }

    fn new(namespace: Namespace) -> Option<Store> {
        let policy = WriteType::from_number(namespace.write_policy);
        if policy.is_some_and(|policy| !policy.is_through() && policy != WriteType::AsyncThrough) {
            return None;
        }
        let root = GfsPath::parse(&namespace.path).ok()?;
        Some(Store { root, uri: namespace.ufs_uri, properties: namespace.properties.into_iter().collect() })
    }
}

fn refuse(request: &str, actual: &str, option: &str) -> S3Result<()> {
    Err(unsupported::refusal(&format!(
        "{request}, whose namespace uses {actual}; remove the header, or configure the same {option} on the namespace"
    )))
}
