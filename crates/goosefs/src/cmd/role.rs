//! Start-up shared by all servers: logging, the async runtime and shutdown signals.

use crate::logging;
use crate::settings::Settings;
use anyhow::Context as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::future::Future;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// How long in-flight requests may take to finish after a server begins to shut down.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The conventional exit code of a process that was interrupted by SIGINT.
const EXIT_INTERRUPTED: i32 = 130;

/// Starts logging, warns about settings that have no effect, and runs `serve` on a new runtime.
///
/// `name` names the log file. The call to `serve` builds the server's configuration from the settings, and the future
/// that it returns runs the server until it stops.
pub fn run<F>(
    name: &str,
    log_dir: Option<&Path>,
    settings: &Settings,
    serve: impl FnOnce() -> anyhow::Result<F>,
) -> anyhow::Result<ExitCode>
where
    F: Future<Output = anyhow::Result<()>>,
{
    let directory = log_dir.map(Path::to_owned).or_else(|| settings.word_if_set("goosefs.logs.dir").map(Into::into));
    logging::start("info", directory.as_deref(), name)?;
    run_logged(settings, serve)
}

/// Like [`run`], for a server that has started its own log.
pub fn run_logged<F>(settings: &Settings, serve: impl FnOnce() -> anyhow::Result<F>) -> anyhow::Result<ExitCode>
where
    F: Future<Output = anyhow::Result<()>>,
{
    prepare_process();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start threads")?;
    let serve = serve()?;
    // Warn only after `serve` has validated the settings, so that a key that prevents the start is not also reported as
    // a warning.
    settings.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    settings.not_applied().iter().for_each(|(_, warning)| tracing::warn!("{warning}"));
    runtime.block_on(serve)?;
    Ok(ExitCode::SUCCESS)
}

/// Makes the process-wide choices that every server needs.
pub fn prepare_process() {
    pki::crypto::install_provider();
    raise_open_file_limit();
    crate::streams::make_output_optional();
}

/// Raises the soft limit on open files to the hard limit. Servers keep a descriptor for each open block and connection,
/// and the default soft limit is only about a thousand.
pub fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
}

/// The signals that stop a server, SIGINT and SIGTERM. The first signal starts a graceful shutdown, and a second one
/// exits the process immediately.
pub struct StopSignals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

impl StopSignals {
    /// Installs the handlers of both signals.
    pub fn listen() -> anyhow::Result<StopSignals> {
        let listen = |kind| signal(kind).context("cannot listen for signals");
        Ok(StopSignals { interrupt: listen(SignalKind::interrupt())?, terminate: listen(SignalKind::terminate())? })
    }

    async fn recv(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }

    /// Runs `future` to completion. Returns `None` if a stop signal arrives first.
    pub async fn run_until_signal<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            output = future => Some(output),
            () = self.recv() => None,
        }
    }

    /// Waits for a stop signal. Returns an error if `failed` first resolves with the cause of a fatal error.
    pub async fn wait(&mut self, failed: impl Future<Output = String>) -> anyhow::Result<()> {
        tokio::select! {
            () = self.recv() => {
                tracing::info!("stopping; send a second signal to exit immediately");
                Ok(())
            }
            reason = failed => Err(anyhow::anyhow!("stopped after a fatal error: {reason}")),
        }
    }

    /// Runs the shutdown future `stopping` to completion. Exits the process if another signal arrives in the meantime.
    pub async fn while_stopping<T>(&mut self, stopping: impl Future<Output = T>) -> T {
        tokio::select! {
            output = stopping => output,
            () = self.recv() => {
                eprintln!("goosefs: shutdown interrupted; the next start replays the journal");
                std::process::exit(EXIT_INTERRUPTED)
            }
        }
    }
}
