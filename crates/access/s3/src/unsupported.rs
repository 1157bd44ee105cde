//! Refuses requests for features that the gateway lacks, where ignoring them would mislead the client.

use crate::call::parameters;
use crate::storage::KMS_KEY_HEADER;
use http::{HeaderMap, Method, Uri};
use s3s::{S3Error, S3Result, s3_error};

/// Prefixes of header names, each with the values that ask for nothing beyond the actual behaviour.
const HEADERS: &[(&str, &[&str])] = &[
    ("x-amz-acl", &["", "private", "bucket-owner-full-control"]),
    ("x-amz-bucket-object-lock-enabled", &["false"]),
    ("x-amz-copy-source-server-side-encryption", &[]),
    ("x-amz-expected-bucket-owner", &[]),
    ("x-amz-grant-", &[]),
    ("x-amz-if-match-", &[]),
    ("x-amz-mfa", &[]),
    ("x-amz-object-lock-", &[]),
    ("x-amz-object-ownership", &["ObjectWriter"]),
    // `storage` checks the algorithm and the KMS key id.
    ("x-amz-server-side-encryption-bucket-key-enabled", &["false"]),
    ("x-amz-server-side-encryption-", &[]),
    ("x-amz-source-expected-bucket-owner", &[]),
    ("x-amz-website-redirect-location", &[]),
    ("x-amz-write-offset-bytes", &[]),
];

const CUSTOMER_KEY_HEADERS: [&str; 2] =
    ["x-amz-server-side-encryption-customer-key", "x-amz-copy-source-server-side-encryption-customer-key"];

/// Query parameters that SDKs add to any operation, in lower case. Those named `x-amz-*` have become headers.
const COMMON_PARAMETERS: &[&str] = &["awsaccesskeyid", "expires", "x-id"];

pub(crate) fn refusal(feature: &str) -> S3Error {
    s3_error!(NotImplemented, "GooseFS does not support {feature}")
}

pub(crate) fn check(operation: &str, method: &Method, headers: &HeaderMap, uri: &Uri) -> S3Result<()> {
    headers.iter().try_for_each(|(name, value)| check_header(name.as_str(), value.as_bytes()))?;
    for (name, value) in parameters(uri) {
        if name == "versionId" {
            check_version(Some(&value))?;
            continue;
        }
        // `s3s` routes an unknown subresource to the plain operation: `PUT ?renameObject` would empty the object.
        let is_harmless = method.is_safe() && !value.is_empty();
        let is_known = own_parameters(operation).contains(&&*name)
            || COMMON_PARAMETERS.iter().any(|common| name.eq_ignore_ascii_case(common));
        if !is_harmless && !is_known {
            return Err(refusal(&format!("the query parameter {name:?} in {operation}")));
        }
    }
    Ok(())
}

pub(crate) fn check_header(name: &str, value: &[u8]) -> S3Result<()> {
    match HEADERS.iter().find(|(prefix, _)| name.starts_with(prefix) && name != KMS_KEY_HEADER) {
        Some((_, accepted)) if !accepted.iter().any(|accepted| value.eq_ignore_ascii_case(accepted.as_bytes())) => {
            Err(refusal(&format!("the header {name} with this value; remove it")))
        }
        _ => Ok(()),
    }
}

/// Checks a request that arrived without TLS. As in S3, a customer key in it is the client's error.
pub(crate) fn check_plaintext(headers: &HeaderMap) -> S3Result<()> {
    if CUSTOMER_KEY_HEADERS.iter().any(|name| headers.contains_key(*name)) {
        return Err(s3_error!(
            InvalidRequest,
            "the customer key arrived over plain HTTP, which exposes it; GooseFS does not support customer keys over \
             HTTPS either, so configure encryption on the namespace"
        ));
    }
    Ok(())
}

/// Accepts only the version id that S3 gives to objects in an unversioned bucket.
pub(crate) fn check_version(version: Option<&str>) -> S3Result<()> {
    match version {
        None | Some("null") => Ok(()),
        Some(_) => Err(s3_error!(InvalidArgument, "GooseFS buckets are unversioned, so the only version id is null")),
    }
}

/// Returns the parameters of a mutation, or those of a read that may be empty.
fn own_parameters(operation: &str) -> &'static [&'static str] {
    match operation {
        "ListBuckets" | "ListObjects" | "ListObjectsV2" => {
            &["continuation-token", "delimiter", "encoding-type", "marker", "prefix", "start-after"]
        }
        "ListMultipartUploads" => &["delimiter", "key-marker", "prefix", "upload-id-marker", "uploads"],
        "ListObjectVersions" => {
            &["delimiter", "encoding-type", "key-marker", "prefix", "version-id-marker", "versions"]
        }
        "GetBucketVersioning" => &["versioning"],
        "GetObjectLockConfiguration" => &["object-lock"],
        "GetObjectAttributes" => &["attributes"],
        "GetBucketLocation" => &["location"],
        "DeleteObjects" => &["delete"],
        "GetObjectTagging" | "PutObjectTagging" | "DeleteObjectTagging" => &["tagging"],
        "GetBucketTagging" | "PutBucketTagging" | "DeleteBucketTagging" => &["tagging"],
        "CreateMultipartUpload" => &["uploads"],
        "UploadPart" | "UploadPartCopy" => &["partNumber", "uploadId"],
        "CompleteMultipartUpload" | "AbortMultipartUpload" | "ListParts" => &["uploadId"],
        _ => &[],
    }
}
