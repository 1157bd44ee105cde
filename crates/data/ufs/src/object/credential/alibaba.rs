//! Access keys for OSS, from the mount, the environment or a RAM role.

use super::chain::{Chain, Provider, SigningKey};
use super::{ENVIRONMENT, INSTANCE_ROLE, KeyCache, MOUNT, WEB_IDENTITY};
use crate::object::s3;
use reqsign_aliyun_oss::{self as oss, Credential};
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, ProvideCredential, Result};
use std::sync::Arc;

/// Uses the mount's own key if it has one, and otherwise the identity of this process.
pub fn alibaba(context: Context, key: Option<&s3::Credential>) -> Arc<KeyCache<Credential>> {
    let providers = key.map_or_else(default_providers, |key| {
        let (id, secret, token) = key.exposed();
        let fixed = oss::StaticCredentialProvider::new(id, secret);
        vec![Provider::new(MOUNT, if token.is_empty() { fixed } else { fixed.with_security_token(token) })]
    });
    KeyCache::new(context, Chain::new(providers), Timestamp::now)
}

fn default_providers() -> Vec<Provider<Credential>> {
    vec![
        Provider::new(ENVIRONMENT, oss::EnvCredentialProvider::new())
            .configured_by(&["ALIBABA_CLOUD_ACCESS_KEY_ID", "OSS_ACCESS_KEY_ID"]),
        Provider::new(WEB_IDENTITY, oss::AssumeRoleWithOidcCredentialProvider::new())
            .configured_by(&["ALIBABA_CLOUD_OIDC_TOKEN_FILE", "ALIBABA_CLOUD_ROLE_ARN"]),
        Provider::new("profile", UnsupportedProfile).configured_by(&["ALIBABA_CLOUD_PROFILE"]),
        Provider::new("credentials URI", oss::CredentialsUriCredentialProvider::new())
            .configured_by(&["ALIBABA_CLOUD_CREDENTIALS_URI"]),
        Provider::new(INSTANCE_ROLE, oss::EcsRamRoleCredentialProvider::new()).probed(),
    ]
}

impl SigningKey for Credential {
    fn is_empty(&self) -> bool {
        self.access_key_id.is_empty() || self.access_key_secret.is_empty()
    }

    fn is_same(&self, other: &Self) -> bool {
        self.access_key_id == other.access_key_id
            && self.access_key_secret == other.access_key_secret
            && self.security_token == other.security_token
    }

    fn take_expiry(&mut self) -> Option<Timestamp> {
        self.expires_in.take()
    }
}

/// Keeps a process that selects a profile from acting with the instance's role.
#[derive(Debug)]
struct UnsupportedProfile;

impl ProvideCredential for UnsupportedProfile {
    type Credential = Credential;

    async fn provide_credential(&self, _: &Context) -> Result<Option<Credential>> {
        Err(Error::config_invalid("it is not supported; unset ALIBABA_CLOUD_PROFILE"))
    }
}
