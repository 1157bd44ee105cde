//! The store that `goosefs mount` shows, which is the only namespace of its private cluster.

use super::Args;
use super::identity::{Credentials, Identity};
use crate::cmd::ns::secret_file;
use crate::cmd::store_flags::{self, StoreReport};
use crate::settings::{Settings, stores};
use ::fuse::Options;
use anyhow::{anyhow, ensure};
use client::{FileStatus, FileSystem, Freshness, NamespaceChange, NewNamespace};
use futures::TryStreamExt;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use types::{Acl, ErrorKind, FreshnessPolicy, GfsPath, Secret, WriteType};
use ufs::{Scheme, StoreTarget, StoreUri};

const NAME_CHARS_MAX: usize = 63;
const REGION_DEFAULT: &str = "us-east-1";
/// The prefixes of the variables in which providers' tools take the names of files.
const PROVIDER_VARIABLES: [&str; 7] = ["ALIBABA_", "AWS_", "AZURE_", "GOOGLE_", "HADOOP_", "KRB5", "SSL_CERT_"];

pub struct Store {
    pub uri: StoreUri,
    /// The name of the namespace, which also begins the names of the state and cache directories.
    pub name: String,
    pub identity: Identity,
    target: StoreTarget,
    /// The endpoints after which earlier mounts may have named their state, because they had the wrong region.
    former_endpoints: Vec<String>,
    secrets: BTreeMap<String, Secret>,
    freshness: FreshnessPolicy,
    read_only: bool,
}

impl Store {
    /// Resolves the endpoint from the flags and the environment, without a request.
    pub fn resolve(args: &Args, options: &Options, settings: &Settings) -> anyhow::Result<Store> {
        let uri = StoreUri::parse(&args.uri)?;
        ensure!(uri.scheme != Scheme::Memory, "cannot mount {uri}: its files would be lost at the unmount");
        for (key, _) in &args.store.attribute {
            ensure!(!ufs::is_secret(key), "every user could read {key} on the mount's command line; use --secret-file");
        }
        let properties = args.store.flags.added_to(&args.uri, args.store.attribute.iter().cloned().collect())?;
        let file = args.store.secret_file.as_deref().map(secret_file::read).transpose();
        let file = file.map_err(|cause| anyhow!("cannot use --secret-file: {cause}"))?;
        let secrets = BTreeMap::from_iter(file.unwrap_or_default().0);
        stores::check_namespace(settings, &args.uri, |key| properties.contains_key(key) || secrets.contains_key(key))?;
        let target = StoreTarget::resolve(&args.uri, &properties, &secrets)?;
        if let Some(ambient) = StoreTarget::ambient_endpoint(&args.uri, &properties) {
            ensure!(
                secrets.is_empty(),
                "your AWS settings name the endpoint {ambient}, but --secret-file applies only to an explicit one; \
                 pass --endpoint-url"
            );
        }
        let credentials = Credentials::of(uri.scheme, &target, |name| std::env::var(name).ok());
        Ok(Store {
            name: namespace_name(&uri),
            identity: Identity { uid: options.uid(), credentials },
            uri,
            target,
            former_endpoints: Vec::new(),
            secrets,
            freshness: args.store.freshness.unwrap_or_default(),
            read_only: options.is_read_only(),
        })
    }

    pub fn is_read_only(&self) -> bool {
        self.read_only
    }

    /// Returns the directory of the namespace.
    pub fn root(&self) -> anyhow::Result<GfsPath> {
        Ok(GfsPath::parse(&format!("/{}", self.name))?)
    }

    /// Returns a path of the namespace as the user knows it, relative to the mount point.
    pub fn quoted_name(&self, path: &GfsPath) -> String {
        format!("{:?}", path.as_str().strip_prefix(&format!("/{}/", self.name)).unwrap_or(path.as_str()))
    }

    /// Returns the wanted entries among those that the master has loaded.
    pub async fn find_known(
        &self,
        fs: &FileSystem,
        is_wanted: impl Fn(&FileStatus, &Acl) -> bool,
    ) -> anyhow::Result<Vec<FileStatus>> {
        let mut found = Vec::new();
        let mut directories = vec![self.root()?];
        while let Some(directory) = directories.pop() {
            let mut entries = match fs.list_with_acls(&directory, Some(Freshness::KNOWN)).await {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                entries => entries?,
            };
            while let Some((status, acl)) = entries.try_next().await? {
                if status.folder {
                    directories.push(status.path.clone());
                }
                if is_wanted(&status, &acl) {
                    found.push(status);
                }
            }
        }
        Ok(found)
    }

    /// Returns texts that differ between any two stores, even if their URIs are equal. The first is the current one.
    pub fn addresses(&self) -> Vec<String> {
        let endpoints = [self.target.endpoint.as_ref()].into_iter().chain(self.former_endpoints.iter().map(Some));
        endpoints.map(|endpoint| self.address_at(endpoint)).collect()
    }

    fn address_at(&self, endpoint: Option<&String>) -> String {
        let mut parts = vec![self.uri.to_string()];
        match endpoint {
            Some(endpoint) => parts.push(endpoint.clone()),
            // Any property may decide where the URI leads, as those of an HDFS nameservice do.
            None => parts.extend(self.target.properties.iter().map(|(key, value)| format!("{key}={value}"))),
        }
        if self.uri.scheme == Scheme::Hdfs {
            parts.extend(["HADOOP_CONF_DIR", "HADOOP_HOME"].map(|name| std::env::var(name).unwrap_or_default()));
        }
        parts.join("\0")
    }

    /// Returns whether a property or a provider's variable names a file by a relative path. The servers read such
    /// files again when credentials rotate.
    pub fn needs_working_directory(&self) -> bool {
        let is_provider = |name: &str| PROVIDER_VARIABLES.iter().any(|prefix| name.starts_with(prefix));
        let variables = std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_provider));
        let mut values = variables.map(|(_, value)| value).chain(self.target.properties.values().map(Into::into));
        values.any(|value| Path::new(&value).is_relative() && Path::new(&value).exists())
    }

    /// Checks the endpoint, the bucket and the credentials, and adopts the region that the store names.
    pub async fn inspect(&mut self) -> anyhow::Result<StoreReport> {
        let uri = self.uri.to_string();
        let mut report = Box::pin(store_flags::inspect(&uri, &self.target.properties, &self.secrets)).await?;
        if let Some(region) = &report.region {
            let without_region = self.target.in_region(REGION_DEFAULT)?;
            self.former_endpoints.extend(self.target.endpoint.iter().cloned().chain(without_region.endpoint));
            self.target = self.target.in_region(region)?;
            report.endpoint.clone_from(&self.target.endpoint);
        }
        Ok(report)
    }

    /// Creates the namespace, or replaces the options that an earlier mount has left in it.
    pub async fn attach(&self, fs: &FileSystem) -> client::Result<()> {
        let mut properties = self.target.properties.clone();
        // An update without any property would keep the old ones, so one default is spelled out.
        properties.entry("goosefs.underfs.warming.enabled".to_owned()).or_insert_with(|| true.to_string());
        if let Some(old) = fs.namespaces().await?.into_iter().find(|namespace| namespace.name == self.name) {
            // An update checks the store again. Secrets cannot be read back for a comparison.
            let is_current = old.read_only == self.read_only
                && old.properties == HashMap::from_iter(properties.clone())
                && old.secret_names.is_empty()
                && self.secrets.is_empty();
            if !is_current {
                let plain = properties.into_iter().map(|(key, value)| (key, Secret::new(value)));
                let properties = plain.chain(self.secrets.clone()).collect();
                let change = NamespaceChange { read_only: Some(self.read_only), shared: None, properties };
                fs.update_namespace(&self.name, change).await?;
            }
        } else {
            let namespace = NewNamespace {
                name: self.name.clone(),
                ufs_uri: self.uri.to_string(),
                read_only: self.read_only,
                shared: false,
                write_policy: Some(WriteType::CacheThrough),
                read_policy: None,
                properties,
                secrets: self.secrets.clone(),
            };
            fs.create_namespace(namespace).await?;
        }
        fs.set_freshness(&self.name, self.freshness).await
    }
}

pub fn namespace_name(uri: &StoreUri) -> String {
    let words = uri.bucket_name().split(|it: char| !it.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name: String = words.collect::<Vec<_>>().join("-").chars().take(NAME_CHARS_MAX).collect();
    if name.is_empty() { uri.scheme.name().to_owned() } else { name }
}
