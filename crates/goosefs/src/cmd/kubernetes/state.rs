//! The ConfigMap in which the namespace manager keeps its state, and through which the hooks talk to it.

use super::Cluster;
use super::api::{Api, Kind};
use serde_json::{Value, json};

/// The URI of the root store, as the masters report it.
pub const ROOT_STORE: &str = "root-store";
/// The id of the latest request to apply the namespaces.
pub const REQUESTED: &str = "requested";
/// The id of the latest request that was carried out.
pub const HANDLED: &str = "handled";
/// The errors of that request, one on each line.
pub const ERRORS: &str = "errors";

pub struct State<'a> {
    api: &'a Api,
    name: String,
    data: Value,
}

impl<'a> State<'a> {
    /// Reads the ConfigMap, and creates it if it is missing.
    pub async fn read(cluster: &Cluster, api: &'a Api) -> anyhow::Result<State<'a>> {
        let name = format!("{}-state", cluster.name);
        let object = match api.get(Kind::ConfigMap, &name).await? {
            Some(object) => object,
            None => api.apply(Kind::ConfigMap, &name, json!({ "metadata": cluster.metadata() })).await?,
        };
        Ok(State { api, name, data: object["data"].clone() })
    }

    /// Returns the value that a key had when the state was read.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.data[key].as_str()
    }

    pub fn pending_request(&self) -> Option<&str> {
        self.get(REQUESTED).filter(|id| self.get(HANDLED) != Some(*id))
    }

    /// Sets the given keys in one step. A null removes its key.
    pub async fn write(&self, data: Value) -> anyhow::Result<()> {
        self.api.merge(Kind::ConfigMap, &self.name, json!({ "data": data })).await
    }
}
