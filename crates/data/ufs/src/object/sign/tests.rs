//! Tests of the adjustments that are made to a request before reqsign signs it.

use super::*;
use reqsign_core::Context;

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

fn sign_v4(date: &HeaderValue, note: &str) -> HeaderMap {
    let mut parts = request(note);
    let time = date.to_str().expect("ASCII").parse().expect("a time");
    Variant::S3.sign(&mut parts, &v4_key(), "region", time).expect("a signature");
    parts.headers
}

#[tokio::test]
async fn s3_signs_adjacent_spaces_as_one_and_sends_them_all() {
    let expected = reference(reqsign_aws_v4::RequestSigner::new("s3", "region"), &v4_key(), "a b").await;
    let signed = sign_v4(&expected["x-amz-date"], "a  b");
    assert_eq!(signed[AUTHORIZATION], expected[AUTHORIZATION]);
    assert_eq!(signed["note"], "a  b");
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
