//! `goosefs ns create`

use super::{StoreOptions, freshness, parse_read, parse_write};
use crate::cmd::{CommandResult, Context};
use anyhow::Context as _;
use client::{FileSystem, NewNamespace};
use std::process::ExitCode;
use types::{FreshnessPolicy, ReadPolicy, WriteType};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs ns create data /mnt/nas --wPolicy 3 --rPolicy 2\n  goosefs ns create warehouse hdfs://namenode:8020/warehouse\n  goosefs ns create lake s3://bucket/ --attribute goosefs.underfs.s3.endpoint=http://s3:9000 \\\n      --attribute goosefs.underfs.s3.region=us-east-1 --secret-file lake.keys\n  goosefs ns create cos cosn://bucket-1250000000/ --attribute fs.cosn.bucket.region=ap-guangzhou \\\n      --secret fs.cosn.userinfo.secretId=... --secret fs.cosn.userinfo.secretKey=..."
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
    pub fn into_namespace(self, name: String, ufs_uri: String) -> NewNamespace {
        let (properties, secrets) = self.store.into_maps(&ufs_uri);
        NewNamespace {
            name,
            ufs_uri,
            read_only: self.readonly,
            shared: self.shared,
            write_policy: self.write,
            read_policy: self.read,
            properties,
            secrets,
        }
    }
}

pub async fn run(args: Args, context: &Context) -> CommandResult {
    let freshness = args.options.freshness;
    let namespace = args.options.into_namespace(args.name.trim_matches('/').to_owned(), args.ufs_uri);
    check(context, &namespace)?;
    mount(&context.connect().await?, namespace, freshness).await?;
    Ok(ExitCode::SUCCESS)
}

/// Fails if the namespace lacks a site-wide security option.
pub fn check(context: &Context, namespace: &NewNamespace) -> anyhow::Result<()> {
    let is_given = |name: &str| namespace.properties.contains_key(name) || namespace.secrets.contains_key(name);
    Ok(crate::settings::stores::check_namespace(&context.settings, &namespace.ufs_uri, is_given)?)
}

pub async fn mount(fs: &FileSystem, namespace: NewNamespace, policy: Option<FreshnessPolicy>) -> anyhow::Result<()> {
    let name = namespace.name.clone();
    let message = format!("Namespace {name} created over {}", namespace.ufs_uri);
    fs.create_namespace(namespace).await?;
    if let Some(policy) = policy {
        let remedy =
            || format!("{message}, but has the default freshness; set it with goosefs ns setPolicy --freshness");
        freshness::set(fs, &name, policy).await.with_context(remedy)?;
    }
    println!("{message}");
    Ok(())
}
