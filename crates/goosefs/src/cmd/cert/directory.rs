//! The directory of a certificate authority: its key, the certificates of a new cluster, and their settings.

use super::files::{self, PRIVATE, PUBLIC};
use crate::cmd::format::create_directory;
use crate::settings::{tls, value};
use anyhow::{Context as _, bail, ensure};
use pki::{Authority, Request, Role};
use rpc::SystemClock;
use std::path::{Path, PathBuf};
use std::time::Duration;
use types::{Clock, Secret};

/// The first superuser.
pub const ADMIN: &str = "admin";
pub const CA: &str = "ca.pem";
pub const CA_KEY: &str = "ca.key";
pub const SERVER_SITE: &str = "server-site.properties";
pub const ADMIN_SITE: &str = "admin-site.properties";
pub const SERVER_ROLES: [Role; 3] = [Role::Master, Role::Worker, Role::Gateway];
pub const YEAR: Duration = Duration::from_secs(365 * 86_400);
const CA_YEARS: u32 = 10;

/// Settings, as keys and values.
pub type Properties = Vec<(String, String)>;

pub struct CaDirectory {
    /// Absolute, and usable as the value of a setting.
    path: PathBuf,
    pub cluster: String,
}

/// Returns the roles and names of the certificates that every cluster starts with.
pub fn first_holders() -> impl Iterator<Item = (Role, &'static str)> {
    SERVER_ROLES.into_iter().map(|role| (role, role.name())).chain([(Role::User, ADMIN)])
}

impl CaDirectory {
    /// Takes the cluster's name from the directory's site file, if there is one.
    pub fn new(path: &Path, default_cluster: &str) -> anyhow::Result<CaDirectory> {
        let path = value::absolute_path(path).with_context(|| format!("cannot use {}", path.display()))?;
        let is_usable = path.to_str().is_some_and(|text| !text.contains(char::is_control) && !text.contains("${"));
        ensure!(
            is_usable,
            "cannot use {path:?} in settings; choose a UTF-8 path without control characters or \"${{\""
        );
        let site = path.join(SERVER_SITE);
        let site = if site.exists() { files::read(&site)? } else { String::new() };
        let recorded =
            site.lines().filter_map(|line| line.split_once('=')).find(|(key, _)| key.trim() == tls::CLUSTER_NAME);
        Ok(CaDirectory { path, cluster: recorded.map_or(default_cluster, |(_, name)| name.trim()).to_owned() })
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub fn certificate_file(&self, holder: &str) -> PathBuf {
        self.file(&format!("{holder}.pem"))
    }

    /// Creates the CA, the first certificates and the site files. Writes nothing if one of them exists.
    pub fn init(&self, hosts: &[String], lifetime: Duration) -> anyhow::Result<()> {
        let ca = Authority::generate(&self.cluster, SystemClock.unix(), lifetime.max(CA_YEARS * YEAR))?;
        let authority = Authority::load(ca.certificate.as_bytes(), &ca.key)?;
        let mut server = self.server_settings();
        server.push((tls::SUPERUSERS.to_owned(), ADMIN.to_owned()));
        let mut new_files = vec![
            (self.file(CA_KEY), ca.key, PRIVATE),
            (self.file(CA), Secret::new(ca.certificate), PUBLIC),
            (self.file(SERVER_SITE), Secret::new(site_text(&server)), PUBLIC),
            (self.file(ADMIN_SITE), Secret::new(site_text(&self.admin_settings())), PUBLIC),
        ];
        for (role, name) in first_holders() {
            let hosts: &[String] = if role == Role::User { &[] } else { hosts };
            let request = Request { cluster: &self.cluster, role, name, hosts, lifetime };
            new_files.push((self.certificate_file(name), issue(&authority, &request)?, PRIVATE));
        }
        if let Some((path, ..)) = new_files.iter().find(|(path, ..)| path.symlink_metadata().is_ok()) {
            bail!("{} already exists; use `goosefs cert issue`, or another directory for a new CA", path.display());
        }
        create_directory(&self.path)?;
        new_files.iter().try_for_each(|(path, contents, mode)| files::create(path, contents.expose(), *mode))
    }

    pub fn authority(&self) -> anyhow::Result<Authority> {
        let (key, path) = (self.file(CA_KEY), self.path.display());
        let is_missing = key.try_exists().is_ok_and(|exists| !exists);
        ensure!(!is_missing, "{path} has no {CA_KEY}; name the directory that `goosefs cert init` created");
        let (bundle, key) = (files::read(&self.file(CA))?, Secret::new(files::read(&key)?));
        match Authority::load(bundle.as_bytes(), &key) {
            // The parser's own error may quote the key.
            Err(pki::Error::Signing(_)) => {
                bail!("cannot use the CA in {path}: {CA_KEY} must be an unencrypted PKCS #8 key in PEM format")
            }
            loaded => loaded.with_context(|| format!("cannot use the CA in {path}")),
        }
    }

    pub fn server_settings(&self) -> Properties {
        self.settings(&SERVER_ROLES.map(|role| (role, role.name())))
    }

    pub fn admin_settings(&self) -> Properties {
        self.settings(&[(Role::User, ADMIN)])
    }

    fn settings(&self, holders: &[(Role, &str)]) -> Properties {
        let mut settings = vec![
            (tls::MODE.to_owned(), "require".to_owned()),
            (tls::CLUSTER_NAME.to_owned(), self.cluster.clone()),
            (tls::CA_FILE.to_owned(), self.file(CA).display().to_string()),
        ];
        for (role, name) in holders {
            settings.push((tls::certificate_key(*role), self.certificate_file(name).display().to_string()));
        }
        settings
    }
}

/// Returns a new certificate followed by its key. Every role that serves HTTPS is also valid on loopback.
pub fn issue(authority: &Authority, request: &Request<'_>) -> anyhow::Result<Secret> {
    let mut hosts = request.hosts.to_vec();
    if request.role != Role::User {
        hosts.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    }
    hosts.sort();
    hosts.dedup();
    let issued = authority.issue(&Request { hosts: &hosts, ..request.clone() }, SystemClock.unix())?;
    Ok(Secret::new([issued.certificate.as_bytes(), issued.key.expose()].concat()))
}

pub fn site_text(settings: &[(String, String)]) -> String {
    settings.iter().map(|(key, value)| format!("{key}={}\n", value.replace('\\', "\\\\"))).collect()
}
