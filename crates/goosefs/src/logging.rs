//! Sends logs to standard error and, optionally, to one file per role.
//!
//! `RUST_LOG` sets the filter. The default is INFO for servers and WARN for commands. A line that cannot be written is
//! dropped.

use anyhow::anyhow;
use std::io::IsTerminal;
use std::path::Path;
use std::sync::Arc;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt};
use types::remedy;

/// Sends log lines to standard error and, if `directory` is given, also to `<directory>/<role>.log`.
///
/// Errors: the directory or file cannot be created.
pub fn start(default_filter: &str, directory: Option<&Path>, role: &str) -> anyhow::Result<()> {
    let (writer, colours) = match directory {
        None => (BoxMakeWriter::new(std::io::stderr), std::io::stderr().is_terminal()),
        Some(directory) => {
            let name = format!("{role}.log");
            let path = directory.join(&name);
            durable::open_private_log(directory, &name)
                .map(|file| (BoxMakeWriter::new(std::io::stderr.and(Arc::new(file))), false))
                .map_err(|error| anyhow!("cannot write the log {}: {error}; {}", path.display(), remedy(&error)))?
        }
    };
    install(default_filter, writer, colours)
}

/// Sends log lines only to `file`.
pub fn start_in_file(default_filter: &str, file: std::fs::File) -> anyhow::Result<()> {
    install(default_filter, BoxMakeWriter::new(Arc::new(file)), false)
}

fn install(default_filter: &str, writer: BoxMakeWriter, colours: bool) -> anyhow::Result<()> {
    let filter = EnvFilter::try_from_default_env().or_else(|_| EnvFilter::try_new(default_filter))?;
    // `s3s` logs every refused request as an error, and signatures at lower levels.
    let filter = filter.add_directive("s3s=off".parse()?);
    // The ZooKeeper client logs every connection attempt. `election` reports the outcome.
    let filter = filter.add_directive("zookeeper_client=off".parse()?);
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer).with_ansi(colours);
    // The report of a failed write would go to standard error, and panic if that is the same full file.
    subscriber.log_internal_errors(false).init();
    Ok(())
}
