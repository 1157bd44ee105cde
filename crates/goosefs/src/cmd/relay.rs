//! `goosefs relay`

use super::role::{self, DRAIN_TIMEOUT, StopSignals};
use super::{CommandResult, Context, ServerArgs};
use crate::settings::Settings;
use relay::{Relay, RelayConfig};
use std::path::PathBuf;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  GOOSEFS_CONFIG_FILE=ann-site.properties goosefs relay\n  GOOSEFS_MASTER_ADDR=127.0.0.1:9230 python train.py\n\nListens only on loopback. Every client acts as the holder of the relay's certificate or token; see docs/operate/security.md."
)]
pub struct Args {
    /// Port on 127.0.0.1 that clients use as their master's
    #[arg(long, default_value_t = 9230)]
    port: u16,
    /// State that lets clients survive a restart [default: relay/HOST-PORT in goosefs.home]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Serve clients whose user name is the secret in this file, instead of the processes of the relay's account
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    #[command(flatten)]
    server: ServerArgs,
}

pub fn run(args: Args, settings: Settings) -> CommandResult {
    let directory = args.dir.unwrap_or_else(|| default_directory(&settings, args.port));
    let config = RelayConfig { port: args.port, directory, secret_file: args.secret_file };
    let context = Context::new(settings.clone());
    role::run("relay", args.server.log_dir.as_deref(), &settings, || Ok(serve(config, context)))
}

/// The name includes the host, because hosts may share a home directory.
fn default_directory(settings: &Settings, port: u16) -> PathBuf {
    let system = rustix::system::uname();
    settings.path("goosefs.home").join("relay").join(format!("{}-{port}", system.nodename().to_string_lossy()))
}

async fn serve(config: RelayConfig, context: Context) -> anyhow::Result<()> {
    let fs = context.connect().await?;
    let user = fs.identity().await?.user;
    if !fs.security().dials_tls() {
        tracing::warn!("the relay has no credential, and connects to the cluster in plaintext");
    }
    let mut stop = StopSignals::listen()?;
    let relay = Relay::start(&config, fs)?;
    let serves = if config.secret_file.is_some() { "clients that know the secret" } else { "its own account" };
    tracing::info!(user, serves, "relay listening; set GOOSEFS_MASTER_ADDR={}", relay.address());
    let served = stop.wait(std::future::pending()).await;
    stop.while_stopping(relay.stop(DRAIN_TIMEOUT)).await;
    served
}
