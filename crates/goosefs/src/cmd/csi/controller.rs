//! `goosefs csi controller`

use super::health::Health;
use crate::settings::{Settings, tls};
use rpc::security::Role;
use std::path::PathBuf;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs csi controller --endpoint /csi/csi.sock")]
pub struct Args {
    /// The UNIX socket that the external-provisioner calls
    #[arg(long, value_name = "PATH")]
    endpoint: PathBuf,
    /// The name of the CSIDriver object
    #[arg(long, value_name = "NAME", default_value = "csi.goosefs.io")]
    driver_name: String,
    #[command(flatten)]
    health: Health,
}

pub async fn run(args: Args, settings: &Settings, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
    let security = tls::start(settings, Role::User)?;
    // The controller may start before the masters.
    let fs = crate::settings::client::options(settings)?.lazy(&security);
    let controller = Box::pin(::csi::serve_controller(&args.endpoint, args.driver_name, fs, stop));
    Ok(args.health.serve_during(controller, || true).await?)
}
