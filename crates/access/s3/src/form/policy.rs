//! Verifies the signature of a form, and the conditions of its signed policy.

use super::Fields;
use crate::access::signing_key;
use crate::content::BODY_BYTES_MAX;
use crate::object;
use base64::prelude::{BASE64_STANDARD, Engine};
use ring::hmac;
use s3s::dto::{Timestamp, TimestampFormat};
use s3s::post_policy::{PostPolicy, PostPolicyCondition};
use s3s::{S3Error, S3Result, s3_error};
use std::ops::RangeInclusive;
use types::UnixMs;

/// The lengths that a file may have unless a policy restricts them.
pub(crate) const ANY_LENGTH: RangeInclusive<u64> = 0..=BODY_BYTES_MAX;
/// Fields that need no condition in the policy.
const SIGNATURE_FIELDS: [&str; 4] = ["awsaccesskeyid", "policy", "signature", "x-amz-signature"];
/// Prefixes of further such fields. A checksum can only make an upload fail.
const UNCONDITIONAL_PREFIXES: [&str; 2] = ["x-ignore-", "x-amz-checksum-"];
const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// A Version 4 signing key is valid on the day of its scope and for seven more, like the URLs that it can presign.
const SCOPE_LIFETIME_MS: i64 = 8 * DAY_MS;

/// The signature that a form claims.
pub(crate) struct Signature<'a> {
    pub key_id: &'a str,
    /// The date, region and service of a Version 4 signature. `None` for Version 2.
    scope: Option<&'a str>,
    value: Vec<u8>,
    policy: &'a str,
}

impl<'a> Signature<'a> {
    /// Returns `None` for an anonymous form, which has no part of a signature.
    pub fn of(fields: &'a Fields) -> S3Result<Option<Signature<'a>>> {
        let is_v4 = fields.contains_key("x-amz-credential") || fields.contains_key("x-amz-signature");
        if !is_v4 && !SIGNATURE_FIELDS.iter().any(|name| fields.contains_key(*name)) {
            return Ok(None);
        }
        let policy = required(fields, "policy")?;
        if !is_v4 {
            let value = BASE64_STANDARD.decode(required(fields, "signature")?).unwrap_or_default();
            return Ok(Some(Signature { key_id: required(fields, "awsaccesskeyid")?, scope: None, value, policy }));
        }
        if required(fields, "x-amz-algorithm")? != "AWS4-HMAC-SHA256" {
            return Err(s3_error!(InvalidArgument, "sign the form with AWS4-HMAC-SHA256"));
        }
        let (key_id, scope) = required(fields, "x-amz-credential")?.split_once('/').unwrap_or_default();
        if scope.splitn(3, '/').nth(2) != Some("s3/aws4_request") {
            return Err(s3_error!(InvalidArgument, "x-amz-credential must be KEY/DATE/REGION/s3/aws4_request"));
        }
        let value = hex::decode(required(fields, "x-amz-signature")?).unwrap_or_default();
        Ok(Some(Signature { key_id, scope: Some(scope), value, policy }))
    }

    /// Returns the policy if `secret` has signed it.
    pub fn verify(&self, secret: &str, now: UnixMs) -> S3Result<PostPolicy> {
        let key = match self.scope {
            Some(scope) => signing_key(secret, scope),
            None => hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes()),
        };
        hmac::verify(&key, self.policy.as_bytes(), &self.value).map_err(|_| {
            s3_error!(SignatureDoesNotMatch, "the signature of the policy is wrong; check the secret key")
        })?;
        if let Some(scope) = self.scope {
            check_scope_date(scope, now)?;
        }
        PostPolicy::from_base64(self.policy)
            .map_err(|error| s3_error!(InvalidPolicyDocument, "the form's policy is invalid: {error}"))
    }
}

/// Without this check, a signing key that was derived for one day could sign new policies forever.
fn check_scope_date(scope: &str, now: UnixMs) -> S3Result<()> {
    // The signer's clock may already be in the next day.
    let valid = object::timestamp(UnixMs(now.0 - SCOPE_LIFETIME_MS))..=object::timestamp(UnixMs(now.0 + DAY_MS));
    match scope_start(scope) {
        Some(start) if valid.contains(&start) => Ok(()),
        Some(_) => Err(s3_error!(AccessDenied, "the date in x-amz-credential is not within the last seven days")),
        None => Err(s3_error!(InvalidArgument, "the date in x-amz-credential must be YYYYMMDD")),
    }
}

fn scope_start(scope: &str) -> Option<Timestamp> {
    let date = scope.split('/').next()?;
    let midnight = format!("{}-{}-{}T00:00:00Z", date.get(..4)?, date.get(4..6)?, date.get(6..)?);
    Timestamp::parse(TimestampFormat::DateTime, &midnight).ok()
}

/// Requires that the policy has not expired, that `fields` meet its conditions, and that each field has a condition.
/// Returns the lengths that the file may have.
pub(crate) fn check(policy: &PostPolicy, fields: &Fields, now: UnixMs) -> S3Result<RangeInclusive<u64>> {
    if policy.expiration <= object::timestamp(now) {
        return Err(s3_error!(AccessDenied, "the form's policy has expired"));
    }
    let actual = |name: &str| fields.get(name).map_or("", String::as_str);
    let mut lengths = ANY_LENGTH;
    let mut covered: Vec<&str> = SIGNATURE_FIELDS.to_vec();
    for condition in &policy.conditions {
        match condition {
            PostPolicyCondition::Eq { field, value } if actual(field) != value.as_str() => {
                return Err(violation(field, &format!("must be {value:?}")));
            }
            PostPolicyCondition::StartsWith { field, prefix } if !starts_with(field, actual(field), prefix) => {
                return Err(violation(field, &format!("must start with {prefix:?}")));
            }
            PostPolicyCondition::Eq { field, .. } | PostPolicyCondition::StartsWith { field, .. } => {
                covered.push(field)
            }
            PostPolicyCondition::ContentLengthRange { min, max } => {
                lengths = *lengths.start().max(min)..=*lengths.end().min(max);
            }
        }
    }
    let is_allowed =
        |name: &str| covered.contains(&name) || UNCONDITIONAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    fields.keys().find(|name| !is_allowed(name)).map_or(Ok(lengths), |name| Err(violation(name, "has no condition")))
}

/// A browser uses the last of several content types, so each must have the prefix.
fn starts_with(name: &str, value: &str, prefix: &str) -> bool {
    match name {
        "content-type" => value.split(',').all(|item| item.trim_start().starts_with(prefix)),
        _ => value.starts_with(prefix),
    }
}

pub(crate) fn required<'a>(fields: &'a Fields, name: &str) -> S3Result<&'a str> {
    let value = fields.get(name).map(String::as_str).filter(|value| !value.is_empty());
    value.ok_or_else(|| s3_error!(InvalidArgument, "the form needs the field {name}, before the file"))
}

fn violation(field: &str, rule: &str) -> S3Error {
    s3_error!(AccessDenied, "the form violates its policy: the field {field:?} {rule}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "secret";
    const SCOPE: &str = "19700111/r/s3/aws4_request";
    const SCOPE_START: UnixMs = UnixMs(10 * DAY_MS);
    const POLICY: &str = r#"{"expiration": "1971-01-01T00:00:00Z", "conditions": [{"bucket": "b"},
        ["starts-with", "$key", "in/"], ["content-length-range", 1, 9], ["content-length-range", 2, 99],
        ["starts-with", "$x-amz-algorithm", ""], ["starts-with", "$x-amz-credential", ""]]}"#;

    /// Returns one `name=value` line for each field of a signed form, except its policy.
    fn signed_lines() -> String {
        let signature = hmac::sign(&signing_key(SECRET, SCOPE), BASE64_STANDARD.encode(POLICY).as_bytes());
        format!(
            "bucket=b\nkey=in/k\nx-ignore-a=1\nx-amz-algorithm=AWS4-HMAC-SHA256\nx-amz-credential=ID/{SCOPE}\n\
             x-amz-signature={}",
            hex::encode(signature)
        )
    }

    fn fields_of(lines: &str) -> Fields {
        let pairs = lines.lines().filter_map(|line| line.split_once('='));
        let mut fields: Fields = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        fields.insert("policy".to_owned(), BASE64_STANDARD.encode(POLICY));
        fields
    }

    fn admit(fields: &Fields, now: UnixMs) -> Option<RangeInclusive<u64>> {
        let signature = Signature::of(fields).ok()?.expect("a form with a policy is never anonymous");
        check(&signature.verify(SECRET, now).ok()?, fields, now).ok()
    }

    #[test]
    fn a_signing_key_ends_seven_days_after_its_date() {
        let fields = fields_of(&signed_lines());
        let works_at_noon = |day: &i64| admit(&fields, UnixMs(day * DAY_MS + DAY_MS / 2)).is_some();
        assert_eq!((0..30).filter(works_at_noon).collect::<Vec<i64>>(), (9..=17).collect::<Vec<i64>>());
    }

    #[test]
    fn fuzz_s3_form_policy() {
        let signed = fields_of(&signed_lines());
        assert_eq!(admit(&signed, SCOPE_START), Some(2..=9));
        testkit::fuzz::fuzz("s3_form_policy", &[signed_lines().into_bytes()], |bytes| {
            let fields = fields_of(&String::from_utf8_lossy(bytes));
            let Some(lengths) = admit(&fields, SCOPE_START) else { return };
            assert_eq!(lengths, 2..=9);
            assert_eq!(fields["bucket"], "b");
            assert!(fields["key"].starts_with("in/"));
            assert!(fields["x-amz-credential"].ends_with(SCOPE));
            assert!(fields["x-amz-signature"].eq_ignore_ascii_case(&signed["x-amz-signature"]));
            let mut added = fields.keys().filter(|name| !signed.contains_key(*name));
            assert!(added.all(|name| name.starts_with("x-ignore-") || SIGNATURE_FIELDS.contains(&name.as_str())));
        });
    }

    #[test]
    fn fuzz_s3_form_scope() {
        testkit::fuzz::fuzz("s3_form_scope", &[SCOPE.as_bytes().to_vec()], |bytes| {
            let scope = String::from_utf8_lossy(bytes);
            if check_scope_date(&scope, SCOPE_START).is_ok() {
                let date: u32 = scope.split('/').next().and_then(|date| date.parse().ok()).expect("a number");
                assert!((19_700_103..=19_700_112).contains(&date));
            }
        });
    }
}
