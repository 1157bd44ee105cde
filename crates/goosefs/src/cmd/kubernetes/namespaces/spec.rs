//! The chart's values `rootStore` and `namespaces`, as it renders them into a ConfigMap.

use super::overrides::{Field, Fields};
use crate::cmd::account_names;
use crate::cmd::kubernetes::Cluster;
use crate::cmd::kubernetes::api::{Api, Kind};
use anyhow::Context as _;
use client::Namespace;
use serde::Deserialize;
use std::collections::BTreeMap;
use ufs::StoreUri;

#[derive(Deserialize, Debug)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    pub root_store: Entry,
    pub namespaces: BTreeMap<String, Entry>,
}

/// An empty string stands for a value that is not set.
#[derive(Deserialize, Default, Debug)]
#[serde(default, rename_all = "camelCase")]
pub struct Entry {
    pub uri: String,
    pub read_only: bool,
    pub attributes: BTreeMap<String, String>,
    pub secret_name: String,
    /// The Secret's key for each property. If this is empty, the keys are the properties' names.
    pub secret_keys: BTreeMap<String, String>,
    /// Paths to load, relative to the namespace.
    pub load: Vec<String>,
    owner: String,
    group: String,
    mode: String,
    write_policy: String,
    read_policy: String,
    freshness: String,
}

impl Spec {
    pub async fn read(cluster: &Cluster, api: &Api) -> anyhow::Result<Spec> {
        let name = format!("{}-namespaces", cluster.name);
        let object = api.get(Kind::ConfigMap, &name).await?.unwrap_or_default();
        serde_json::from_str(object["data"]["values.json"].as_str().unwrap_or_default())
            .with_context(|| format!("the ConfigMap {name} is missing or invalid; apply the chart again"))
    }
}

impl Entry {
    /// Returns whether the values that cannot change are those of the namespace.
    pub fn describes(&self, namespace: &Namespace) -> bool {
        let is_same_store = StoreUri::parse(&self.uri).ok() == StoreUri::parse(&namespace.ufs_uri).ok();
        is_same_store && self.read_only == namespace.read_only
    }

    /// Returns the permissions and policies that are set. As with `fs chown`, the owner may include a group.
    pub fn fields(&self) -> Fields {
        let mut names = account_names::split(&self.owner);
        let owners_group = if names.len() == 2 { names.remove(1) } else { String::new() };
        // With several plain colons, it is one name, such as that of a service account.
        let owner = names.join(":");
        let group = if self.group.is_empty() { owners_group } else { account_names::unescape(&self.group) };
        let fields = [
            (Field::Owner, owner.as_str()),
            (Field::Group, group.as_str()),
            (Field::Mode, self.mode.as_str()),
            (Field::WritePolicy, self.write_policy.as_str()),
            (Field::ReadPolicy, self.read_policy.as_str()),
            (Field::Freshness, self.freshness.as_str()),
        ];
        fields.into_iter().filter(|(_, text)| !text.is_empty()).map(|(field, text)| (field, text.to_owned())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_escapes_a_colon_as_chown_does() {
        let names =
            |owner: &str| Vec::from_iter(Entry { owner: owner.into(), ..Entry::default() }.fields().into_values());
        assert_eq!(names(r"oidc\:ann"), ["oidc:ann"]);
        assert_eq!(names(r"oidc\:ann:oidc\x3arisk"), ["oidc:ann", "oidc:risk"]);
        assert_eq!(names("system:serviceaccount:ml:job"), ["system:serviceaccount:ml:job"]);
    }

    #[test]
    fn entry_matches_any_spelling_of_its_store_and_sets_only_its_own_fields() {
        let entry: Entry = serde_json::from_str(r#"{"uri": "s3a://b/p/", "owner": "ann:risk"}"#).expect("an entry");
        let namespace = |uri: &str| Namespace { ufs_uri: uri.to_owned(), ..Namespace::default() };
        assert!(entry.describes(&namespace("s3://b/p")));
        assert!(!entry.describes(&namespace("s3://b/p/q")));
        assert!(!entry.describes(&Namespace { read_only: true, ..namespace("s3://b/p") }));
        assert_eq!(entry.fields(), Fields::from([(Field::Owner, "ann".to_owned()), (Field::Group, "risk".to_owned())]));
    }
}
