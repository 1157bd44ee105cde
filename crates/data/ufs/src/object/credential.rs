//! Credential provider chains for object stores.

mod alibaba;
mod aws_config;
mod aws_env;
mod azure;
mod cache;
mod chain;
mod cvm;
mod google;
mod instance;
mod process;
mod profile;
mod sso;
mod sts;
#[cfg(test)]
mod tests;

pub(super) use alibaba::alibaba;
pub(super) use aws_config::{AwsConfig, amazon_endpoint};
pub(super) use aws_env::with_aws_profile;
pub(super) use azure::azure;
pub(super) use cache::{KeyCache, KeySource};
pub(super) use chain::NoKey;
pub(super) use google::google;

use super::network::{Transport, buffer};
use super::s3::Credential;
use super::sign::{Region, Signer, Variant};
use crate::error::Failure;
use crate::property::CredentialSource::{
    self, Anonymous, DefaultChain, Environment, Instance, Mount, Profile, WebIdentity,
};
use bytes::Bytes;
use chain::{Chain, Provider, SigningKey};
use cvm::CvmRole;
use http::{Request, Response};
use reqsign_aws_v4 as aws;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Env, FileRead, HttpSend, OsEnv};
use reqsign_tencent_cos as tencent;
use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

const MOUNT: &str = "the mount's secrets";
const ENVIRONMENT: &str = "environment variables";
const PROFILE: &str = "profile";
const PROCESS: &str = "credential_process";
const WEB_IDENTITY: &str = "web identity";
const INSTANCE_ROLE: &str = "instance role";

/// Returns the process environment, files and network that providers read from.
///
/// It cannot run commands, because a property may name a Google credential file, which may name a program.
pub(super) fn context(network: &Arc<dyn Transport>) -> Context {
    Context::new().with_file_read(SmallFiles).with_http_send(ProviderClient(network.clone())).with_env(OsEnv)
}

/// Reads the keys and tokens that providers name.
#[derive(Debug)]
struct SmallFiles;

impl FileRead for SmallFiles {
    async fn file_read(&self, path: &str) -> reqsign_core::Result<Vec<u8>> {
        let path = PathBuf::from(path);
        let read = tokio::task::spawn_blocking(move || durable::read_small(&path, durable::SMALL_FILE_BYTES_MAX)).await;
        let content = read.map_err(std::io::Error::from).flatten();
        content.map_err(|error| reqsign_core::Error::unexpected("failed to read file").with_source(error))
    }
}

/// Sends the requests of credential providers with the store's proxy and CA certificates.
struct ProviderClient(Arc<dyn Transport>);

impl fmt::Debug for ProviderClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProviderClient")
    }
}

impl HttpSend for ProviderClient {
    async fn http_send(&self, request: Request<Bytes>) -> reqsign_core::Result<Response<Bytes>> {
        let to_error = |failure| match failure {
            Failure::Unreachable { words } => reqsign_core::Error::unexpected(words).set_retryable(true),
            other => reqsign_core::Error::unexpected(other.to_string()),
        };
        let response = self.0.fetch(request.map(|body| vec![body])).await.map_err(to_error)?;
        buffer(response).await.map_err(to_error)
    }
}

/// Describes a provider to the user.
fn describe(provider: &str, context: &Context) -> String {
    match provider {
        PROFILE => format!("AWS profile {:?}", aws_env::profile_name(context)),
        PROCESS => format!("{PROCESS} of AWS profile {:?}", aws_env::profile_name(context)),
        other => other.to_owned(),
    }
}

/// A mount that names no providers uses its own key if it has one, and otherwise the cloud's default chain.
fn or_default<'a>(sources: &'a [CredentialSource], key: Option<&Credential>) -> &'a [CredentialSource] {
    match (sources, key) {
        ([], Some(_)) => &[Mount],
        ([], None) => &[DefaultChain],
        _ => sources,
    }
}

pub(super) fn aws(context: Context, sources: &[CredentialSource], key: Option<&Credential>, region: Region) -> Signer {
    let keys = aws_chain(sources, key, &region).map(|chain| KeyCache::new(context, chain, Timestamp::now));
    Signer::V4 { keys, variant: Variant::S3, region }
}

/// Returns a mount's own key, for V4 signatures.
pub(super) fn fixed(key: &Credential) -> Arc<KeyCache<aws::Credential>> {
    KeyCache::new(Context::new(), Chain::new(vec![mount_provider(Some(key))]), Timestamp::now)
}

fn mount_provider(key: Option<&Credential>) -> Provider<aws::Credential> {
    let (id, key, token) = key.map(Credential::exposed).unwrap_or_default();
    let fixed = aws::StaticCredentialProvider::new(id, key);
    Provider::new(MOUNT, if token.is_empty() { fixed } else { fixed.with_session_token(token) })
}

/// Returns `None` for anonymous access.
fn aws_chain(
    sources: &[CredentialSource],
    key: Option<&Credential>,
    region: &Region,
) -> Option<Chain<aws::Credential>> {
    let environment =
        || Provider::new(ENVIRONMENT, aws::EnvCredentialProvider::new()).configured_by(&["AWS_ACCESS_KEY_ID"]);
    let web_identity = || {
        Provider::new(WEB_IDENTITY, sts::WebIdentityRole { bucket_region: region.current() })
            .configured_by(&[sts::TOKEN_FILE_VARIABLE])
    };
    let profile = || Provider::new(PROFILE, profile::Profile::new(&region.current()));
    let process = || Provider::new(PROCESS, process::ProfileProcess);
    let container = || {
        Provider::new("container or pod identity", aws::ECSCredentialProvider::new())
            .configured_by(&["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"])
    };
    let instance =
        || Provider::new(INSTANCE_ROLE, instance::InstanceRole { bucket_region: Some(region.clone()) }).probed();
    let mut providers = Vec::new();
    for source in or_default(sources, key) {
        match source {
            Anonymous => return None,
            Mount => providers.push(mount_provider(key)),
            Environment => providers.push(environment()),
            WebIdentity => providers.push(web_identity()),
            Profile => providers.extend([profile(), process()]),
            Instance => providers.extend([container(), instance()]),
            DefaultChain => {
                providers.extend([environment(), profile(), web_identity(), process(), container(), instance()])
            }
        }
    }
    Some(Chain::new(providers))
}

pub(super) fn tencent(context: Context, sources: &[CredentialSource], key: Option<&Credential>) -> Signer {
    let context = context.clone().with_env(TencentEnv(context));
    tencent_chain(sources, key)
        .map_or(Signer::Anonymous, |chain| Signer::Tencent(KeyCache::new(context, chain, Timestamp::now)))
}

/// Returns `None` for anonymous access.
fn tencent_chain(sources: &[CredentialSource], key: Option<&Credential>) -> Option<Chain<tencent::Credential>> {
    let environment = || Provider::new(ENVIRONMENT, tencent::EnvCredentialProvider::new());
    let web_identity = || {
        Provider::new(WEB_IDENTITY, tencent::AssumeRoleWithWebIdentityCredentialProvider::new())
            .configured_by(&["TENCENTCLOUD_WEB_IDENTITY_TOKEN_FILE", "TKE_IDENTITY_TOKEN_FILE"])
    };
    let instance = || Provider::new(INSTANCE_ROLE, CvmRole).probed();
    let mut providers = Vec::new();
    for source in or_default(sources, key) {
        match source {
            Anonymous => return None,
            Mount => {
                let fixed = match key.map(Credential::exposed).unwrap_or_default() {
                    (id, key, "") => tencent::StaticCredentialProvider::new(id, key),
                    (id, key, token) => tencent::StaticCredentialProvider::with_security_token(id, key, token),
                };
                providers.push(Provider::new(MOUNT, fixed));
            }
            Environment => providers.push(environment()),
            WebIdentity => providers.push(web_identity()),
            Instance => providers.push(instance()),
            DefaultChain | Profile => providers.extend([environment(), web_identity(), instance()]),
        }
    }
    Some(Chain::new(providers))
}

impl SigningKey for aws::Credential {
    fn is_empty(&self) -> bool {
        self.access_key_id.is_empty() || self.secret_access_key.is_empty()
    }

    fn is_same(&self, other: &Self) -> bool {
        self.access_key_id == other.access_key_id
            && self.secret_access_key == other.secret_access_key
            && self.session_token == other.session_token
    }

    fn take_expiry(&mut self) -> Option<Timestamp> {
        self.expires_in.take()
    }
}

impl SigningKey for tencent::Credential {
    fn is_empty(&self) -> bool {
        self.secret_id.is_empty() || self.secret_key.is_empty()
    }

    fn is_same(&self, other: &Self) -> bool {
        self.secret_id == other.secret_id
            && self.secret_key == other.secret_key
            && self.security_token == other.security_token
    }

    fn take_expiry(&mut self) -> Option<Timestamp> {
        self.expires_in.take()
    }
}

/// The environment, with the variables of TKE and Hadoop-COS also under the names that reqsign reads.
#[derive(Debug)]
struct TencentEnv(Context);

/// Pairs of reqsign's name and its alias.
const ENV_ALIASES: [(&str, &str); 3] = [
    ("TKE_IDENTITY_TOKEN_FILE", "TKE_WEB_IDENTITY_TOKEN_FILE"),
    ("TKE_SECRET_ID", "COSN_SECRET_ID"),
    ("TKE_SECRET_KEY", "COSN_SECRET_KEY"),
];

impl Env for TencentEnv {
    fn var(&self, name: &str) -> Option<String> {
        self.0.env_var(name).or_else(|| self.0.env_var(ENV_ALIASES.iter().find(|(known, _)| *known == name)?.1))
    }

    fn vars(&self) -> HashMap<String, String> {
        let mut all = self.0.env_vars();
        all.extend(ENV_ALIASES.iter().filter_map(|(name, _)| Some(((*name).to_owned(), self.var(name)?))));
        all
    }

    fn home_dir(&self) -> Option<PathBuf> {
        self.0.home_dir()
    }
}
