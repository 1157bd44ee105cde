//! Translates mount properties into the configuration of an HDFS client.

use super::principal;
use super::site::{self, SITE_FILES, Site};
use crate::error::UfsError;
use crate::property::{Properties, Setting, is_hdfs_client_option};
use hdfs_native::{Client, ClientBuilder};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tokio::runtime::Handle;

/// A path with no files below it, which keeps the library from reading the site files itself.
const NO_CONF_DIR: &str = "/dev/null";
/// NameNodes that one request tries, and the longest pause between them. Together they fit in an attempt's deadline.
const FAILOVER_ATTEMPTS: &str = "10";
const FAILOVER_PAUSE_MS_MAX: &str = "1000";

pub(super) struct Options {
    /// `host:port`, or the name of a nameservice.
    authority: String,
    conf_dir: Option<String>,
    /// These override the configuration files.
    overrides: BTreeMap<String, String>,
    user: Option<String>,
    principal: Option<String>,
    keytab: Option<String>,
    ticket_cache: Option<String>,
    pub replication: Option<u32>,
    pub block_bytes: Option<u64>,
}

impl Options {
    pub fn from_properties(properties: &Properties<'_>) -> Result<Options, UfsError> {
        let text = |setting| properties.text(setting).map(str::to_owned);
        let conf_dir = properties.text(Setting::ConfFiles).map(conf_dir).transpose();
        let replication = properties.count(Setting::Replication)?.map(u32::try_from).transpose();
        let mut options = Options {
            authority: properties.uri.bucket.clone(),
            conf_dir: conf_dir.map_err(|reason| properties.invalid(Setting::ConfFiles, &reason))?,
            overrides: BTreeMap::new(),
            user: text(Setting::User),
            principal: text(Setting::Principal).map(|name| principal::expand(&name, principal::canonical_host_name)),
            keytab: text(Setting::Keytab),
            ticket_cache: text(Setting::TicketCache),
            replication: replication.map_err(|_| properties.invalid(Setting::Replication, "is too large"))?,
            block_bytes: properties.size(Setting::BlockSize)?,
        };
        if options.principal.is_none() && (options.keytab.is_some() || options.ticket_cache.is_some()) {
            return Err(properties.invalid(Setting::Principal, "is required with a keytab or a ticket cache"));
        }
        if options.block_bytes == Some(0) {
            return Err(properties.invalid(Setting::BlockSize, "must be positive"));
        }
        let mut defaults = vec![
            ("dfs.client.failover.max.attempts", if options.is_nameservice() { FAILOVER_ATTEMPTS } else { "0" }),
            ("dfs.client.failover.sleep.max.millis", FAILOVER_PAUSE_MS_MAX),
        ];
        // A client that replaces one that is stuck on a hung NameNode must not always start with that NameNode.
        let random_order = format!("dfs.client.failover.random.order.{}", options.authority);
        defaults.push((random_order.as_str(), "true"));
        if options.principal.is_some() {
            defaults.push(("hadoop.security.authentication", "kerberos"));
        }
        let given = properties.all().filter(|(name, _)| is_hdfs_client_option(name));
        for (name, value) in defaults {
            options.overrides.insert(name.to_owned(), value.to_owned());
        }
        options.overrides.extend(given.map(|(name, value)| (name.to_owned(), value.to_owned())));
        Ok(options)
    }

    pub fn is_nameservice(&self) -> bool {
        !self.authority.contains(':')
    }

    /// Creates a client whose background tasks run on `runtime`. Blocks while it reads the configuration files.
    pub fn client(&self, runtime: &Handle) -> Result<Client, String> {
        let conf_dir = self.conf_dir.as_ref().map(PathBuf::from).or_else(site::default_dir);
        let mut site = conf_dir.as_deref().map(Site::read).transpose()?.unwrap_or_default();
        for (name, value) in &self.overrides {
            site.set(name, value);
        }
        if self.is_nameservice() {
            site.check_nameservice(&self.authority)?;
        }
        let mut builder = ClientBuilder::new()
            .with_url(format!("hdfs://{}", self.authority))
            .with_config_dir(NO_CONF_DIR)
            .with_config(site.0)
            .with_io_runtime(runtime.clone());
        if let Some(user) = &self.user {
            builder = builder.with_user(user);
        }
        if let Some(principal) = &self.principal {
            builder = builder.with_kerberos_principal(principal);
        }
        if let Some(keytab) = &self.keytab {
            builder = builder.with_kerberos_keytab(keytab);
        }
        if let Some(cache) = &self.ticket_cache {
            builder = builder.with_kerberos_cache(cache);
        }
        builder.build().map_err(|error| format!("cannot create the HDFS client: {error}"))
    }
}

/// Returns the directory that a colon-separated list of site files is in. The error continues "property NAME ...".
fn conf_dir(paths: &str) -> Result<String, String> {
    let mut dirs = Vec::new();
    for path in paths.split(':').map(Path::new) {
        if !path.is_absolute() || !path.exists() {
            return Err(format!("names {path:?}, which is not an existing absolute path on this host"));
        }
        let is_site_file = SITE_FILES.iter().any(|name| path.ends_with(name));
        dirs.push(path.parent().filter(|_| is_site_file).unwrap_or(path));
    }
    dirs.dedup();
    match dirs[..] {
        [dir] if SITE_FILES.iter().any(|name| dir.join(name).is_file()) => Ok(dir.display().to_string()),
        _ => Err("must name core-site.xml and hdfs-site.xml in one directory, or that directory".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn site_files_or_their_directory_can_be_named() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = temporary.path().display().to_string();
        assert!(conf_dir(&dir).is_err_and(|reason| reason.contains("core-site.xml")), "the directory is empty");
        for name in ["core-site.xml", "hdfs-site.xml", "other.xml"] {
            std::fs::write(temporary.path().join(name), "<configuration/>").expect("a file");
        }
        assert_eq!(conf_dir(&dir).as_ref(), Ok(&dir));
        assert_eq!(conf_dir(&format!("{dir}/core-site.xml:{dir}/hdfs-site.xml")).as_ref(), Ok(&dir));
        for invalid in [format!("{dir}/other.xml"), format!("{dir}/missing"), format!("{dir}:"), "conf".into()] {
            assert!(conf_dir(&invalid).is_err(), "{invalid}");
        }
    }
}
