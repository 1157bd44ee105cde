//! The mounts process: it claims each volume in the state directory, and runs its supervisor.
//!
//! During an upgrade two of these processes run. The new one claims a volume as soon as the old one has released it.

use crate::state::{VolumeDir, announce_mounts_process};
use crate::{Error, Volume};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const SCAN_INTERVAL: Duration = Duration::from_millis(200);

/// A volume that this process has claimed.
pub struct Assignment {
    pub volume: Volume,
    /// The socket on which the plugin hands out the mount.
    pub socket: PathBuf,
    pub credential_file: PathBuf,
    /// The log for the volume's daemons.
    pub log: File,
    /// Cancelled when the supervisor should leave the mount to the next process.
    pub stop: CancellationToken,
}

/// Runs `supervise` for each volume, and again whenever it returns. After `stop`, waits for all of them to return.
pub async fn serve_mounts<F>(
    state_dir: &Path,
    supervise: impl Fn(Assignment) -> F,
    stop: impl Future<Output = ()>,
) -> Result<(), Error>
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    VolumeDir::list(state_dir)?;
    let announcement = announce_mounts_process(state_dir)?;
    let (mut supervisors, stopping, mut stop) = (JoinSet::new(), CancellationToken::new(), std::pin::pin!(stop));
    while tokio::time::timeout(SCAN_INTERVAL, &mut stop).await.is_err() {
        while supervisors.try_join_next().is_some() {}
        let directories = VolumeDir::list(state_dir).inspect_err(log_error).unwrap_or_default();
        let claims = directories.iter().filter_map(|dir| claim(dir, &stopping).inspect_err(log_error).ok().flatten());
        for (lock, assignment) in claims {
            let (pod, supervisor) = (assignment.volume.pod.clone(), supervise(assignment));
            supervisors.spawn(async move {
                if let Err(error) = supervisor.await {
                    tracing::error!(pod, %error, "cannot serve a volume");
                }
                drop(lock);
            });
        }
    }
    tracing::info!(volumes = supervisors.len(), "stopping as soon as the plugin holds all volumes");
    drop(announcement);
    stopping.cancel();
    while supervisors.join_next().await.is_some() {}
    Ok(())
}

fn claim(directory: &VolumeDir, stop: &CancellationToken) -> Result<Option<(File, Assignment)>, Error> {
    let Some(lock) = directory.try_claim()? else { return Ok(None) };
    let Some(volume) = directory.volume()? else { return Ok(None) };
    let label = format!("[{} {}] ", volume.pod.escape_debug(), volume.path.escape_debug());
    let log = labelled_log(label).map_err(Error::system("start the log of", &volume.target))?;
    let (socket, credential_file) = (directory.socket(), directory.credential_file());
    Ok(Some((lock, Assignment { volume, socket, credential_file, log, stop: stop.clone() })))
}

/// Returns a pipe whose lines reach standard error behind `label`. Its thread ends with the last writer.
fn labelled_log(label: String) -> io::Result<File> {
    let (reader, writer) = io::pipe()?;
    std::thread::Builder::new().name("volume-log".into()).spawn(move || {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            io::stderr().write_all(&[label.as_bytes(), &line, b"\n"].concat()).ok();
        }
    })?;
    Ok(OwnedFd::from(writer).into())
}

fn log_error(error: &Error) {
    tracing::error!("{error}");
}
