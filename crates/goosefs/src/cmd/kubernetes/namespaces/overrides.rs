//! Sets a namespace's permissions and policies, and restores each one when the values no longer name it.
//!
//! A field that the values have never named belongs to the operator, and is left alone.

use crate::cmd::kubernetes::state::State;
use crate::cmd::ns;
use anyhow::{Context as _, Error};
use client::files::{Change, Lookup};
use client::{FileSystem, Freshness, Namespace};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use types::{FreshnessPolicy, GfsPath, Mode, ReadPolicy};

/// The number of a write or read policy that is not set.
const UNSET_POLICY: &str = "0";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Debug)]
#[serde(rename_all = "camelCase")]
pub enum Field {
    Owner,
    Group,
    Mode,
    WritePolicy,
    ReadPolicy,
    Freshness,
}

/// Each value is written as on the command line.
pub type Fields = BTreeMap<Field, String>;

/// The fields that were applied last, by the namespace's key in the state.
#[derive(Default)]
pub struct Overrides(BTreeMap<String, Fields>);

impl Overrides {
    /// Sets the `wanted` fields, and restores all others that earlier values have set. It can be interrupted anywhere.
    pub async fn apply(
        &mut self,
        fs: &FileSystem,
        state: &State<'_>,
        namespace: &Namespace,
        wanted: Fields,
    ) -> anyhow::Result<()> {
        // A namespace that is deleted and created again gets a new key.
        let key = format!("original.{}.{}", namespace.mount_id, namespace.created_unix_ms);
        let mut originals: Fields = serde_json::from_str(state.get(&key).unwrap_or("{}"))
            .with_context(|| format!("the manager's state has an invalid {key}"))?;
        if self.0.get(&key) == Some(&wanted) || (wanted.is_empty() && originals.is_empty()) {
            return Ok(());
        }
        self.0.remove(&key);
        if wanted.keys().any(|field| !originals.contains_key(field)) {
            let mut current = Box::pin(read(fs, namespace)).await?;
            current.retain(|field, _| wanted.contains_key(field) && !originals.contains_key(field));
            originals.extend(current);
            save(state, &key, &originals).await?;
        }
        let mut fields = originals.clone();
        fields.extend(wanted.clone());
        Box::pin(write(fs, namespace, &fields)).await?;
        originals.retain(|field, _| wanted.contains_key(field));
        save(state, &key, &originals).await?;
        println!("Namespace {} has {}", namespace.name, json!(fields));
        self.0.insert(key, wanted);
        Ok(())
    }
}

async fn save(state: &State<'_>, key: &str, originals: &Fields) -> anyhow::Result<()> {
    let text = (!originals.is_empty()).then(|| json!(originals).to_string());
    state.write(json!({ key: text })).await
}

async fn read(fs: &FileSystem, namespace: &Namespace) -> anyhow::Result<Fields> {
    let lookup = Lookup { freshness: Some(Freshness::KNOWN), ..Lookup::default() };
    let status = fs.files().entry_with(&GfsPath::parse(&namespace.path)?, lookup).await?.status;
    // A consistent read policy hides the namespace's own freshness.
    let is_hidden = ReadPolicy::from_number(namespace.read_policy).is_some_and(ReadPolicy::is_consistent);
    let freshness = fs.freshness_policies().await?.remove(&namespace.path).filter(|_| !is_hidden);
    // An empty group could not be set again.
    let group = if status.group.is_empty() { &status.owner } else { &status.group };
    Ok(Fields::from([
        (Field::Owner, status.owner.clone()),
        (Field::Group, group.clone()),
        (Field::Mode, format!("{:04o}", status.mode.bits())),
        (Field::WritePolicy, namespace.write_policy.to_string()),
        (Field::ReadPolicy, namespace.read_policy.to_string()),
        (Field::Freshness, freshness.unwrap_or(FreshnessPolicy::Unset).to_string()),
    ]))
}

async fn write(fs: &FileSystem, namespace: &Namespace, fields: &Fields) -> anyhow::Result<()> {
    let bits = fields.get(&Field::Mode).map(|text| u16::from_str_radix(text, 8)).transpose();
    let change = Change {
        mode: bits.context("the mode is not octal")?.map(Mode::new),
        owner: fields.get(&Field::Owner).cloned(),
        group: fields.get(&Field::Group).cloned(),
        ..Change::default()
    };
    if change.mode.is_some() || change.owner.is_some() || change.group.is_some() {
        fs.files().change(&GfsPath::parse(&namespace.path)?, change).await?;
    }
    if let Some(text) = fields.get(&Field::WritePolicy) {
        fs.set_policy(&namespace.name, Some(parse_policy(text, ns::parse_write)?), None).await?;
    }
    if let Some(text) = fields.get(&Field::ReadPolicy) {
        fs.set_policy(&namespace.name, None, Some(parse_policy(text, ns::parse_read)?)).await?;
    }
    if let Some(text) = fields.get(&Field::Freshness) {
        fs.set_freshness(&namespace.name, ::settings::freshness::parse(text).map_err(Error::msg)?).await?;
    }
    Ok(())
}

fn parse_policy<T>(text: &str, parse: fn(&str) -> Result<T, String>) -> anyhow::Result<Option<T>> {
    (text != UNSET_POLICY).then(|| parse(text)).transpose().map_err(Error::msg)
}
