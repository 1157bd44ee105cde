//! The credentials with which the gateway identifies itself to masters and to S3 clients.

use crate::{Error, GatewayConfig};
use futures::future::BoxFuture;
use rpc::WorkerToken;
use rpc::security::web::HttpsCertificate;
use rpc::security::{Security, SecurityStatus};
use std::sync::Arc;
use types::ErrorKind;

pub(crate) struct Credentials {
    pub https: Option<Arc<HttpsCertificate>>,
    security: Security,
    plaintext_token: WorkerToken,
    certified_token: WorkerToken,
}

impl Credentials {
    pub fn load(config: &GatewayConfig) -> Result<Credentials, Error> {
        Ok(Credentials {
            https: config.tls.clone().map(HttpsCertificate::load).transpose()?.map(Arc::new),
            security: config.security.clone(),
            plaintext_token: WorkerToken::for_plaintext(&config.key_file, &config.security)?,
            certified_token: WorkerToken::certified(),
        })
    }

    /// Calls a master with the token that suits the current mode. The mode may change before the call has a connection,
    /// so a refusal is then retried with the other token.
    pub async fn with_token<'a, T>(
        &'a self,
        call: impl Fn(&'a WorkerToken) -> BoxFuture<'a, client::Result<T>>,
    ) -> client::Result<T> {
        let token = |has_tls| if has_tls { &self.certified_token } else { &self.plaintext_token };
        let had_tls = self.security.dials_tls();
        match call(token(had_tls)).await {
            Err(error) if error.kind() == ErrorKind::Denied && self.security.dials_tls() != had_tls => {}
            result => return result,
        }
        call(token(!had_tls)).await
    }

    pub fn status(&self) -> SecurityStatus {
        let mut status = self.security.status();
        if let Some(https) = &self.https {
            https.add_to(&mut status);
        }
        status
    }
}
