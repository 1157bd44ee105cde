//! The identity of a volume. It comes only from the Secret that `nodePublishSecretRef` names.

use crate::Error;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

const USER_BYTES_MAX: usize = 255;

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

/// Returns the login that a Secret selects, and the content of the credential file.
pub(crate) fn parse(secret: &HashMap<String, String>) -> Result<(Login, String), Error> {
    let value = |key: &str| secret.get(key).map(|value| value.trim()).filter(|value| !value.is_empty());
    let problem = match (value("token"), value("tls.crt"), value("tls.key"), value("user")) {
        (Some(token), ..) => return Ok((Login::Token, token.to_owned())),
        (None, Some(chain), Some(key), _) => return Ok((Login::Certificate, format!("{chain}\n{key}\n"))),
        (None, None, None, Some(user)) if is_user_name(user) => return Ok((Login::User(user.into()), String::new())),
        (None, None, None, Some(_)) => "the Secret's `user` may have only letters, digits and the characters . _ - @",
        _ => {
            "the volume's nodePublishSecretRef must name a Secret with `token`, or with `tls.crt` and `tls.key`; \
             on an unsecured cluster, with `user`"
        }
    };
    Err(Error::Invalid(problem.to_owned()))
}

/// The name becomes a setting, so it must not hold a reference to another one.
fn is_user_name(name: &str) -> bool {
    name.len() <= USER_BYTES_MAX && name.chars().all(|letter| letter.is_alphanumeric() || "._-@".contains(letter))
}
