//! The providers run against a mock that replaces the network and the environment. Time is simulated.

use super::*;
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use reqsign_core::{HttpSend, Result, StaticEnv};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const LIFETIME: Duration = Duration::from_secs(3600);
const POD: (&str, &str) = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1/pod");
const SILENT: u16 = 0;

/// A mock of every credential service. A key's token consists of the service's name and the request's number.
#[derive(Debug)]
struct Cloud {
    start: (Timestamp, Instant),
    state: Mutex<CloudState>,
}

#[derive(Default, Debug)]
struct CloudState {
    /// The service of each request for a key.
    requests: Vec<&'static str>,
    /// A service, the status that it returns, and how many more times.
    outage: Option<(&'static str, u16, usize)>,
    /// How long the metadata service takes to send a session token.
    token_delay: Duration,
}

impl Cloud {
    fn new() -> Arc<Cloud> {
        Arc::new(Cloud { start: (Timestamp::now(), Instant::now()), state: Mutex::default() })
    }

    fn now(&self) -> Timestamp {
        self.start.0 + self.start.1.elapsed()
    }

    fn fail(&self, service: &'static str, status: u16, times: usize) {
        self.state.lock().outage = Some((service, status, times));
    }

    fn requests(&self) -> Vec<&'static str> {
        self.state.lock().requests.clone()
    }

    fn context(self: &Arc<Self>, env: &[(&str, &str)]) -> Context {
        let env = env.iter().chain(&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1")]);
        let envs = env.map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let context = Context::new().with_file_read(SmallFiles).with_http_send(Mock(self.clone()));
        context.with_env(StaticEnv { home_dir: None, envs })
    }

    fn aws(self: &Arc<Self>, sources: &[CredentialSource], env: &[(&str, &str)]) -> Arc<KeyCache<aws::Credential>> {
        let cloud = self.clone();
        KeyCache::new(self.context(env), aws_chain(sources, None, &Region::new("r", "")).expect("a chain"), move || {
            cloud.now()
        })
    }

    fn cos(self: &Arc<Self>, env: &[(&str, &str)]) -> Arc<KeyCache<tencent::Credential>> {
        let Signer::Tencent(keys) = tencent(self.context(env), &[], None) else { panic!("not a COS signer") };
        keys
    }

    fn respond(&self, uri: &http::Uri) -> (u16, String) {
        let service = match uri.path() {
            path if path.ends_with("/api/token") || path.ends_with("/security-credentials/") => {
                return (200, "role".into());
            }
            "/pod" => "pod",
            "/" => "sts",
            _ => "node",
        };
        let mut state = self.state.lock();
        state.requests.push(service);
        if let Some((_, status, times)) = state.outage.as_mut().filter(|outage| outage.0 == service && outage.2 > 0) {
            *times -= 1;
            return (*status, "out of order".into());
        }
        let (token, expiry) = (format!("{service}-{}", state.requests.len()), self.now() + LIFETIME);
        let cos =
            json!({"TmpSecretId": "id", "TmpSecretKey": "key", "Token": token, "ExpiredTime": expiry.as_second()});
        let body = match (service, uri.host().is_some_and(|host| host.contains("tencent"))) {
            ("sts", true) => json!({"Response": {"Expiration": expiry.to_string(), "Credentials": cos}}),
            (_, true) => cos,
            (_, false) => json!({
                "Code": "Success", "AccessKeyId": "id", "SecretAccessKey": "key", "Token": token, "Expiration": expiry.to_string(),
            }),
        };
        (200, body.to_string())
    }
}

#[derive(Debug)]
struct Mock(Arc<Cloud>);

impl HttpSend for Mock {
    async fn http_send(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>> {
        let token_delay = self.0.state.lock().token_delay;
        if request.uri().path().ends_with("/api/token") && !token_delay.is_zero() {
            // The tests that set a delay run on the paused clock.
            tokio::time::sleep_until(tokio::time::Instant::now() + token_delay).await;
        }
        match self.0.respond(request.uri()) {
            (SILENT, _) => std::future::pending().await,
            (status, body) => Ok(http::Response::builder().status(status).body(body.into())?),
        }
    }
}

async fn token(keys: &Arc<KeyCache<aws::Credential>>) -> String {
    keys.get().await.expect("a key").session_token.clone().expect("a token")
}

#[track_caller]
fn assert_fails<K>(outcome: std::result::Result<K, NoKey>, is_transient: bool, phrases: &[&str]) {
    let Err(error) = outcome else { panic!("a key was found") };
    assert!(
        error.is_transient == is_transient && phrases.iter().all(|phrase| error.message.contains(phrase)),
        "{error:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_key_is_renewed_once_in_the_background_after_half_of_its_lifetime() {
    let cloud = Cloud::new();
    let keys = cloud.aws(&[], &[POD]);
    assert_eq!(join_all([token(&keys), token(&keys)]).await, ["pod-1"; 2]);
    for (fraction, next) in [(0.49, "pod-1"), (0.02, "pod-2")] {
        sleep(LIFETIME.mul_f64(fraction)).await;
        assert_eq!(join_all([token(&keys), token(&keys)]).await, ["pod-1"; 2]);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(token(&keys).await, next);
    }
    assert_eq!(cloud.requests(), ["pod"; 2]);
}

#[tokio::test(start_paused = true)]
async fn the_old_key_serves_through_an_outage_until_it_expires() {
    for (status, cause) in [(500, "500 Internal Server Error"), (SILENT, "no key within")] {
        let cloud = Cloud::new();
        let keys = cloud.aws(&[], &[POD]);
        token(&keys).await;
        cloud.fail("pod", status, usize::MAX);
        for _ in 0..LIFETIME.as_secs() - 11 {
            sleep(Duration::from_secs(1)).await;
            assert_eq!(token(&keys).await, "pod-1");
        }
        assert!((10..600).contains(&cloud.requests().len()), "renewals continue, but not for every request");
        sleep(Duration::from_secs(11)).await;
        assert_fails(keys.get().await, true, &["pod identity", cause]);
        cloud.fail("pod", status, 0);
        sleep(Duration::from_secs(1)).await;
        assert!(token(&keys).await.starts_with("pod-"));
        assert!(!cloud.requests().contains(&"node"));
    }
}

#[tokio::test(start_paused = true)]
async fn transient_failures_are_retried_and_waiting_requests_share_the_outcome() {
    for status in [429, 500] {
        let cloud = Cloud::new();
        cloud.fail("pod", status, 5);
        let keys = cloud.aws(&[], &[POD]);
        assert!(join_all((0..20).map(|_| keys.get())).await.iter().all(|outcome| outcome.is_err()));
        assert_eq!(cloud.requests(), ["pod"; 3]);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(token(&keys).await, "pod-6");
    }
}

#[tokio::test(start_paused = true)]
async fn a_configured_provider_never_falls_through_to_the_instance_role() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "jwt").expect("written");
    let (role, token_file) = (("AWS_ROLE_ARN", "arn"), "AWS_WEB_IDENTITY_TOKEN_FILE");
    let path = file.path().to_str().expect("UTF-8");
    let cloud = Cloud::new();
    for sources in [&[][..], &[WebIdentity, Instance]] {
        let key = async |env: &[(&str, &str)]| cloud.aws(sources, env).get().await;
        cloud.fail("pod", 403, usize::MAX);
        assert_fails(key(&[POD]).await, false, &["pod identity", "403"]);
        cloud.fail("sts", 403, usize::MAX);
        assert_fails(key(&[role, (token_file, path)]).await, false, &["web identity", "403"]);
        assert_fails(key(&[role, (token_file, &format!("{path}.gone"))]).await, false, &["web identity", ".gone"]);
        assert_fails(key(&[(token_file, path)]).await, false, &["web identity", token_file]);
    }
    std::fs::write(&file, "[default]\ncredential_process = 'unclosed\n").expect("written");
    assert_fails(cloud.aws(&[], &[("AWS_CONFIG_FILE", path)]).get().await, false, &["credential_process"]);
    assert!(!cloud.requests().contains(&"node"));
    assert!(token(&cloud.aws(&[], &[])).await.starts_with("node-"));
}

#[tokio::test(start_paused = true)]
async fn a_missing_instance_role_is_skipped_unless_it_has_given_a_key() {
    let env = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key"), ("AWS_SESSION_TOKEN", "fixed")];
    let cloud = Cloud::new();
    let keys = cloud.aws(&[Instance, Environment], &env);
    assert_eq!(token(&keys).await, "node-1");
    cloud.fail("node", 500, usize::MAX);
    sleep(LIFETIME).await;
    assert_fails(keys.get().await, true, &["instance role", "out of order"]);
    assert_eq!(token(&cloud.aws(&[Instance, Environment], &env)).await, "fixed");
    assert_fails(cloud.aws(&[], &[]).get().await, false, &["tried environment variables", "instance role: IMDS"]);
}

#[tokio::test(start_paused = true)]
async fn refusals_replace_a_key_without_flooding_its_provider() {
    let cloud = Cloud::new();
    let keys = cloud.aws(&[], &[POD]);
    assert_eq!(token(&keys).await, "pod-1");
    assert_eq!(join_all([keys.replace(0), keys.replace(0)]).await, [true; 2]);
    assert!(!keys.replace(1).await);
    assert_eq!(token(&keys).await, "pod-2");
    sleep(Duration::from_secs(10)).await;
    assert!(keys.replace(1).await);
    assert_eq!(cloud.requests(), ["pod"; 3]);
}

#[tokio::test(start_paused = true)]
async fn an_expired_key_from_a_provider_is_refused() {
    let cloud = Cloud::new();
    let ahead = cloud.now() + LIFETIME * 2;
    let keys = KeyCache::new(
        cloud.context(&[POD]),
        aws_chain(&[], None, &Region::new("r", "")).expect("a chain"),
        move || ahead,
    );
    assert_fails(keys.get().await, true, &["pod identity", "this host's time"]);
}

#[tokio::test(start_paused = true)]
async fn cos_uses_the_pod_role_if_tke_configures_one_and_otherwise_the_cvm_role() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let token_file = ("TKE_WEB_IDENTITY_TOKEN_FILE", file.path().to_str().expect("UTF-8"));
    let env = [("TKE_REGION", "r"), ("TKE_ROLE_ARN", "a"), ("TKE_PROVIDER_ID", "p"), token_file];
    let cloud = Cloud::new();
    for (env, expected) in [(&[][..], "node-1"), (&env, "sts-2")] {
        let signer = Signer::Tencent(cloud.cos(env));
        for _ in 0..2 {
            let (mut parts, ()) = http::Request::get("http://127.0.0.1/key").body(()).expect("a request").into_parts();
            signer.sign(&mut parts, &signer.first_attempt()).await.expect("a signature");
            assert_eq!(parts.headers["x-cos-security-token"], expected);
        }
    }
    cloud.fail("sts", 500, usize::MAX);
    assert_fails(cloud.cos(&env).get().await, true, &["web identity", "out of order"]);
    assert_fails(cloud.cos(&[token_file]).get().await, false, &["web identity"]);
    assert!(!cloud.requests()[1..].contains(&"node"));
}

#[tokio::test(start_paused = true)]
async fn a_slow_session_token_is_awaited_for_the_configured_time() {
    let cloud = Cloud::new();
    cloud.state.lock().token_delay = Duration::from_millis(1500);
    let version_2 = ("AWS_EC2_METADATA_V1_DISABLED", "true");
    assert_fails(cloud.aws(&[], &[version_2]).get().await, false, &["AWS_METADATA_SERVICE_TIMEOUT", "hop limit"]);
    assert_eq!(token(&cloud.aws(&[], &[version_2, ("AWS_METADATA_SERVICE_TIMEOUT", "5")])).await, "node-1");
}

#[tokio::test(start_paused = true)]
async fn a_long_wait_for_the_session_token_leaves_time_for_version_1() {
    let cloud = Cloud::new();
    cloud.state.lock().token_delay = LIFETIME;
    assert_eq!(token(&cloud.aws(&[], &[("AWS_METADATA_SERVICE_TIMEOUT", "60")])).await, "node-1");
}
