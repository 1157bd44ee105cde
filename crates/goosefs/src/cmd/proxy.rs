//! `goosefs proxy`

use super::role::{self, DRAIN_TIMEOUT, StopSignals};
use super::{CommandResult, ServerArgs};
use crate::settings::{Settings, proxy};
use s3::Gateway;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs proxy -Dgoosefs.master.hostname=m1\n\nServes S3 on port 9211. On a secured cluster it needs a gateway certificate. Otherwise it needs the cluster key file, and must run as the superuser or a proxy user; see docs/use/s3.md."
)]
pub struct Args {
    #[command(flatten)]
    server: ServerArgs,
}

pub fn run(args: &Args, settings: &Settings) -> CommandResult {
    role::run("proxy", args.server.log_dir.as_deref(), settings, || {
        let config = proxy::config(settings)?;
        Ok(async move {
            let mut stop = StopSignals::listen()?;
            let gateway = Gateway::start(config).await?;
            tracing::info!(url = gateway.url(), "S3 gateway listening");
            let served = stop.wait(std::future::pending()).await;
            stop.while_stopping(gateway.stop(DRAIN_TIMEOUT)).await;
            served
        })
    })
}
