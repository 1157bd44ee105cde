//! Refuses requests for features that the gateway lacks, where ignoring them would mislead the client.

use crate::call::parameters;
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
    ("x-amz-server-side-encryption", &[]),
    ("x-amz-source-expected-bucket-owner", &[]),
    ("x-amz-storage-class", &["", "STANDARD"]),
    ("x-amz-website-redirect-location", &[]),
    ("x-amz-write-offset-bytes", &[]),
];

/// Query parameters that SDKs add to any operation, in lower case.
const COMMON_PARAMETERS: &[&str] = &[
    "awsaccesskeyid",
    "expires",
    "signature",
    "x-amz-algorithm",
    "x-amz-content-sha256",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-security-token",
    "x-amz-signature",
    "x-amz-signedheaders",
    "x-id",
];

pub(crate) fn refusal(feature: &str) -> S3Error {
    s3_error!(NotImplemented, "GooseFS does not support {feature}")
}

pub(crate) fn check(operation: &str, method: &Method, headers: &HeaderMap, uri: &Uri) -> S3Result<()> {
    for (name, value) in headers {
        if let Some((_, accepted)) = HEADERS.iter().find(|(prefix, _)| name.as_str().starts_with(prefix))
            && !accepted.iter().any(|accepted| value.as_bytes().eq_ignore_ascii_case(accepted.as_bytes()))
        {
            return Err(refusal(&format!("the header {name} with this value; remove it")));
        }
    }
    for (name, value) in parameters(uri) {
        if name == "versionId" {
            check_version(Some(&value))?;
            continue;
        }
        // `s3s` routes an unknown subresource to the plain operation: `PUT ?renameObject` would empty the object.
        let is_harmless = method.is_safe() && !value.is_empty();
        let is_known = own_parameters(operation).contains(&&*name)
            || COMMON_PARAMETERS.iter().any(|common| name.eq_ignore_ascii_case(common))
            || (!value.is_empty() && headers.get(&*name).is_some_and(|header| header == &*value));
        if !is_harmless && !is_known {
            return Err(refusal(&format!("the query parameter {name:?} in {operation}")));
        }
    }
    Ok(())
}

/// Accepts only the version id that S3 gives to objects in an unversioned bucket.
pub(crate) fn check_version(version: Option<&str>) -> S3Result<()> {
    if matches!(version, None | Some("null")) { Ok(()) } else { Err(refusal("object versions")) }
}

/// Returns the parameters of a mutation, or those of a read that may be empty.
fn own_parameters(operation: &str) -> &'static [&'static str] {
    match operation {
        "ListBuckets" | "ListObjects" | "ListObjectsV2" => {
            &["continuation-token", "delimiter", "encoding-type", "marker", "prefix", "start-after"]
        }
        "ListMultipartUploads" => &["delimiter", "key-marker", "prefix", "upload-id-marker", "uploads"],
        "GetBucketLocation" => &["location"],
        "DeleteObjects" => &["delete"],
        "GetObjectTagging" | "PutObjectTagging" | "DeleteObjectTagging" => &["tagging"],
        "CreateMultipartUpload" => &["uploads"],
        "UploadPart" | "UploadPartCopy" => &["partNumber", "uploadId"],
        "CompleteMultipartUpload" | "AbortMultipartUpload" | "ListParts" => &["uploadId"],
        _ => &[],
    }
}
