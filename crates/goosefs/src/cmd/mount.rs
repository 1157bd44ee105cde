//! `goosefs mount`: shows a store, or a directory of a cluster, as a local directory.
//!
//! A store gets a private cluster: this process runs an ordinary master and worker beside the mount's supervisor. The
//! daemon is that of `goosefs fuse mount`. `design/fuse.md` explains the design.

mod cache;
mod certificates;
mod cluster;
pub mod flags;
pub mod home;
mod identity;
mod mount_point;
mod never_uploaded;
mod private_files;
mod private_settings;
mod recovery;
mod state;
mod store;
mod unfinished;

pub use store::namespace_name;

use super::fuse::{background, mount as fuse_mount};
use super::ns::{freshness, secret_file};
use super::store_flags::StoreFlags;
use super::{CommandResult, PathArg, parse_key_value, place};
use crate::settings::{Settings, tls};
use ::fuse::Options;
use anyhow::{anyhow, ensure};
use mount_point::MountPoint;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use types::FreshnessPolicy;
use ufs::StoreUri;

const HELP: &str = "Examples:
  goosefs mount s3://bucket/prefix ~/data
  goosefs mount s3://bucket ~/data --endpoint-url http://minio:9000 --cache-dir /nvme/cache --cache-size 500GB
  goosefs mount gfs://m1:9200/lake ~/lake --read-only
  goosefs umount ~/data

A store needs no cluster and no site file. Credentials come from the provider's usual variables and files. Writes go through to the store, and the cache is kept for the next mount.";

#[derive(clap::Args, Debug)]
#[command(after_help = HELP)]
pub struct Args {
    /// A store, such as s3://bucket/prefix or file:///dir, or a cluster's directory as gfs://[HOST:PORT]/PATH
    #[arg(value_name = "URI")]
    uri: String,
    /// The local directory; created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Refuse all changes
    #[arg(long, alias = "readonly")]
    read_only: bool,
    /// Serve in the foreground and log to standard error
    #[arg(short, long)]
    foreground: bool,
    /// Mount options, as `goosefs fuse mount --help` lists them, or options for a store without their dashes; may be repeated
    #[arg(short = 'o', value_name = "OPTIONS")]
    options: Vec<String>,
    #[command(flatten)]
    option_flags: flags::OptionFlags,
    #[command(flatten, next_help_heading = "Options for a store")]
    store: StoreArgs,
}

#[derive(clap::Args, Debug)]
struct StoreArgs {
    #[command(flatten)]
    flags: StoreFlags,
    /// Where to create the cache (default: ~/.cache/goosefs)
    #[arg(long, value_name = "DIR", aliases = ["cache", "use-cache"])]
    cache_dir: Option<PathBuf>,
    /// Where to keep links, modes and metadata; no other host may use it at the same time (default: ~/.goosefs/mounts)
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Mount without the links and modes that the previous mount at DIR still holds
    #[arg(long)]
    ignore_held_state: bool,
    /// The capacity of the cache (default: 10GB)
    #[arg(long, value_name = "SIZE", value_parser = cache::parse_size, alias = "vfs-cache-max-size")]
    cache_size: Option<u64>,
    #[arg(long, value_name = "FRESHNESS", value_parser = ::settings::freshness::parse, help = freshness::HELP)]
    freshness: Option<FreshnessPolicy>,
    /// A property of the store, as for `ns create`; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    attribute: Vec<(String, String)>,
    // The parser must not read it: a pipe would be empty for the detached process.
    #[arg(long, value_name = "PATH", help = secret_file::HELP)]
    secret_file: Option<String>,
}

pub fn run(args: &Args, settings: Settings) -> CommandResult {
    let uri = &args.uri;
    if !uri.contains("://") {
        return Err(not_a_uri(uri, &args.directory));
    }
    if !args.foreground && !background::is_this_process() {
        return background::spawn();
    }
    if place::is_cluster_uri(uri) { mount_cluster(args, settings) } else { cluster::run(args, &settings) }
}

/// Returns the error for a source without a scheme, such as the `BUCKET` or `BUCKET:/PREFIX` of s3fs.
fn not_a_uri(source: &str, directory: &Path) -> anyhow::Error {
    let (bucket, prefix) = source.split_once(":/").unwrap_or((source, ""));
    let are_operands_swapped = directory.to_string_lossy().contains("://");
    match StoreUri::parse(&format!("s3://{bucket}/{prefix}")) {
        Ok(uri) if !are_operands_swapped && !bucket.starts_with('.') => {
            anyhow!("the source is not a URI; if it is an S3 bucket, write {uri}")
        }
        _ => anyhow!(
            "the source is not a URI; name the source first, as s3://BUCKET/PREFIX, file:///DIRECTORY or gfs:///PATH"
        ),
    }
}

/// Returns whether `settings` are those of a client of a private cluster.
pub fn is_private(settings: &Settings) -> bool {
    settings.word(tls::CLUSTER_NAME) == certificates::CLUSTER_NAME
}

fn mount_cluster(args: &Args, mut settings: Settings) -> CommandResult {
    ensure!(
        args.store.is_empty(),
        "the options for a store do not apply to a cluster, which has its own cache and credentials; see `goosefs ns`"
    );
    let path: PathArg = args.uri.parse().map_err(|error| anyhow!("cannot mount {}: {error}", args.uri))?;
    let options = MountOptions::parse(args, None)?;
    let mount_point = MountPoint::claim(&args.directory, &state::parent_directory(None, &settings)?)?;
    let arguments = daemon_arguments(&settings, &options, &mount_point.path, &args.uri);
    let mut config = fuse_mount::configure(options.parsed, mount_point.path.clone(), path, &mut settings)?;
    fuse_mount::prepare_process(&settings)?;
    mount_point.prepare(&mut config)?;
    fuse_mount::run_supervisor(&config, settings, arguments, || {
        println!("Mounted {} at {}", args.uri, mount_point.path.display());
        drop(mount_point);
    })
}

/// Returns the command line of the mount's daemon.
fn daemon_arguments(settings: &Settings, options: &MountOptions, mount_point: &Path, path: &str) -> Vec<OsString> {
    let flags = settings.flags().iter().map(|(key, value)| format!("-D{key}={value}").into());
    let command = ["fuse", "mount", "-o", options.text.as_str(), "--"].map(OsString::from);
    flags.chain(command).chain([mount_point.into(), path.into()]).collect()
}

/// The options of `-o`, and those that flags stand for.
struct MountOptions {
    /// For the daemon's command line.
    text: String,
    parsed: Options,
}

impl MountOptions {
    fn parse(args: &Args, implied: Option<&str>) -> anyhow::Result<MountOptions> {
        let mut options = Vec::from_iter(implied.map(str::to_owned));
        options.extend(args.options.iter().cloned());
        options.extend(args.option_flags.to_options());
        options.extend(args.read_only.then(|| "ro".to_owned()));
        let text = options.join(",");
        Ok(MountOptions { parsed: text.parse()?, text })
    }
}

impl StoreArgs {
    fn is_empty(&self) -> bool {
        self.flags == StoreFlags::default()
            && self.cache_dir.is_none()
            && self.state_dir.is_none()
            && !self.ignore_held_state
            && self.cache_size.is_none()
            && self.freshness.is_none()
            && self.attribute.is_empty()
            && self.secret_file.is_none()
    }
}
