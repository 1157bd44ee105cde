//! Signs every request to a bucket, so that OpenDAL's requests and ours share one credential and its refresh.

use super::options::BucketOptions;
use http::header::{AUTHORIZATION, DATE, HOST};
use http::{HeaderMap, HeaderValue, Request, Response};
use opendal::raw::Operation;
use opendal::{Buffer, Error, ErrorKind, HttpBody, HttpTransport, HttpTransporter, Result};

/// The message of the error for a request that could not be signed.
pub(super) const UNSIGNED: &str = "no usable credential in the mount's secrets, the environment or the host's role";

pub(super) enum Signer {
    Anonymous,
    Aws(reqsign_core::Signer<reqsign_aws_v4::Credential>),
    Tencent(reqsign_core::Signer<reqsign_tencent_cos::Credential>),
}

pub(super) struct Signed {
    pub network: HttpTransporter,
    pub signer: Signer,
    pub options: BucketOptions,
}

impl HttpTransport for Signed {
    async fn fetch(&self, request: Request<Buffer>) -> Result<Response<HttpBody>> {
        let (mut parts, body) = request.into_parts();
        // OpenDAL's COS service cannot skip signing, so it has signed with a placeholder.
        parts.headers.remove(AUTHORIZATION);
        parts.headers.remove(DATE);
        parts.headers.extend(self.options.request_payer.clone());
        if parts.extensions.get() == Some(&Operation::Read) {
            parts.headers.extend(self.options.customer_key.clone());
        }
        // The signers accept only ASCII, but a copy can carry over any bytes, as in Content-Disposition.
        let all = parts.headers.iter().map(|(name, value)| (name.clone(), value.clone()));
        let (signable, unsignable): (HeaderMap, HeaderMap) = all.partition(|(_, value)| value.to_str().is_ok());
        parts.headers = signable;
        let signed = match &self.signer {
            Signer::Anonymous => Ok(()),
            Signer::Aws(signer) => signer.sign(&mut parts, None).await,
            Signer::Tencent(signer) => {
                // Buckets in strict signature mode require a signed Host, and this signer does not add one.
                if let Some(host) = parts.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
                    parts.headers.insert(HOST, host);
                }
                signer.sign(&mut parts, None).await
            }
        };
        signed.map_err(|error| Error::new(ErrorKind::PermissionDenied, UNSIGNED).set_source(error))?;
        parts.headers.extend(unsignable);
        // The client derives Host from the URL; some HTTP/2 servers reject it as a header.
        parts.headers.remove(HOST);
        self.network.fetch(Request::from_parts(parts, body)).await
    }
}
