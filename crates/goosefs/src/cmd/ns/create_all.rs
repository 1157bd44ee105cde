//! `goosefs ns createAll`

use super::create::{self, Options};
use crate::cmd::{CommandResult, Context};
use anyhow::Context as _;
use client::{Namespace, NewNamespace};
use std::process::ExitCode;
use std::time::Duration;
use ufs::{ObjectStore, Scheme, StoreUri};

const LIST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(clap::Args, Debug)]
#[command(
    after_help = "This host lists the buckets, so it needs access to the endpoint. Buckets that are already mounted, wholly or in part, are skipped. Exits with 1 if a bucket cannot be mounted; the others stay mounted.\n\nExample:\n  goosefs ns createAll --secret-file lake.keys --endpoint-url http://10.0.0.5:9000"
)]
pub struct Args {
    /// Mount only the buckets whose names start with this text
    #[arg(long)]
    prefix: Option<String>,
    #[command(flatten)]
    options: Options,
}

pub async fn run(args: Args, context: &Context) -> CommandResult {
    let freshness = args.options.freshness;
    let prefix = args.prefix.unwrap_or_default();
    let template = args.options.into_namespace(String::new(), "s3://bucket".to_owned())?;
    let fs = context.connect().await?;
    let mounted = fs.namespaces().await?;
    let listing = ObjectStore::list_s3_buckets(&template.properties, &template.secrets);
    let listed = tokio::time::timeout(LIST_TIMEOUT, listing).await.context("the endpoint did not list its buckets")?;
    let mut buckets = listed.context("cannot list the endpoint's buckets")?;
    buckets.retain(|bucket| bucket.starts_with(&prefix));
    anyhow::ensure!(!buckets.is_empty(), "the endpoint lists no matching bucket for this credential");
    let mut exit_code = ExitCode::SUCCESS;
    for bucket in buckets {
        if let Some(Namespace { ufs_uri, path, .. }) = mounted.iter().find(|it| mounts(it, &bucket)) {
            println!("Bucket {bucket} skipped: {ufs_uri} is mounted at {path}");
            continue;
        }
        let namespace = NewNamespace { name: bucket.clone(), ufs_uri: format!("s3://{bucket}/"), ..template.clone() };
        let created = async {
            create::check(context, &namespace)?;
            create::mount(&fs, namespace, freshness).await
        };
        if let Err(error) = created.await {
            eprintln!("error: cannot mount the bucket {bucket}: {error:#}");
            exit_code = ExitCode::FAILURE;
        }
    }
    Ok(exit_code)
}

fn mounts(namespace: &Namespace, bucket: &str) -> bool {
    StoreUri::parse(&namespace.ufs_uri).is_ok_and(|uri| uri.scheme == Scheme::S3 && uri.bucket == bucket)
}
