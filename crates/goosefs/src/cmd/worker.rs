//! `goosefs worker`

use super::role::{self, DRAIN_TIMEOUT, StopSignals};
use super::{CommandResult, ServerArgs, cache_disks};
use crate::settings::{Settings, roles, tls};
use ::worker::{Env, Worker};
use rpc::security::Role;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs worker -Dgoosefs.master.hostname=m1 -Dgoosefs.worker.tieredstore.level0.dirs.path=/ssd"
)]
pub struct Args {
    #[command(flatten)]
    server: ServerArgs,
}

pub fn run(args: Args, settings: Settings) -> CommandResult {
    role::run("worker", args.server.log_dir.as_deref(), &settings, || {
        let mut config = roles::worker(&settings)?;
        config.security = tls::start(&settings, Role::Worker)?;
        config.setting_warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        cache_disks::check(&config)?;
        let shutdown_timeout = settings.duration_or_off("goosefs.worker.shutdown.timeout");
        let started = settings.clone();
        let reload = move || {
            let reloaded = started.reload()?;
            cache_disks::check(&roles::worker(&reloaded)?)?;
            Ok(reloaded)
        };
        let env = Env { settings: roles::settings_reloader(&settings, reload), ..Env::system() };
        Ok(async move {
            let mut stop = StopSignals::listen()?;
            let worker = Worker::start(config, env).await?;
            let (rpc, web) = (worker.rpc_addr(), worker.web_addr());
            tracing::info!(%rpc, %web, "worker ready");
            let served = stop.wait(std::future::pending()).await;
            let stopping = async {
                if let Some(limit) = shutdown_timeout {
                    worker.leave(limit).await;
                }
                worker.stop(DRAIN_TIMEOUT).await;
            };
            stop.while_stopping(stopping).await;
            served
        })
    })
}
