//! `goosefs cert`

pub mod directory;
pub mod files;
mod issue;
mod replaced;
mod revoke;

use super::{CommandResult, with_client};
use crate::output;
use crate::settings::{Settings, value};
use anyhow::Context as _;
use pki::Certificate;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use types::UnixMs;

#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Create a CA, with certificates and settings for the servers and a superuser
    #[command(after_help = "Example:\n  goosefs cert init --dir /etc/goosefs/tls --host '*.cache.example.com'")]
    Init(issue::CaArgs),
    /// Issue or renew a certificate
    #[command(after_help = "Examples:\n  goosefs cert issue --dir /etc/goosefs/tls ann\n  \
                            goosefs cert issue --dir /etc/goosefs/tls --role worker worker --force")]
    Issue(issue::IssueArgs),
    /// Show a certificate's holder, role, serial number and expiry
    #[command(after_help = "Example:\n  goosefs cert show ann.pem")]
    Show {
        /// The certificate's PEM file
        file: PathBuf,
    },
    /// Revoke a certificate, and the tokens that its holder created for themselves with it
    #[command(
        after_help = "Only a superuser may revoke one. It cannot be undone. A user's or mount's file also revokes the \
                      certificates that it replaced through `cert issue --force`.\n\nExample:\n  goosefs cert revoke ann.pem"
    )]
    Revoke(revoke::Args),
    /// List the revoked certificates
    #[command(after_help = "Example:\n  goosefs cert ls")]
    Ls {
        /// Print one JSON document per line
        #[arg(long)]
        json: bool,
    },
}

pub fn run(args: Args, settings: Settings) -> CommandResult {
    match args.command {
        Command::Init(args) => print(&issue::init(&args, &settings)?),
        Command::Issue(args) => print(&issue::issue(&args, &settings)?),
        Command::Show { file } => print(&describe(&read_certificate(&file)?)),
        Command::Revoke(args) => with_client(settings, async |context| print(&revoke::revoke(&args, &context).await?)),
        Command::Ls { json } => with_client(settings, async |context| print(&revoke::list(json, &context).await?)),
    }
}

fn print(text: &str) -> CommandResult {
    crate::streams::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

pub fn read_certificate(path: &Path) -> anyhow::Result<Certificate> {
    // The parser's own error may quote a line of the private key.
    let certificate = Certificate::from_pem(files::read(path)?.as_bytes()).ok();
    certificate.with_context(|| format!("{} holds no intact certificate in PEM format", path.display()))
}

fn describe(certificate: &Certificate) -> String {
    let roles: Vec<String> =
        certificate.roles().map(|(role, cluster)| format!("{role} of cluster {cluster}")).collect();
    let no_role = if certificate.is_authority { "CA" } else { "none" };
    let rows = [
        ("name", certificate.name.clone()),
        ("role", if roles.is_empty() { no_role.to_owned() } else { roles.join(", ") }),
        ("DNS names", certificate.dns_names.join(", ")),
        ("serial", certificate.serial.clone()),
        ("expires", time(certificate.not_after)),
    ];
    output::columns(&rows.map(|(label, text)| vec![label.to_owned(), text.replace(char::is_control, "?")]))
}

pub fn time(time: UnixMs) -> String {
    output::time(time, &jiff::tz::TimeZone::system())
}

/// Requires a unit, because a bare number would mean milliseconds.
pub fn parse_lifetime(text: &str) -> Result<Duration, &'static str> {
    let lifetime = value::duration(text).flatten().filter(|it| it.as_secs() > 0 && text.parse::<f64>().is_err());
    lifetime.ok_or("expected a duration of at least 1s with a unit, such as 12h or 90d")
}
