//! Access keys for OSS, from the environment or a RAM role.

use super::chain::{Chain, Provider};
use super::{ENVIRONMENT, INSTANCE_ROLE, KeyCache, WEB_IDENTITY};
use reqsign_aliyun_oss as oss;
use reqsign_aws_v4::Credential;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, ProvideCredential, Result};
use std::sync::Arc;

/// Returns the keys of a mount that has none of its own.
pub fn alibaba(context: Context) -> Arc<KeyCache<Credential>> {
    let providers = vec![
        Provider::new(ENVIRONMENT, V4Key(oss::EnvCredentialProvider::new()))
            .configured_by(&["ALIBABA_CLOUD_ACCESS_KEY_ID", "OSS_ACCESS_KEY_ID"]),
        Provider::new(WEB_IDENTITY, V4Key(oss::AssumeRoleWithOidcCredentialProvider::new()))
            .configured_by(&["ALIBABA_CLOUD_OIDC_TOKEN_FILE", "ALIBABA_CLOUD_ROLE_ARN"]),
        Provider::new("profile", UnsupportedProfile).configured_by(&["ALIBABA_CLOUD_PROFILE"]),
        Provider::new("credentials URI", V4Key(oss::CredentialsUriCredentialProvider::new()))
            .configured_by(&["ALIBABA_CLOUD_CREDENTIALS_URI"]),
        Provider::new(INSTANCE_ROLE, V4Key(oss::EcsRamRoleCredentialProvider::new())).probed(),
    ];
    KeyCache::new(context, Chain::new(providers), Timestamp::now)
}

/// Converts a provider's key to the type that all V4 signatures take.
#[derive(Debug)]
struct V4Key<P>(P);

impl<P: ProvideCredential<Credential = oss::Credential>> ProvideCredential for V4Key<P> {
    type Credential = Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<Credential>> {
        Ok(self.0.provide_credential(context).await?.map(|key| Credential {
            access_key_id: key.access_key_id,
            secret_access_key: key.access_key_secret,
            session_token: key.security_token,
            expires_in: key.expires_in,
        }))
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
