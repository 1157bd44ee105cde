//! The identity for which a mount reads its store. A cache is served without asking the store, so it must not pass to
//! an identity that the store might refuse.

use super::private_files::digest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use ufs::{Scheme, StoreTarget};

const PROFILE_PROPERTY: &str = "goosefs.underfs.s3.profile";
const PROFILE_VARIABLES: [&str; 2] = ["AWS_PROFILE", "AWS_DEFAULT_PROFILE"];
const KEY_FILE_PROPERTY: &str = "fs.gs.auth.service.account.json.keyfile";
const KEY_FILE_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const DEFAULT_PROFILE: &str = "default";
/// The ends of the names of the secret properties that hold a key id, in lower case.
const KEY_ID_SUFFIXES: [&str; 3] = ["accesskeyid", "access.key", "secretid"];

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Identity {
    /// The value of `uid=`.
    pub uid: Option<u32>,
    pub credentials: Credentials,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Credentials {
    /// The name of a profile, or the path of Google's credential file. It also stands for roles and temporary keys,
    /// whose ids change with each session.
    Profile(String),
    /// A digest of the id of a permanent key, or of a SAS token.
    Key(String),
    /// Requests are not signed, or the store checks only the account of the process.
    None,
}

impl Identity {
    /// Returns whether copies that were cached for `self` may be served to `next`.
    pub fn shares_cache_with(&self, next: &Identity) -> bool {
        // One profile may have had another user's keys behind it.
        let are_keys_known = !matches!(self.credentials, Credentials::Profile(_));
        self.credentials == next.credentials && (self.uid == next.uid || are_keys_known)
    }
}

impl Credentials {
    /// Follows the order in which a store looks for its key. `variable` reads the environment.
    pub fn of(scheme: Scheme, target: &StoreTarget, variable: impl Fn(&str) -> Option<String>) -> Credentials {
        if !scheme.is_remote() || is_anonymous(&target.properties) {
            return Credentials::None;
        }
        let first_variable = |names: &[&str]| names.iter().find_map(|name| variable(name).filter(|it| !it.is_empty()));
        let first_secret = |suffixes: &[&str]| {
            let is_wanted = |name: &str| suffixes.iter().any(|suffix| name.to_ascii_lowercase().ends_with(suffix));
            let (_, secret) = target.secrets.iter().find(|(name, _)| is_wanted(name))?;
            secret.expose_str().filter(|it| !it.is_empty()).map(str::to_owned)
        };
        // A SAS token may be limited to one directory, which only its signature shows.
        if let Some((_, token)) = target.secrets.iter().find(|(name, _)| name.contains(".sas.")) {
            return Credentials::Key(digest(&[token.expose_str().unwrap_or_default()]));
        }
        let profile = match scheme {
            Scheme::Gcs => {
                target.properties.get(KEY_FILE_PROPERTY).cloned().or_else(|| first_variable(&[KEY_FILE_VARIABLE]))
            }
            _ => target.properties.get(PROFILE_PROPERTY).cloned(),
        };
        let permanent_key_id = match first_secret(&KEY_ID_SUFFIXES) {
            Some(id) => first_secret(&["token"]).is_none().then_some(id),
            None if profile.is_some() => None,
            None => {
                let names = KeyVariables::of(scheme);
                first_variable(names.id).filter(|_| first_variable(names.token).is_none())
            }
        };
        if let Some(id) = permanent_key_id {
            return Credentials::Key(digest(&[&id]));
        }
        let ambient_profile = first_variable(&PROFILE_VARIABLES).filter(|_| scheme == Scheme::S3);
        Credentials::Profile(profile.or(ambient_profile).unwrap_or_else(|| DEFAULT_PROFILE.to_owned()))
    }
}

fn is_anonymous(properties: &BTreeMap<String, String>) -> bool {
    properties.iter().any(|(name, value)| {
        (name.ends_with(".anonymous") && value.eq_ignore_ascii_case("true"))
            || (name.ends_with(".provider") && value.contains("Anonymous"))
    })
}

/// The names of the variables from which a provider's tools take a key.
struct KeyVariables {
    id: &'static [&'static str],
    token: &'static [&'static str],
}

impl KeyVariables {
    fn of(scheme: Scheme) -> KeyVariables {
        match scheme {
            Scheme::S3 => {
                KeyVariables { id: &["AWS_ACCESS_KEY_ID"], token: &["AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN"] }
            }
            Scheme::Cos => KeyVariables {
                id: &["TENCENTCLOUD_SECRET_ID", "TKE_SECRET_ID", "COSN_SECRET_ID"],
                token: &["TENCENTCLOUD_TOKEN", "TENCENTCLOUD_SECURITY_TOKEN"],
            },
            Scheme::Oss => KeyVariables {
                id: &["ALIBABA_CLOUD_ACCESS_KEY_ID", "OSS_ACCESS_KEY_ID"],
                token: &["ALIBABA_CLOUD_SECURITY_TOKEN", "OSS_SESSION_TOKEN"],
            },
            Scheme::Azure | Scheme::Gcs | Scheme::Hdfs | Scheme::Local | Scheme::Memory | Scheme::Ofs => {
                KeyVariables { id: &[], token: &[] }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::Secret;

    /// Takes words of the form `NAME=VALUE`. Names in upper case are variables.
    fn credentials(uri: &str, words: &str) -> Credentials {
        let mut variables = BTreeMap::new();
        let mut properties = BTreeMap::new();
        let mut secrets = BTreeMap::new();
        for (name, value) in words.split(' ').filter_map(|word| word.split_once('=')) {
            if name == name.to_uppercase() {
                variables.insert(name, value.to_owned());
            } else if ufs::is_secret(name) {
                secrets.insert(name.to_owned(), Secret::new(value));
            } else {
                properties.insert(name.to_owned(), value.to_owned());
            }
        }
        let target = StoreTarget::existing(uri, &properties, &secrets).expect("the properties are valid");
        let scheme = ufs::StoreUri::parse(uri).expect("the URI is valid").scheme;
        Credentials::of(scheme, &target, |name| variables.get(name).cloned())
    }

    #[test]
    fn a_permanent_key_replaces_the_profile() {
        let profile = |name: &str| Credentials::Profile(name.to_owned());
        let key = |id: &str| Credentials::Key(digest(&[id]));
        for (words, expected) in [
            ("", profile("default")),
            ("AWS_PROFILE= AWS_ACCESS_KEY_ID=", profile("default")),
            ("AWS_PROFILE=ann", profile("ann")),
            ("AWS_PROFILE=ann AWS_ACCESS_KEY_ID=a", key("a")),
            ("AWS_PROFILE=ann AWS_ACCESS_KEY_ID=a AWS_SESSION_TOKEN=t", profile("ann")),
            ("AWS_PROFILE=ann AWS_ACCESS_KEY_ID=a goosefs.underfs.s3.profile=bob", profile("bob")),
            ("AWS_ACCESS_KEY_ID=a s3a.accessKeyId=b s3a.secretKey=s", key("b")),
            ("AWS_ACCESS_KEY_ID=a fs.s3a.access.key=b fs.s3a.secret.key=s fs.s3a.session.token=t", profile("default")),
            ("AWS_ACCESS_KEY_ID=a goosefs.underfs.s3.anonymous=true", Credentials::None),
        ] {
            let words = format!("goosefs.underfs.s3.region=us-east-1 {words}");
            assert_eq!(credentials("s3://bucket", &words), expected, "{words}");
        }
        assert_eq!(credentials("file:///data", "AWS_ACCESS_KEY_ID=a"), Credentials::None);
    }

    #[test]
    fn key_files_and_sas_tokens_tell_identities_apart() {
        let google = |words: &str| credentials("gs://bucket", words);
        let ann = google(&format!("{KEY_FILE_PROPERTY}=/ann {KEY_FILE_VARIABLE}=/bob"));
        assert_eq!(ann, google(&format!("{KEY_FILE_VARIABLE}=/ann")));
        assert_ne!(ann, google(&format!("{KEY_FILE_PROPERTY}=/bob")));
        assert_ne!(ann, google(""));

        let azure = |signature: &str| {
            let words = format!("goosefs.underfs.azure.account=lake fs.azure.sas.fixed.token=sv=1&sig={signature}");
            credentials("az://box", &words)
        };
        assert_eq!(azure("ann"), azure("ann"));
        assert_ne!(azure("ann"), azure("bob"));
    }
}
