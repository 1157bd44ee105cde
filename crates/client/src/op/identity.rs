//! The identity that the cluster assigns to this client.

use crate::{FileSystem, Result};
use proto::admin::WhoAmIRequest;
use types::UnixMs;

/// A client's identity, according to the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CallerIdentity {
    /// The user that the client acts as.
    pub user: String,
    pub groups: Vec<String>,
    pub is_superuser: bool,
    /// The credential's role, such as `user` or `mount`. `None` without TLS, as are the following fields.
    pub role: Option<String>,
    /// The kind and id of the credential, without its secret.
    pub credential: Option<String>,
    pub expires: Option<UnixMs>,
}

impl FileSystem {
    /// Returns this client's identity. With TLS it comes from the credential, not from [`crate::ClientConfig::user`].
    pub async fn identity(&self) -> Result<CallerIdentity> {
        let response = self.shared.master.call("look up", "this client's identity", WhoAmIRequest {}).await?;
        let has_credential = !response.credential.is_empty();
        Ok(CallerIdentity {
            user: response.user,
            groups: response.groups,
            is_superuser: response.superuser,
            role: has_credential.then_some(response.role),
            credential: has_credential.then_some(response.credential),
            expires: has_credential.then_some(UnixMs(response.expires_unix_ms)),
        })
    }
}
