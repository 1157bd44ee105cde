//! Obtains the key of a Tencent Cloud virtual machine's role from its metadata service.

use bytes::Bytes;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, ProvideCredential, Result};
use reqsign_tencent_cos as tencent;
use serde::Deserialize;
use std::time::Duration;

/// Lists the CAM role of a CVM instance. With the role's name appended, it returns a temporary key.
const CVM_ROLES_URL: &str = "http://metadata.tencentyun.com/latest/meta-data/cam/security-credentials/";
/// Outside Tencent Cloud the metadata service may be silent.
const CVM_TIMEOUT: Duration = Duration::from_secs(3);

/// The role bound to this CVM instance.
#[derive(Debug)]
pub struct CvmRole;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CvmKey {
    tmp_secret_id: String,
    tmp_secret_key: String,
    token: String,
    expired_time: i64,
}

impl CvmRole {
    async fn get(context: &Context, path: &str) -> Result<String> {
        let request = http::Request::get(format!("{CVM_ROLES_URL}{path}")).body(Bytes::new())?;
        let response = tokio::time::timeout(CVM_TIMEOUT, context.http_send_as_string(request)).await;
        let response = response.map_err(|_| Error::unexpected("the CVM metadata service timed out"))??;
        if !response.status().is_success() {
            return Err(Error::unexpected(format!("the CVM metadata service returned {}", response.status())));
        }
        Ok(response.into_body())
    }
}

impl ProvideCredential for CvmRole {
    type Credential = tencent::Credential;

    async fn provide_credential(&self, context: &Context) -> Result<Option<tencent::Credential>> {
        let roles = CvmRole::get(context, "").await?;
        let Some(role) = roles.split_whitespace().next() else { return Ok(None) };
        let key: CvmKey = serde_json::from_str(&CvmRole::get(context, role).await?)
            .map_err(|_| Error::unexpected(format!("the CVM metadata service returned no key for role {role}")))?;
        Ok(Some(tencent::Credential {
            secret_id: key.tmp_secret_id,
            secret_key: key.tmp_secret_key,
            security_token: Some(key.token),
            expires_in: Some(Timestamp::from_second(key.expired_time)?),
        }))
    }
}
