//! `goosefs csi mounts`

use super::health::Health;
use super::mount_error;
use crate::cmd::fuse::{background, config};
use crate::settings::{Settings, Source, tls};
use ::csi::{Assignment, Login, Volume};
use ::fuse::{Launch, Mount, Options};
use rpc::security::{Role, Security};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs csi mounts --state-dir /run/volumes")]
pub struct Args {
    /// The state directory of `goosefs csi plugin`
    #[arg(long, value_name = "DIR")]
    state_dir: PathBuf,
    #[command(flatten)]
    health: Health,
}

pub async fn run(args: Args, settings: &Settings, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
    // Settings with which no daemon could start must fail an upgrade before this process claims a volume.
    config::build(settings, PathBuf::new(), GfsPath::root(), Options::default())?;
    Security::load(tls::config(settings, Role::Mount)?)?;
    let (program, state_dir, shared) = (background::program()?, std::path::absolute(args.state_dir)?, flags(settings)?);
    let supervise = |Assignment { volume, socket, credential_file, log, stop }| {
        let settings = shared.iter().cloned().chain(volume_settings(&volume.login, &credential_file));
        let launch = Launch::new(program.clone(), daemon_arguments(&volume, settings), Some(log));
        async move { Box::pin(Mount::supervise_kept(&socket, &volume.target, launch, stop)).await.map_err(mount_error) }
    };
    let mounts = Box::pin(::csi::serve_mounts(&state_dir, supervise, stop));
    Ok(args.health.serve_during(mounts, || true).await?)
}

/// Returns the settings from `-D`. Daemons inherit the others through the environment.
fn flags(settings: &Settings) -> anyhow::Result<Vec<String>> {
    let flags = settings.shown().into_iter().filter(|(_, _, source)| *source == Source::Flag);
    flags.map(|(key, ..)| Ok(format!("{key}={}", settings.text(&key)?.unwrap_or_default()))).collect()
}

/// Sets or clears every source of identity, so that a volume never uses one of this process.
fn volume_settings(login: &Login, credential_file: &Path) -> Vec<String> {
    let file = credential_file.to_string_lossy();
    let (token, certificate, user) = match login {
        Login::Token => (&*file, "", "nobody"),
        Login::Certificate => ("", &*file, "nobody"),
        Login::User(name) => ("", "", name.as_str()),
    };
    vec![
        format!("{}=", tls::TOKEN),
        format!("{}={token}", tls::TOKEN_FILE),
        format!("{}={certificate}", tls::certificate_key(Role::Mount)),
        format!("{}=", tls::private_key_key(Role::Mount)),
        format!("goosefs.security.login.username={user}"),
        "goosefs.security.authentication.type=SIMPLE".to_owned(),
        // The daemons would compete for one port.
        "goosefs.fuse.web.enabled=false".to_owned(),
    ]
}

fn daemon_arguments(volume: &Volume, settings: impl Iterator<Item = String>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = settings.map(|setting| format!("-D{setting}").into()).collect();
    arguments.extend(["fuse", "mount", "-o", volume.options.as_str()].map(OsString::from));
    arguments.extend([OsString::from(&volume.target), OsString::from(&volume.path)]);
    arguments
}
