//! `goosefs kubernetes manage-namespaces` and `await-namespaces`: keep the namespaces as the chart's values describe.
//!
//! Only the manager changes them. The hook asks it to and waits, so a hook left by a failed upgrade applies no old values.

mod loads;
mod overrides;
mod permissions;
mod spec;
mod store;

use super::Cluster;
use super::api::Api;
use super::state::{ERRORS, HANDLED, REQUESTED, State};
use crate::cmd::Context;
use crate::cmd::role::StopSignals;
use anyhow::ensure;
use loads::Loads;
use permissions::Permissions;
use serde_json::json;
use spec::Spec;
use std::time::Duration;
use store::Stores;

const REQUEST_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Without a request, the values and Secrets are read after this many polls.
const POLLS_PER_PASS: u32 = 10;
const RESPONSE_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(clap::Args, Debug)]
pub struct AwaitArgs {
    /// A unique id of this request
    #[arg(long)]
    request: String,
}

/// Asks the manager to apply all namespaces and to start their loads. Fails with its errors.
pub async fn request(args: &AwaitArgs, cluster: &Cluster, api: &Api) -> anyhow::Result<()> {
    State::read(cluster, api).await?.write(json!({ REQUESTED: args.request })).await?;
    println!("Waiting for the Deployment {}-namespaces", cluster.name);
    loop {
        tokio::time::sleep(RESPONSE_POLL_INTERVAL).await;
        let state = State::read(cluster, api).await?;
        if state.pending_request().is_none() {
            let errors = state.get(ERRORS).unwrap_or_default();
            ensure!(errors.is_empty(), "{errors}");
            return Ok(());
        }
    }
}

/// Runs the manager until a stop signal arrives.
pub async fn manage(cluster: &Cluster, api: &Api, context: &Context) -> anyhow::Result<()> {
    let permissions = Permissions::new(cluster, api, context);
    let mut manager = Manager {
        cluster,
        api,
        context,
        stores: Stores::default(),
        permissions: &permissions,
        loads: Loads::default(),
    };
    let loops = futures::future::join(Box::pin(manager.run()), Box::pin(permissions.follow()));
    StopSignals::listen()?.run_until_signal(loops).await;
    Ok(())
}

struct Manager<'a> {
    cluster: &'a Cluster,
    api: &'a Api,
    context: &'a Context,
    stores: Stores,
    permissions: &'a Permissions<'a>,
    loads: Loads,
}

impl Manager<'_> {
    async fn run(&mut self) {
        loop {
            if let Err(error) = Box::pin(self.pass()).await {
                eprintln!("goosefs: {error:#}; retrying");
            }
            for _ in 0..POLLS_PER_PASS {
                tokio::time::sleep(REQUEST_POLL_INTERVAL).await;
                // The next pass reports an error.
                if State::read(self.cluster, self.api).await.is_ok_and(|state| state.pending_request().is_some()) {
                    break;
                }
            }
        }
    }

    /// Applies everything that has changed or failed since the last pass, or everything on a request.
    async fn pass(&mut self) -> anyhow::Result<()> {
        let fs = self.context.connect().await?;
        // This call may wait long for a leader. The values are read last, so that they are as new as the request.
        let leader = fs.master_info().await?;
        let state = State::read(self.cluster, self.api).await?;
        let spec = Spec::read(self.cluster, self.api).await?;
        if state.pending_request().is_some() {
            self.stores.forget_namespaces();
            self.permissions.forget_applied().await;
        }
        let errors = Box::pin(self.apply(&spec)).await?;
        for error in &errors {
            eprintln!("goosefs: {error}");
        }
        if let Some(id) = state.pending_request() {
            self.loads.start(&fs, &spec).await;
            state.write(json!({ HANDLED: id, ERRORS: errors.join("\n") })).await?;
        } else {
            self.loads.follow(&fs).await;
        }
        Box::pin(self.stores.update_root(&fs, self.api, &spec.root_store, &leader)).await
    }

    /// Returns the errors of single namespaces. A failing store keeps no namespace from getting its permissions.
    async fn apply(&mut self, spec: &Spec) -> anyhow::Result<Vec<String>> {
        let mut errors = Vec::new();
        for (name, entry) in &spec.namespaces {
            if let Err(error) = Box::pin(self.stores.mount(self.context, self.api, name, entry)).await {
                errors.push(format!("namespace {name}: {error:#}"));
            }
        }
        errors.extend(Box::pin(self.permissions.apply()).await?);
        Ok(errors)
    }
}
