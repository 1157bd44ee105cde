//! `goosefs ns update`

use super::{find, parse_secret, secret_file, warn_about_unused};
use crate::cmd::{CommandResult, Context, parse_key_value};
use client::NamespaceChange;
use std::process::ExitCode;
use types::Secret;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs ns update lake --secret-file new.keys\n  goosefs ns update lake --attribute goosefs.underfs.s3.region=eu-west-1 --secret-file lake.keys\n  goosefs ns update cos --attribute fs.cosn.bucket.region=ap-guangzhou \\\n      --secret fs.cosn.userinfo.secretId=... --secret fs.cosn.userinfo.secretKey=... \\\n      --secret fs.cosn.userinfo.sessionToken=...\n\nThe given credentials replace all current ones, so repeat them when you change a property. With only credentials, the properties stay. With any property, those that are left out go back to their defaults, but an S3 store keeps its endpoint, region and addressing style unless you give another endpoint.\n\nThe command returns when all live workers use the new settings."
)]
pub struct Args {
    /// The namespace, or / for the root store
    #[arg(value_name = "NAMESPACE")]
    name: String,
    #[command(flatten)]
    changes: Changes,
}

/// The properties and credentials to set. At least one is required.
#[derive(clap::Args, Debug)]
#[group(required = true, multiple = true)]
struct Changes {
    /// A credential, which other users of this host can see; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_secret)]
    secret: Vec<(String, Secret)>,
    #[arg(long, value_name = "PATH", value_parser = secret_file::read, help = secret_file::HELP)]
    secret_file: Option<secret_file::SecretFile>,
    /// A property of the store; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    attribute: Vec<(String, String)>,
}

pub async fn run(args: Args, context: &Context) -> CommandResult {
    let is_root = args.name == "/";
    let name = if is_root { "/" } else { args.name.trim_matches('/') };
    let fs = context.connect().await?;
    let secrets = [args.changes.secret_file.unwrap_or_default().0, args.changes.secret].concat();
    warn_about_unused(&find(&fs, name).await?.ufs_uri, &args.changes.attribute, &secrets);
    let plain = args.changes.attribute.into_iter().map(|(key, value)| (key, Secret::new(value)));
    let change = NamespaceChange { read_only: None, shared: None, properties: plain.chain(secrets).collect() };
    fs.update_namespace(name, change).await?;
    println!("Namespace {name} updated");
    if is_root {
        println!("Update the site file of every master too: a master applies its own settings when it first leads");
    }
    Ok(ExitCode::SUCCESS)
}
