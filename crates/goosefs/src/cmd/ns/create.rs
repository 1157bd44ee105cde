//! `goosefs ns create`

use super::{StoreOptions, freshness, parse_read, parse_write};
use crate::cmd::{CommandResult, Context};
use anyhow::Context as _;
use client::NewNamespace;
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
    /// The under store: a directory, or an s3://, cosn://, hdfs:// or ofs:// URI
    #[arg(value_name = "UFS URI")]
    ufs_uri: String,
    /// Write policy, 1 to 6 or by name
    #[arg(long = "wPolicy", value_name = "POLICY", value_parser = parse_write)]
    write: Option<WriteType>,
    /// Read policy, 1 to 5 or by name
    #[arg(long = "rPolicy", value_name = "POLICY", value_parser = parse_read)]
    read: Option<ReadPolicy>,
    #[arg(long, value_name = "FRESHNESS", value_parser = ::settings::freshness::parse, help = freshness::HELP, allow_hyphen_values = true)]
    freshness: Option<FreshnessPolicy>,
    /// Mount read-only
    #[arg(long)]
    readonly: bool,
    /// Mark the namespace as shared
    #[arg(long)]
    shared: bool,
    #[command(flatten)]
    options: StoreOptions,
}

pub async fn run(args: Args, context: &Context) -> CommandResult {
    let name = args.name.trim_matches('/').to_owned();
    let message = format!("Namespace {name} created over {}", args.ufs_uri);
    let (properties, secrets) = args.options.into_maps(&args.ufs_uri);
    let namespace = NewNamespace {
        name: name.clone(),
        ufs_uri: args.ufs_uri,
        read_only: args.readonly,
        shared: args.shared,
        write_policy: args.write,
        read_policy: args.read,
        properties,
        secrets,
    };
    let is_given = |name: &str| namespace.properties.contains_key(name) || namespace.secrets.contains_key(name);
    crate::settings::stores::check_namespace(&context.settings, &namespace.ufs_uri, is_given)?;
    let fs = context.connect().await?;
    fs.create_namespace(namespace).await?;
    if let Some(policy) = args.freshness {
        let remedy =
            || format!("{message}, but has the default freshness; set it with goosefs ns setPolicy --freshness");
        freshness::set(&fs, &name, policy).await.with_context(remedy)?;
    }
    println!("{message}");
    Ok(ExitCode::SUCCESS)
}
