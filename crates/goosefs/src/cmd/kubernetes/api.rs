//! Reads and patches named objects in the pod's namespace, and lists nodes, as the pod's service account.

use crate::settings::network;
use anyhow::{Context as _, bail};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Certificate, Client, RequestBuilder, StatusCode};
use serde_json::{Value, json};
use std::time::Duration;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const NODES_PER_PAGE: &str = "100";

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    ConfigMap,
    PersistentVolumeClaim,
    Secret,
}

pub struct Api {
    client: Client,
    server: String,
    namespace: String,
}

impl Api {
    pub fn in_pod() -> anyhow::Result<Api> {
        let variable = |name| std::env::var(name).with_context(|| format!("{name} is not set; run this in a pod"));
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?.parse().context("KUBERNETES_SERVICE_PORT is not a port")?;
        pki::crypto::install_provider();
        let roots = Certificate::from_pem_bundle(account_file("ca.crt")?.as_bytes())?;
        Ok(Api {
            client: Client::builder().no_proxy().tls_certs_only(roots).timeout(REQUEST_TIMEOUT).build()?,
            server: network::join(&host, port),
            namespace: account_file("namespace")?,
        })
    }

    /// Returns the object, or `None` if it does not exist.
    pub async fn get(&self, kind: Kind, name: &str) -> anyhow::Result<Option<Value>> {
        let request = self.client.get(self.url(kind, name));
        self.send(request).await.with_context(|| format!("cannot read the {kind:?} {name}"))
    }

    pub async fn node(&self, name: &str) -> anyhow::Result<Value> {
        let request = self.client.get(format!("https://{}/api/v1/nodes/{name}", self.server));
        self.send(request).await?.context("it does not exist")
    }

    /// Visits the nodes of one consistent listing.
    pub async fn for_each_node(&self, mut visit: impl FnMut(&Value)) -> anyhow::Result<()> {
        let base = format!("https://{}/api/v1/nodes", self.server);
        let mut next = String::new();
        loop {
            let url = reqwest::Url::parse_with_params(&base, [("limit", NODES_PER_PAGE), ("continue", next.as_str())])?;
            let page = self.send(self.client.get(url)).await?.unwrap_or_default();
            page["items"].as_array().context("the response is not a list")?.iter().for_each(&mut visit);
            page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
            if next.is_empty() {
                return Ok(());
            }
        }
    }

    /// Creates or updates a Secret or ConfigMap by server-side apply. Unlike a POST, RBAC can limit that to given names.
    pub async fn apply(&self, kind: Kind, name: &str, mut object: Value) -> anyhow::Result<Value> {
        object["apiVersion"] = json!("v1");
        object["kind"] = json!(format!("{kind:?}"));
        object["metadata"]["name"] = json!(name);
        let url = format!("{}?fieldManager=goosefs&force=true", self.url(kind, name));
        let applied = self.patch(url, "application/apply-patch+yaml", &object).await;
        applied.with_context(|| format!("cannot write the {kind:?} {name}"))
    }

    /// Adds annotations to an object, and keeps its other ones.
    pub async fn annotate(&self, kind: Kind, name: &str, annotations: Value) -> anyhow::Result<()> {
        self.merge(kind, name, json!({ "metadata": { "annotations": annotations } })).await
    }

    /// Changes an object by a JSON merge patch.
    pub async fn merge(&self, kind: Kind, name: &str, patch: Value) -> anyhow::Result<()> {
        let patched = self.patch(self.url(kind, name), "application/merge-patch+json", &patch).await;
        patched.map(drop).with_context(|| format!("cannot change the {kind:?} {name}"))
    }

    async fn patch(&self, url: String, content_type: &str, patch: &Value) -> anyhow::Result<Value> {
        let request = self.client.patch(url).header(CONTENT_TYPE, content_type).body(patch.to_string());
        self.send(request).await?.context("it does not exist")
    }

    async fn send(&self, request: RequestBuilder) -> anyhow::Result<Option<Value>> {
        // The kubelet renews the token while the pod runs.
        let response = request.bearer_auth(account_file("token")?).send().await?;
        let status = response.status();
        let body: Value = serde_json::from_slice(&response.bytes().await?)
            .with_context(|| format!("the API server responded with {status}, but not in JSON"))?;
        match status {
            StatusCode::NOT_FOUND => Ok(None),
            _ if status.is_success() => Ok(Some(body)),
            _ => bail!("{status}: {}", body["message"].as_str().unwrap_or_default()),
        }
    }

    fn url(&self, kind: Kind, name: &str) -> String {
        let resource = match kind {
            Kind::ConfigMap => "configmaps",
            Kind::PersistentVolumeClaim => "persistentvolumeclaims",
            Kind::Secret => "secrets",
        };
        format!("https://{}/api/v1/namespaces/{}/{resource}/{name}", self.server, self.namespace)
    }
}

fn account_file(name: &str) -> anyhow::Result<String> {
    let path = format!("{SERVICE_ACCOUNT}/{name}");
    std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))
}
