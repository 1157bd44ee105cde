//! Compares our signatures with reqsign's, for the time that reqsign chose.

use super::*;
use reqsign_core::{Context, SignRequest};

fn request(note: &str) -> request::Parts {
    let request = Request::put("https://b.store.test:9/a%20b/(%C3%A9)*%2B~?uploadId=x/y%3D&tagging&partNumber=1");
    let request = request.header(HOST, "b.store.test:9").header("content-type", "text/plain").header("note", note);
    request.body(()).expect("a request").into_parts().0
}

async fn reference<S: SignRequest>(signer: S, key: &S::Credential, note: &str) -> HeaderMap {
    let mut parts = request(note);
    signer.sign_request(&Context::new(), &mut parts, Some(key), None).await.expect("a signature");
    parts.headers
}

fn v4_key() -> reqsign_aws_v4::Credential {
    reqsign_aws_v4::Credential {
        access_key_id: "id".into(),
        secret_access_key: "key".into(),
        session_token: Some("token".into()),
        expires_in: None,
    }
}

fn sign_v4(variant: &Variant, date: &HeaderValue, note: &str) -> HeaderMap {
    let mut parts = request(note);
    let time = date.to_str().expect("ASCII").parse().expect("a time");
    variant.sign(&mut parts, &v4_key(), "region", time).expect("a signature");
    parts.headers
}

#[tokio::test]
async fn s3_signs_adjacent_spaces_as_one_and_sends_them_all() {
    let expected = reference(reqsign_aws_v4::RequestSigner::new("s3", "region"), &v4_key(), "a b").await;
    let signed = sign_v4(&Variant::S3, &expected["x-amz-date"], "a  b");
    assert_eq!(signed[AUTHORIZATION], expected[AUTHORIZATION]);
    assert_eq!(signed["note"], "a  b");
}

#[tokio::test]
async fn oss_signs_the_bucket_of_a_virtual_host() {
    use reqsign_aliyun_oss::{Credential, RequestSigner, SigningVersion};
    let key = Credential {
        access_key_id: "id".into(),
        access_key_secret: "key".into(),
        security_token: Some("token".into()),
        expires_in: None,
    };
    let signer = RequestSigner::new("b").with_region("region").with_signing_version(SigningVersion::V4);
    let expected = reference(signer, &key, "a  b").await;
    let signed = sign_v4(&Variant::Oss { path_prefix: "/b".into() }, &expected["x-oss-date"], "a  b");
    assert_eq!(signed[AUTHORIZATION], expected[AUTHORIZATION].to_str().expect("ASCII").replace(", ", ","));
}

#[tokio::test]
async fn cos_signs_as_reqsign_does() {
    let key = reqsign_tencent_cos::Credential {
        secret_id: "id".into(),
        secret_key: "key".into(),
        security_token: Some("token".into()),
        expires_in: None,
    };
    let expected = reference(reqsign_tencent_cos::RequestSigner::new(), &key, "a  b").await;
    let time = Timestamp::parse_rfc2822(expected[DATE].to_str().expect("ASCII")).expect("a date");
    let mut parts = request("a  b");
    cos::sign(&mut parts, &key, time).expect("a signature");
    assert_eq!(parts.headers, expected);
}

#[tokio::test]
async fn azure_signs_as_reqsign_does_but_for_the_given_time() {
    use reqsign_azure_storage::{Credential, RequestSigner};
    let context = Context::new();
    let key = Credential::SharedKey { account_name: "account".into(), account_key: "a2V5".into() };
    let mut parts = request("a");
    parts.uri = http::Uri::from_static("https://store.test/c/a%20b?comp=block&blockid=x%3D");
    let mut expected = parts.clone();
    RequestSigner::new().sign_request(&context, &mut expected, Some(&key), None).await.expect("a signature");
    let time = Timestamp::parse_rfc2822(expected.headers["x-ms-date"].to_str().expect("ASCII")).expect("a date");
    azure::sign(&context, &mut parts, &key, "c", time).await.expect("a signature");
    assert_eq!(parts.headers[AUTHORIZATION], expected.headers[AUTHORIZATION]);
    azure::sign(&context, &mut parts, &key, "c", Timestamp::default()).await.expect("a signature");
    assert_eq!(parts.headers["x-ms-date"], "Thu, 01 Jan 1970 00:00:00 GMT");
}

#[test]
fn only_amazons_public_endpoints_follow_a_region() {
    let region = Region::new("old", "");
    let relocate = |host: &str| {
        let uri: http::Uri = format!("https://{host}/key?query").parse().expect("a URL");
        region.relocate(&uri, "new").map(|uri| uri.to_string())
    };
    for host in ["b.s3.old.amazonaws.com", "s3.old.amazonaws.com.cn", "b.s3-fips.dualstack.old.amazonaws.com"] {
        assert_eq!(relocate(host), Some(format!("https://{}/key?query", host.replace("old", "new"))));
    }
    for host in
        ["s3.old.store.test", "s3.old.amazonaws.com.test", "x.elb.old.amazonaws.com", "s3.old.vpce.amazonaws.com"]
    {
        assert_eq!(relocate(host), None, "{host}");
    }
    assert!(Region::is_valid("eu-west-1") && !Region::is_valid("store.test/") && !Region::is_valid(""));
}
