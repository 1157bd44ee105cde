//! Mounts the stores, and passes changed attributes and Secrets on to the masters.

use super::spec::Entry;
use crate::cmd::kubernetes::api::{Api, Kind};
use crate::cmd::kubernetes::certificates::field;
use crate::cmd::{Context, ns};
use anyhow::{Context as _, ensure};
use client::{FileSystem, MasterInfo, NamespaceChange, NewNamespace};
use serde_json::Value;
use std::collections::BTreeMap;
use types::Secret;

/// The attributes and credentials of a store.
type Options = BTreeMap<String, Secret>;

/// The options that were applied last. Each update makes all workers reopen their stores, so none is repeated.
#[derive(Default)]
pub struct Stores {
    namespaces: BTreeMap<String, Options>,
    root: Options,
    /// The leader of the last pass.
    leader: MasterInfo,
}

impl Stores {
    pub fn forget_namespaces(&mut self) {
        self.namespaces.clear();
    }

    /// Creates a namespace, or updates its options. The masters refuse options that the store does not accept.
    pub async fn mount(&mut self, context: &Context, api: &Api, name: &str, entry: &Entry) -> anyhow::Result<()> {
        let options = read_options(api, entry).await?;
        if self.namespaces.get(name) == Some(&options) {
            return Ok(());
        }
        // A failed update may still have taken effect.
        self.namespaces.remove(name);
        let fs = context.connect().await?;
        if let Some(existing) = fs.namespaces().await?.iter().find(|namespace| namespace.name == name) {
            ensure!(
                entry.describes(existing),
                "its uri and readOnly cannot change; restore them, or run: goosefs ns delete {}",
                types::shell_word(format!("/{name}"))
            );
            update(&fs, name, options.clone()).await?;
        } else {
            // The masters separate the credentials from the plain properties.
            let namespace = NewNamespace {
                name: name.to_owned(),
                ufs_uri: entry.uri.clone(),
                read_only: entry.read_only,
                shared: false,
                write_policy: None,
                read_policy: None,
                properties: BTreeMap::new(),
                secrets: options.clone(),
            };
            ns::create::check(context, &namespace)?;
            ns::create::mount(&fs, namespace, None).await?;
        }
        self.namespaces.insert(name.to_owned(), options);
        Ok(())
    }

    /// Applies the root store's Secret.
    ///
    /// A master that leads for the first time applies the credentials with which its pod started, if they still work.
    /// The current ones are therefore applied again, one pass after each change of leader.
    pub async fn update_root(
        &mut self,
        fs: &FileSystem,
        api: &Api,
        entry: &Entry,
        leader: &MasterInfo,
    ) -> anyhow::Result<()> {
        let is_new_leader = leader.term != self.leader.term || leader.uptime_ms < self.leader.uptime_ms;
        self.leader.clone_from(leader);
        if entry.secret_name.is_empty() || is_new_leader {
            self.root.clear();
            return Ok(());
        }
        let options = read_options(api, entry).await?;
        if options != self.root {
            self.root.clear();
            // The masters' settings may hold further properties.
            let current = ns::find(fs, "/").await?.properties.into_iter().map(|(key, text)| (key, Secret::new(text)));
            update(fs, "/", current.chain(options.clone()).collect()).await?;
            self.root = options;
        }
        Ok(())
    }
}

async fn update(fs: &FileSystem, name: &str, properties: Options) -> anyhow::Result<()> {
    if !properties.is_empty() {
        fs.update_namespace(name, NamespaceChange { read_only: None, shared: None, properties }).await?;
        println!("Namespace {name} updated");
    }
    Ok(())
}

async fn read_options(api: &Api, entry: &Entry) -> anyhow::Result<Options> {
    let mut options: Options =
        entry.attributes.iter().map(|(key, text)| (key.clone(), Secret::new(text.trim()))).collect();
    let name = &entry.secret_name;
    if !name.is_empty() {
        let secret = api.get(Kind::Secret, name).await?.with_context(|| format!("the Secret {name} is missing"))?;
        options
            .extend(credentials(&secret, &entry.secret_keys).with_context(|| format!("cannot use the Secret {name}"))?);
    }
    Ok(options)
}

fn credentials(secret: &Value, keys: &BTreeMap<String, String>) -> anyhow::Result<Options> {
    let data = secret["data"].as_object().context("it holds no credentials")?;
    let value = |key: &str| Secret::new(field(secret, key).trim_ascii());
    if keys.is_empty() {
        return Ok(data.keys().map(|key| (key.clone(), value(key))).collect());
    }
    let mut options = Options::new();
    for (property, key) in keys {
        ensure!(data.contains_key(key), "it has no key {key}");
        options.insert(property.clone(), value(key));
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keys_are_trimmed_and_renamed_and_a_missing_one_is_an_error() {
        let secret = json!({ "data": { "KEY": "YWJjCg==" } });
        let renaming = |key: &str| BTreeMap::from([("s3a.secretKey".to_owned(), key.to_owned())]);
        let expected = |property: &str| Some(Options::from([(property.to_owned(), Secret::new("abc"))]));
        assert_eq!(credentials(&secret, &BTreeMap::new()).ok(), expected("KEY"));
        assert_eq!(credentials(&secret, &renaming("KEY")).ok(), expected("s3a.secretKey"));
        assert!(credentials(&secret, &renaming("OTHER")).is_err());
        assert!(credentials(&json!({}), &BTreeMap::new()).is_err());
    }
}
