//! Keeps the permissions and policies of all existing namespaces as the values describe.
//!
//! No step contacts a store, so a store that hangs cannot delay the withdrawal of access.

use super::overrides::Overrides;
use super::spec::{Entry, Spec};
use crate::cmd::Context;
use crate::cmd::kubernetes::Cluster;
use crate::cmd::kubernetes::api::Api;
use crate::cmd::kubernetes::state::{ROOT_STORE, State};
use serde_json::json;
use std::time::Duration;
use tokio::sync::Mutex;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub struct Permissions<'a> {
    cluster: &'a Cluster,
    api: &'a Api,
    context: &'a Context,
    /// The values are read under this lock, so that older ones never replace newer ones.
    overrides: Mutex<Overrides>,
}

impl<'a> Permissions<'a> {
    pub fn new(cluster: &'a Cluster, api: &'a Api, context: &'a Context) -> Permissions<'a> {
        Permissions { cluster, api, context, overrides: Mutex::default() }
    }

    /// Applies each change of the values. Never returns.
    pub async fn follow(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            // The manager's next pass reports an error that lasts.
            let _ = Box::pin(self.apply()).await;
        }
    }

    /// Makes the next application also set the fields whose values have not changed.
    pub async fn forget_applied(&self) {
        *self.overrides.lock().await = Overrides::default();
    }

    /// Applies the present values, and records the root store. Returns the errors of single namespaces.
    pub async fn apply(&self) -> anyhow::Result<Vec<String>> {
        let mut overrides = self.overrides.lock().await;
        let fs = self.context.connect().await?;
        // This call may wait long for a leader, so the values are read after it.
        let namespaces = fs.namespaces().await?;
        let state = State::read(self.cluster, self.api).await?;
        let spec = Spec::read(self.cluster, self.api).await?;
        let mut errors = Vec::new();
        for namespace in namespaces {
            if namespace.name.is_empty() {
                if state.get(ROOT_STORE) != Some(namespace.ufs_uri.as_str()) {
                    state.write(json!({ ROOT_STORE: namespace.ufs_uri })).await?;
                }
                continue;
            }
            let wanted = match spec.namespaces.get(&namespace.name) {
                // Its permissions were meant for another store.
                Some(entry) if !entry.describes(&namespace) => continue,
                entry => entry.map(Entry::fields).unwrap_or_default(),
            };
            if let Err(error) = Box::pin(overrides.apply(&fs, &state, &namespace, wanted)).await {
                errors.push(format!("namespace {}: {error:#}", namespace.name));
            }
        }
        Ok(errors)
    }
}
