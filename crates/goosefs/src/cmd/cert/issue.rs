//! `goosefs cert init` and `goosefs cert issue`. Neither contacts the cluster.

use super::directory::{self, ADMIN, ADMIN_SITE, CA, CA_KEY, CaDirectory, SERVER_SITE};
use super::{describe, files, parse_lifetime, read_certificate, replaced};
use crate::output;
use crate::settings::{Settings, tls};
use anyhow::{bail, ensure};
use pki::{Certificate, Request, Role};
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(clap::Args, Debug)]
pub struct CaArgs {
    /// Directory of the CA
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The cluster's name in certificates (default: the one in DIR, or else goosefs.security.tls.cluster.name)
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Host name or IP address for HTTPS, besides loopback; may be repeated
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
    /// How long certificates are valid
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = parse_lifetime)]
    lifetime: Duration,
}

#[derive(clap::Args, Debug)]
pub struct IssueArgs {
    /// The user's name, or a label for a server
    name: String,
    /// One of user, mount, gateway, worker and master
    #[arg(long, default_value = "user", value_parser = parse_role)]
    role: Role,
    #[command(flatten)]
    ca: CaArgs,
    /// File for the certificate and its key (default: DIR/NAME.pem)
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Replace an existing certificate, which stays valid until it expires or is revoked
    #[arg(long)]
    force: bool,
}

impl CaArgs {
    fn directory(&self, settings: &Settings) -> anyhow::Result<CaDirectory> {
        let mut directory = CaDirectory::new(&self.dir, &settings.word(tls::CLUSTER_NAME))?;
        if let Some(cluster) = &self.cluster {
            directory.cluster.clone_from(cluster);
        }
        Ok(directory)
    }
}

pub fn init(args: &CaArgs, settings: &Settings) -> anyhow::Result<String> {
    let directory = args.directory(settings)?;
    directory.init(&args.hosts, args.lifetime)?;
    let rows = [
        (CA_KEY, "issues certificates; no server needs it"),
        (CA, "for every server and client"),
        ("master.pem, worker.pem, gateway.pem", "each only for the servers with that role"),
        (SERVER_SITE, "lines for the servers' site file"),
        (&format!("{ADMIN}.pem, {ADMIN_SITE}"), "the superuser's certificate and settings"),
    ];
    let table = output::columns(&rows.map(|(file, purpose)| vec![format!("  {file}"), purpose.to_owned()]));
    Ok(format!("Created a CA for the cluster {:?} in {}\n{table}", directory.cluster, args.dir.display()))
}

pub fn issue(args: &IssueArgs, settings: &Settings) -> anyhow::Result<String> {
    let IssueArgs { name, role, ca, out, force } = args;
    let directory = ca.directory(settings)?;
    let request = Request { cluster: &directory.cluster, role: *role, name, hosts: &ca.hosts, lifetime: ca.lifetime };
    let pem = directory::issue(&directory.authority()?, &request)?;
    ensure!(out.is_some() || !name.contains('/'), "{name:?} is not a file name; pass --out");
    let path = out.clone().unwrap_or_else(|| directory.certificate_file(name));
    let new = Certificate::from_pem(pem.expose())?;
    let mut text = format!("Wrote {}\n{}", path.display(), describe(&new));
    if path.exists() {
        let old = replaceable(&path, *force)?;
        let history = replaced::lines(&new, &old, &files::read(&path)?);
        files::replace(&path, &[pem.expose(), history.as_bytes()].concat(), files::PRIVATE)?;
        text +=
            &format!("The replaced certificate is not revoked; to end it, run: goosefs cert revoke {}\n", old.serial);
    } else {
        files::create(&path, pem.expose(), files::PRIVATE)?;
    }
    Ok(text)
}

/// Returns the certificate in `path`, if it may be replaced. That is never the case for a CA or its key.
fn replaceable(path: &Path, force: bool) -> anyhow::Result<Certificate> {
    match read_certificate(path).ok().filter(|old| !old.is_authority) {
        Some(old) if force => Ok(old),
        Some(_) => bail!("{} already exists; pass --force to replace it", path.display()),
        None => {
            bail!("{} exists and is not a user's or server's certificate; pass --out with another file", path.display())
        }
    }
}

fn parse_role(text: &str) -> Result<Role, &'static str> {
    Role::from_name(text).ok_or("expected user, mount, gateway, worker or master")
}
