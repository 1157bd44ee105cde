//! `goosefs ns`: one file per command.

mod cache_restrict;
mod cache_share;
mod caller;
pub(super) mod create;
mod create_all;
mod delete;
pub(super) mod freshness;
mod ls;
mod policy;
mod rates;
pub(super) mod secret_file;
mod stat;
mod ttl;
mod update;

use super::store_flags::StoreFlags;
use super::{CommandResult, Context};
use client::{FileSystem, Namespace};
use std::collections::BTreeMap;
use types::{ReadPolicy, Secret, WriteType};

/// Manages namespaces
#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Mount a store under a name
    Create(create::Args),
    /// Mount every bucket of an S3 endpoint under its own name
    #[command(name = "createAll")]
    CreateAll(create_all::Args),
    /// Unmount a store and keep its objects; fails while files exist only in the cache
    Delete(delete::Args),
    /// List namespaces
    Ls(ls::Args),
    /// Show one namespace
    Stat(stat::Args),
    /// Set a namespace's write policy, read policy or freshness
    #[command(name = "setPolicy")]
    SetPolicy(policy::SetArgs),
    /// Reset a namespace's write policy, read policy and freshness to their defaults
    #[command(name = "unsetPolicy")]
    UnsetPolicy(policy::UnsetArgs),
    /// Evict or delete a namespace's files when they reach an age
    #[command(name = "setTtl")]
    SetTtl(ttl::SetArgs),
    /// Remove a namespace's TTL
    #[command(name = "unsetTtl")]
    UnsetTtl(ttl::UnsetArgs),
    /// Restrict caching to the listed paths; other reads bypass the cache
    #[command(name = "cacheRestrict")]
    CacheRestrict(cache_restrict::Args),
    /// List the cacheable paths of restricted namespaces
    #[command(name = "cacheRestrictList")]
    CacheRestrictList(cache_restrict::ListArgs),
    /// Set a namespace's guaranteed and maximum cache capacity, or its eviction policy
    #[command(name = "setCacheShare")]
    SetCacheShare(cache_share::SetArgs),
    /// Remove a namespace's cache share
    #[command(name = "unsetCacheShare")]
    UnsetCacheShare(cache_share::UnsetArgs),
    /// Replace a store's credentials, or its properties too, while it stays mounted
    Update(update::Args),
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        match self {
            Command::Create(args) => create::run(args, context).await,
            Command::CreateAll(args) => create_all::run(args, context).await,
            Command::Delete(args) => delete::run(&args, context).await,
            Command::Ls(args) => ls::run(&args, context).await,
            Command::Stat(args) => stat::run(&args, context).await,
            Command::SetPolicy(args) => policy::run_set(&args, context).await,
            Command::UnsetPolicy(args) => policy::run_unset(&args, context).await,
            Command::SetTtl(args) => ttl::run_set(&args, context).await,
            Command::UnsetTtl(args) => ttl::run_unset(&args, context).await,
            Command::CacheRestrict(args) => cache_restrict::run(&args, context).await,
            Command::CacheRestrictList(args) => cache_restrict::run_list(&args, context).await,
            Command::SetCacheShare(args) => cache_share::run_set(&args, context).await,
            Command::UnsetCacheShare(args) => cache_share::run_unset(&args, context).await,
            Command::Update(args) => update::run(args, context).await,
        }
    }
}

/// The properties and credentials of an under store.
#[derive(clap::Args, Debug)]
pub struct StoreOptions {
    #[command(flatten)]
    flags: StoreFlags,
    /// A credential, which other users of this host can see; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_secret)]
    secret: Vec<(String, Secret)>,
    #[arg(long, value_name = "PATH", value_parser = secret_file::read, help = secret_file::HELP)]
    secret_file: Option<secret_file::SecretFile>,
    /// A property of the store; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = super::parse_key_value)]
    attribute: Vec<(String, String)>,
}

impl StoreOptions {
    pub fn is_empty(&self) -> bool {
        let has_secrets = !self.secret.is_empty() || self.secret_file.is_some();
        self.flags == StoreFlags::default() && !has_secrets && self.attribute.is_empty()
    }

    /// Returns the plain properties and the credentials, even those given as attributes. Warns about unused options.
    pub fn into_maps(self, uri: &str) -> anyhow::Result<(BTreeMap<String, String>, BTreeMap<String, Secret>)> {
        let given = [self.secret_file.unwrap_or_default().0, self.secret].concat();
        warn_about_unused(uri, &self.attribute, &given);
        let (secret, plain): (Vec<_>, Vec<_>) = self.attribute.into_iter().partition(|(key, _)| ufs::is_secret(key));
        let secrets = secret.into_iter().map(|(key, value)| (key, Secret::new(value))).chain(given);
        Ok((self.flags.added_to(uri, plain.into_iter().collect())?, secrets.collect()))
    }
}

/// Parses `--wPolicy`, given as a number or a name.
pub(super) fn parse_write(text: &str) -> Result<WriteType, String> {
    let parsed = match text.parse() {
        Ok(number) => WriteType::from_number(number),
        Err(_) => WriteType::from_name(&text.to_ascii_uppercase()),
    };
    parsed.ok_or_else(|| {
        let choices: Vec<_> = WriteType::ALL.iter().map(|kind| format!("{} {}", kind.number(), kind.name())).collect();
        format!("expected one of the write policies {}", choices.join(", "))
    })
}

/// Parses `--rPolicy`, given as a number or a name.
pub(super) fn parse_read(text: &str) -> Result<ReadPolicy, String> {
    let parsed = match text.parse() {
        Ok(number) => ReadPolicy::from_number(number),
        Err(_) => ReadPolicy::ALL.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(text)),
    };
    parsed.ok_or_else(|| {
        let choices: Vec<_> =
            ReadPolicy::ALL.iter().map(|policy| format!("{} {}", policy.number(), policy.name())).collect();
        format!("expected one of the read policies {}", choices.join(", "))
    })
}

/// Parses a `key=value` pair whose value must not be shown.
fn parse_secret(text: &str) -> Result<(String, Secret), String> {
    super::parse_key_value(text).map(|(key, value)| (key, Secret::new(value)))
}

/// Prints a warning for each option that the store at `uri` accepts but does not use.
fn warn_about_unused(uri: &str, attributes: &[(String, String)], secrets: &[(String, Secret)]) {
    // The master reports an invalid URI.
    let Ok(uri) = ufs::StoreUri::parse(uri) else { return };
    let secrets = secrets.iter().map(|(name, value)| (name, value.expose_str().unwrap_or_default()));
    for (name, value) in attributes.iter().map(|(name, value)| (name, value.as_str())).chain(secrets) {
        if matches!(ufs::classify_property(uri.scheme, name, value), ufs::PropertyUse::NoEffect) {
            eprintln!("warning: the option {name} has no effect and can be removed");
        }
    }
}

/// Returns the namespace called `name`. If there is none, the error lists the existing namespaces.
pub(super) async fn find(fs: &FileSystem, name: &str) -> anyhow::Result<Namespace> {
    let namespaces = fs.namespaces().await?;
    let names: Vec<String> = namespaces.iter().filter(|ns| !ns.name.is_empty()).map(|ns| ns.name.clone()).collect();
    let wanted = name.trim_matches('/');
    match namespaces.into_iter().find(|namespace| namespace.name == wanted) {
        Some(namespace) => Ok(namespace),
        None if names.is_empty() => {
            anyhow::bail!("there is no namespace {name:?}, and none has been created; create one with ns create")
        }
        None => anyhow::bail!("there is no namespace {name:?}; existing namespaces: {}", names.join(", ")),
    }
}

/// Returns the name of the write policy in effect. A local root store has none by default, so its clients choose.
fn write_policy_name(namespace: &Namespace) -> &'static str {
    let is_local = ufs::StoreUri::parse(&namespace.ufs_uri).is_ok_and(|uri| !uri.scheme.is_remote());
    match WriteType::from_number(namespace.write_policy) {
        Some(policy) => policy.name(),
        None if is_local && namespace.name.is_empty() => "UNSET",
        None => WriteType::CacheThrough.name(),
    }
}

fn read_policy_name(number: i32) -> &'static str {
    ReadPolicy::from_number(number).unwrap_or(ReadPolicy::Cache).name()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_are_numbers_or_names() {
        assert_eq!(parse_write("3"), Ok(WriteType::CacheThrough));
        assert_eq!(parse_write("async_through"), Ok(WriteType::AsyncThrough));
        assert!(parse_write("7").is_err_and(|error| error.contains("5 ASYNC_THROUGH")));
        assert_eq!(parse_read("5"), Ok(ReadPolicy::CacheConsistent));
        assert_eq!(parse_read("NO_CACHE"), Ok(ReadPolicy::NoCache));
        assert!(parse_read("0").is_err());
        assert_eq!(read_policy_name(0), "CACHE");
    }
}
