//! Tells the user when the AWS settings of their shell do not apply to a new namespace.
//!
//! They are never sent unless a flag asks for it, because they may name this cluster's own S3 gateway.

use client::NewNamespace;
use proto::admin::CreateNamespaceResponse;
use ufs::{Scheme, StoreTarget, StoreUri};

/// The settings of this process that the user may expect the namespace to use.
pub struct CallerSettings {
    endpoint: Option<String>,
    profile: Option<String>,
    has_key: bool,
}

impl CallerSettings {
    pub fn read(namespace: &NewNamespace) -> CallerSettings {
        let is_s3 = StoreUri::parse(&namespace.ufs_uri).is_ok_and(|uri| uri.scheme == Scheme::S3);
        let names_identity = !namespace.secrets.is_empty() || ufs::names_profile(&namespace.properties);
        let variable =
            |name: &str| std::env::var(name).ok().filter(|value| is_s3 && !names_identity && !value.is_empty());
        CallerSettings {
            endpoint: StoreTarget::ambient_endpoint(&namespace.ufs_uri, &namespace.properties),
            profile: variable("AWS_PROFILE"),
            has_key: variable("AWS_ACCESS_KEY_ID").is_some(),
        }
    }

    /// Warns if the master has resolved another endpoint.
    pub fn warn_about_difference(&self, store: &CreateNamespaceResponse) {
        if let Some(own) = self.endpoint.as_ref().filter(|own| **own != store.endpoint) {
            eprintln!(
                "warning: your AWS settings name the endpoint {own}, but the namespace uses {}; to use yours, delete \
                 the namespace and create it with --endpoint-url",
                store.endpoint
            );
        }
    }

    /// Names each setting that was not sent, with the flag that sends it.
    pub fn explain_refusal(&self) {
        let note = |setting: &str, remedy: &str| {
            eprintln!("note: the servers use their own AWS settings, not your {setting}; to use it, pass {remedy}");
        };
        if let Some(endpoint) = &self.endpoint {
            note(&format!("endpoint {endpoint}"), "--endpoint-url");
        }
        if let Some(profile) = &self.profile {
            note(&format!("profile {profile:?}"), "--profile");
        }
        if self.has_key {
            note("AWS_ACCESS_KEY_ID", "s3a.accessKeyId and s3a.secretKey with --secret-file");
        }
    }
}
