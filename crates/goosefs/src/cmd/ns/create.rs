//! `goosefs ns create`

use super::caller::CallerSettings;
use super::{StoreOptions, freshness, parse_read, parse_write};
use crate::cmd::store_flags::{warn_about_empty_prefix, with_notice};
use crate::cmd::{CommandResult, Context, place};
use anyhow::Context as _;
use client::{FileSystem, NewNamespace};
use std::process::ExitCode;
use types::{ErrorKind, FreshnessPolicy, ReadPolicy, WriteType};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs ns create data /mnt/nas --wPolicy 3 --rPolicy 2\n  goosefs ns create warehouse hdfs://namenode:8020/warehouse\n  goosefs ns create lake s3://bucket/ --profile analytics\n  goosefs ns create lake s3://bucket/ --endpoint-url http://minio:9000 --secret-file lake.keys\n  goosefs ns create cos cosn://bucket-1250000000/ --region ap-guangzhou \\\n      --secret fs.cosn.userinfo.secretId=... --secret fs.cosn.userinfo.secretKey=...\n\nSettings that you leave out come from the servers' environment and AWS files, not from your shell. The namespace records its endpoint."
)]
pub struct Args {
    /// Name of the namespace, which is mounted at /NAMESPACE
    #[arg(value_name = "NAMESPACE")]
    name: String,
    /// The under store: a directory, or an s3://, cosn://, abfss://, gs://, oss://, hdfs:// or ofs:// URI
    #[arg(value_name = "UFS URI")]
    ufs_uri: String,
    #[command(flatten)]
    options: Options,
}

/// The options of a new namespace.
#[derive(clap::Args, Debug)]
pub struct Options {
    /// Write policy, 1 to 6 or by name
    #[arg(long = "wPolicy", value_name = "POLICY", value_parser = parse_write)]
    write: Option<WriteType>,
    /// Read policy, 1 to 5 or by name
    #[arg(long = "rPolicy", value_name = "POLICY", value_parser = parse_read)]
    read: Option<ReadPolicy>,
    #[arg(long, value_name = "FRESHNESS", value_parser = ::settings::freshness::parse, help = freshness::HELP, allow_hyphen_values = true)]
    pub freshness: Option<FreshnessPolicy>,
    /// Mount read-only
    #[arg(long)]
    readonly: bool,
    /// Mark the namespace as shared
    #[arg(long)]
    shared: bool,
    #[command(flatten)]
    store: StoreOptions,
}

impl Options {
    pub fn into_namespace(self, name: String, ufs_uri: String) -> anyhow::Result<NewNamespace> {
        let (properties, secrets) = self.store.into_maps(&ufs_uri)?;
        Ok(NewNamespace {
            name,
            ufs_uri,
            read_only: self.readonly,
            shared: self.shared,
            write_policy: self.write,
            read_policy: self.read,
            properties,
            secrets,
        })
    }
}

pub async fn run(args: Args, context: &Context) -> CommandResult {
    let freshness = args.options.freshness;
    let namespace = args.options.into_namespace(args.name.trim_matches('/').to_owned(), args.ufs_uri)?;
    check(context, &namespace)?;
    mount(&context.connect().await?, namespace, freshness).await?;
    Ok(ExitCode::SUCCESS)
}

/// Fails if the namespace lacks a site-wide security option, or has a write policy that a mount refuses.
pub fn check(context: &Context, namespace: &NewNamespace) -> anyhow::Result<()> {
    place::check_write_type(namespace.write_policy, &context.settings)?;
    let is_given = |name: &str| namespace.properties.contains_key(name) || namespace.secrets.contains_key(name);
    Ok(crate::settings::stores::check_namespace(&context.settings, &namespace.ufs_uri, is_given)?)
}

pub async fn mount(fs: &FileSystem, namespace: NewNamespace, policy: Option<FreshnessPolicy>) -> anyhow::Result<()> {
    let name = namespace.name.clone();
    let uri = namespace.ufs_uri.clone();
    let message = format!("Namespace {name} created over {uri}");
    let uses_server_settings = namespace.secrets.is_empty();
    let caller = CallerSettings::read(&namespace);
    let store = with_notice(Box::pin(fs.create_namespace_with_report(namespace))).await.inspect_err(|error| {
        if matches!(error.kind(), ErrorKind::Precondition | ErrorKind::Invalid) {
            caller.explain_refusal();
        }
    })?;
    if let Some(policy) = policy {
        let remedy =
            || format!("{message}, but has the default freshness; set it with goosefs ns setPolicy --freshness");
        freshness::set(fs, &name, policy).await.with_context(remedy)?;
    }
    println!("{message}");
    if !store.endpoint.is_empty() {
        if uses_server_settings {
            println!("Endpoint: {}", store.endpoint);
            println!("Credentials on the master: {}", store.credentials);
        }
        caller.warn_about_difference(&store);
    }
    if store.is_prefix_empty {
        warn_about_empty_prefix(&uri);
    }
    Ok(())
}
