//! Parses `x-amz-copy-source`. The parser of `s3s` accepts only the bucket names of AWS.

use crate::call::Call;
use crate::{buckets, unsupported};
use client::Freshness;
use client::files::Lookup;
use percent_encoding::percent_decode_str;
use s3s::{S3ErrorCode, S3Result, s3_error};

pub(crate) const HEADER: &str = "x-amz-copy-source";
/// The value that `s3s` gets instead. It needs the header to choose the operation.
pub(crate) const PLACEHOLDER: &str = "bucket/key";

pub(crate) struct CopySource {
    pub bucket: String,
    pub key: String,
}

impl CopySource {
    /// Returns the source that a request names.
    ///
    /// Some clients send a space as `+`, and others leave a plus unencoded. Unless `%20` shows the second kind, the key
    /// with spaces is the source if it exists.
    pub async fn of_request(call: &Call) -> S3Result<CopySource> {
        let header = call.header(HEADER).unwrap_or_default();
        let literal = CopySource::parse(header)?;
        if !header.contains('+') || header.contains("%20") {
            return Ok(literal);
        }
        let spaced = CopySource::parse(&header.replace('+', " "))?;
        let current = Lookup { freshness: Some(Freshness::CURRENT), ..Lookup::default() };
        match Box::pin(call.object_with(&spaced.bucket, &spaced.key, current)).await {
            Ok(_) => Ok(spaced),
            Err(error) if *error.code() == S3ErrorCode::NoSuchKey => Ok(literal),
            Err(error) => Err(error),
        }
    }

    fn parse(header: &str) -> S3Result<CopySource> {
        let invalid = || s3_error!(InvalidArgument, "{HEADER} must be BUCKET/KEY in percent-encoded UTF-8");
        let mut parts = header.splitn(2, "?versionId=");
        let name = percent_decode_str(parts.next().unwrap_or_default()).decode_utf8().map_err(|_| invalid())?;
        let name = name.strip_prefix('/').unwrap_or(&name);
        if name.starts_with("arn:") {
            return Err(unsupported::refusal("an ARN as the source of a copy"));
        }
        unsupported::check_version(parts.next())?;
        match name.split_once('/') {
            Some((bucket, key)) if buckets::is_valid_name(bucket) && s3s::path::check_key(key) => {
                Ok(CopySource { bucket: bucket.to_owned(), key: key.to_owned() })
            }
            _ => Err(invalid()),
        }
    }
}
