//! `goosefs local --secure`: keeps a CA in the state directory, and requires TLS from then on.

use crate::cmd::cert::directory::{self, ADMIN, ADMIN_SITE, CA, CaDirectory, SERVER_ROLES, YEAR};
use crate::cmd::cert::{files, read_certificate};
use crate::settings::{Settings, network, tls};
use pki::{Certificate, Request, Role};
use rpc::SystemClock;
use rpc::security::TlsMode;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use types::Clock;

const MARKER: &str = "secured";
const MARKER_TEXT: &str = "While this file exists, `goosefs local` requires TLS and authentication.\n";
/// A start renews the certificates that expire within this time.
const RENEWAL_MS: i64 = 90 * 86_400_000;

pub struct Secured {
    directory: PathBuf,
    ca: CaDirectory,
}

impl Secured {
    /// Adds the TLS settings, if security is requested now or was at an earlier start.
    pub fn configure(directory: &Path, is_requested: bool, settings: &mut Settings) -> anyhow::Result<Option<Secured>> {
        let marker = directory.join(MARKER);
        if !is_requested && !marker.is_file() {
            return Ok(None);
        }
        if settings.word_if_set(tls::MODE).is_some_and(|mode| TlsMode::from_name(&mode) != Some(TlsMode::Require)) {
            let why = format!(
                "this cluster is secured; remove the setting, or delete {} and omit --secure",
                marker.display()
            );
            return Err(settings.unusable(tls::MODE, why).into());
        }
        let mut ca = CaDirectory::new(&directory.join("tls"), &settings.word(tls::CLUSTER_NAME))?;
        // Each key is in the file of its certificate.
        let no_key_files = SERVER_ROLES.map(|role| (tls::private_key_key(role), String::new()));
        for (key, value) in ca.server_settings().into_iter().chain(no_key_files) {
            settings.set_by_option("--secure", &key, value)?;
        }
        settings.set_default(tls::SUPERUSERS, ADMIN)?;
        ca.cluster = settings.word(tls::CLUSTER_NAME);
        Ok(Some(Secured { directory: directory.to_owned(), ca }))
    }

    /// Creates the CA at the first start. Later, replaces the certificates that are missing or about to expire.
    pub fn prepare(&self, settings: &Settings) -> anyhow::Result<()> {
        let hosts = [network::master_hostname(settings), network::worker_hostname(settings)?];
        let hosts = hosts.map(|host| network::without_brackets(&host).to_owned());
        if !self.ca.file(CA).exists() {
            self.ca.init(&hosts, YEAR)?;
            tracing::info!(file = %self.ca.file(CA).display(), "created a certificate authority");
        }
        files::replace(&self.directory.join(MARKER), MARKER_TEXT.as_bytes(), files::PUBLIC)?;
        for (role, name) in directory::first_holders() {
            // The CA's key may be kept elsewhere. The start fails later if a server's certificate is unusable.
            if let Err(error) = self.renew(role, name, &hosts) {
                tracing::warn!("cannot renew the certificate of {name}: {error:#}");
            }
        }
        if !settings.list(tls::SUPERUSERS).iter().any(|user| user == ADMIN) {
            tracing::warn!("{} does not list {ADMIN}, so {ADMIN_SITE} logs in as an ordinary user", tls::SUPERUSERS);
        }
        Ok(())
    }

    fn renew(&self, role: Role, name: &str, server_hosts: &[String]) -> anyhow::Result<()> {
        let path = self.ca.certificate_file(name);
        let mut hosts = if role == Role::User { Vec::new() } else { server_hosts.to_vec() };
        if path.exists() {
            let Certificate { not_after, dns_names, .. } = read_certificate(&path)?;
            if not_after.0 - SystemClock.unix().0 > RENEWAL_MS {
                return Ok(());
            }
            hosts.extend(dns_names.into_iter().filter(|host| *host != role.dns_name(&self.ca.cluster)));
        }
        let request = Request { cluster: &self.ca.cluster, role, name, hosts: &hosts, lifetime: YEAR };
        files::replace(&path, directory::issue(&self.ca.authority()?, &request)?.expose(), files::PRIVATE)?;
        tracing::info!(file = %path.display(), "renewed a certificate");
        Ok(())
    }

    /// Writes the superuser's site file, and returns the lines of the welcome message that explain its use.
    pub fn write_admin_site(&self, master: SocketAddr) -> anyhow::Result<String> {
        let (path, mut settings) = (self.directory.join(ADMIN_SITE), self.ca.admin_settings());
        settings.push(("goosefs.master.rpc.addresses".to_owned(), master.to_string()));
        let text = format!("# `goosefs local` rewrites this file at every start.\n{}", directory::site_text(&settings));
        files::replace(&path, text.as_bytes(), files::PUBLIC)?;
        Ok(format!(
            "  CA          {}
TLS and authentication are required. To act as the superuser:
  export GOOSEFS_CONFIG_FILE={}
Try: goosefs fs ls /
     goosefs token create --user ann --out ann.token",
            self.ca.file(CA).display(),
            types::shell_word(&path),
        ))
    }
}
