//! The identity of a volume. It comes from the Secret that `nodePublishSecretRef` names, or else from the pod's
//! service account.

use crate::Error;
use crate::wire::NodePublishVolumeRequest;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

const USER_BYTES_MAX: usize = 255;
/// The attribute in which the kubelet sends the tokens that the CSIDriver object requests, by audience.
const POD_TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";

/// The way in which a volume's daemon identifies itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Login {
    /// The credential file holds a token.
    Token,
    /// The credential file holds a certificate chain and its key.
    Certificate,
    /// The daemon claims this name, which only an unsecured cluster accepts.
    User(String),
}

#[derive(Deserialize)]
struct PodToken {
    token: String,
}

/// Returns the login of a volume, and the content of its credential file.
pub(crate) fn parse(request: &NodePublishVolumeRequest) -> Result<(Login, String), Error> {
    match request.volume_context.get(POD_TOKENS) {
        Some(tokens) if request.secrets.is_empty() => Ok((Login::Token, pod_token(tokens)?)),
        Some(_) | None => parse_secret(&request.secrets),
    }
}

/// The error omits the parser's message, which could quote a token.
fn pod_token(json: &str) -> Result<String, Error> {
    let tokens = serde_json::from_str::<HashMap<String, PodToken>>(json).ok().filter(|tokens| tokens.len() == 1);
    let token = tokens.and_then(|tokens| tokens.into_values().next()).map(|pod| pod.token);
    token.ok_or_else(|| Error::Invalid("the CSIDriver object must request exactly one token in tokenRequests".into()))
}

fn parse_secret(secret: &HashMap<String, String>) -> Result<(Login, String), Error> {
    let value = |key: &str| secret.get(key).map(|value| value.trim()).filter(|value| !value.is_empty());
    let problem = match (value("token"), value("tls.crt"), value("tls.key"), value("user")) {
        (Some(token), ..) => return Ok((Login::Token, token.to_owned())),
        (None, Some(chain), Some(key), _) => return Ok((Login::Certificate, format!("{chain}\n{key}\n"))),
        (None, None, None, Some(user)) if is_user_name(user) => return Ok((Login::User(user.into()), String::new())),
        (None, None, None, Some(_)) => "the Secret's `user` may have only letters, digits and the characters . _ - @",
        _ => {
            "the volume's nodePublishSecretRef must name a Secret with `token`, or with `tls.crt` and `tls.key`; \
             on an unsecured cluster, with `user`. To use the pod's service account instead, set the chart's value \
             security.serviceAccounts.enabled"
        }
    };
    Err(Error::Invalid(problem.to_owned()))
}

/// The name becomes a setting, so it must not hold a reference to another one.
fn is_user_name(name: &str) -> bool {
    name.len() <= USER_BYTES_MAX && name.chars().all(|letter| letter.is_alphanumeric() || "._-@".contains(letter))
}
