//! `goosefs fs`: one file per command.

mod attributes;
mod cat;
mod check_consistency;
mod checksum;
mod copy;
mod count;
mod cp;
mod distributed_copy;
mod distributed_load;
mod du;
mod free;
mod free_worker;
mod getfacl;
mod grant;
mod head;
mod leader;
mod load;
mod load_metadata;
mod location;
mod ls;
mod many;
mod mkdir;
mod mv;
pub(super) mod operands;
pub(super) mod persist;
mod pin;
mod rm;
mod set_replication;
mod setfacl;
mod stat;
pub(super) mod sync;
mod tail;
mod test;
mod totals;
mod touch;
mod tree_progress;
pub(super) mod ttl;
mod typos;
mod unreadable;
mod verify;
mod walk;
pub(super) mod wildcard;

use super::{CommandResult, Context};
use client::jobs::JobKind;
use operands::run_each;

/// Read, write and manage files
#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Print files to standard output
    Cat(cat::Args),
    /// Compare metadata with the under store, and optionally repair it
    #[command(name = "checkConsistency")]
    CheckConsistency(check_consistency::Args),
    /// Print a file's MD5 and CRC32C checksums
    Checksum(checksum::Args),
    /// Change the group of a file or directory
    Chgrp(attributes::ChgrpArgs),
    /// Change the permissions of a file or directory
    Chmod(attributes::ChmodArgs),
    /// Change the owner, and optionally the group, of a file or directory
    Chown(attributes::ChownArgs),
    /// Copy local files into GooseFS
    #[command(name = "copyFromLocal")]
    CopyFromLocal(cp::FromLocalArgs),
    /// Copy files from GooseFS to the local file system
    #[command(name = "copyToLocal")]
    CopyToLocal(cp::LocalArgs),
    /// Count files, directories and bytes
    Count(count::Args),
    /// Copy files within GooseFS; use file:// for a local path
    Cp(cp::Args),
    /// Copy files with a background job
    #[command(name = "distributedCp")]
    DistributedCp(distributed_copy::Args),
    /// Load files into the cache with a background job
    #[command(name = "distributedLoad")]
    DistributedLoad(distributed_load::Args),
    /// Move files with a background job; each source is removed after its copy is verified
    #[command(name = "distributedMv")]
    DistributedMv(distributed_copy::Args),
    /// Show file sizes and cached bytes
    Du(du::Args),
    /// Evict files from the cache; the under store keeps its copy
    Free(free::Args),
    /// Evict a worker's cached blocks; the under stores keep their copies
    #[command(name = "freeWorker")]
    FreeWorker(free_worker::Args),
    /// Show the total cache capacity in bytes
    #[command(name = "getCapacityBytes")]
    GetCapacityBytes(totals::Args),
    /// Show the ACLs of files and directories
    Getfacl(getfacl::Args),
    /// List the sync points with their lag and last error
    #[command(name = "getSyncPathList")]
    GetSyncPathList(sync::ListArgs),
    /// Show the TTL that applies to a path, or list all TTLs
    #[command(name = "getTtl")]
    GetTtl(ttl::GetArgs),
    /// Show the total cache usage in bytes
    #[command(name = "getUsedBytes")]
    GetUsedBytes(totals::Args),
    /// Give a directory, with its present and future contents, to a team
    Grant(grant::Args),
    /// Print the beginning of a file
    Head(head::Args),
    /// Show the address of the leading master
    Leader(leader::Args),
    /// Load files into the cache
    Load(load::Args),
    /// Load directory listings from the under store
    #[command(name = "loadMetadata")]
    LoadMetadata(load_metadata::Args),
    /// Show which workers hold each block of a file
    Location(location::Args),
    /// List a directory
    Ls(ls::Args),
    /// Show the leader, all masters and the high-availability mode
    #[command(name = "masterInfo")]
    MasterInfo(leader::InfoArgs),
    /// Create directories and any missing parents
    Mkdir(mkdir::Args),
    /// Rename a file or directory
    Mv(mv::Args),
    /// Upload cached files to the under store
    Persist(persist::Args),
    /// Protect cached files from eviction
    Pin(pin::Args),
    /// Remove files and directories
    Rm(rm::Args),
    /// Change the ACLs of files and directories
    Setfacl(setfacl::Args),
    /// Evict or delete files when they reach an age
    #[command(name = "setTtl")]
    SetTtl(ttl::SetArgs),
    /// Keep a directory up to date with changes in the under store
    #[command(name = "startSync")]
    StartSync(sync::StartArgs),
    /// Set the minimum and maximum number of cached copies
    #[command(name = "setReplication")]
    SetReplication(set_replication::Args),
    /// Show the metadata of a file or directory
    Stat(stat::Args),
    /// Stop keeping a directory up to date
    #[command(name = "stopSync")]
    StopSync(sync::StopArgs),
    /// Print the end of a file
    Tail(tail::Args),
    /// Test a condition on a path; exit with 0 if it is true, otherwise 1
    Test(test::Args),
    /// Create empty files
    Touch(touch::Args),
    /// Allow pinned files to be evicted again
    Unpin(pin::UnpinArgs),
    /// Remove the TTL of a file or directory
    #[command(name = "unsetTtl")]
    UnsetTtl(ttl::UnsetArgs),
    /// Read files and verify their checksums
    Verify(verify::Args),
}

impl Command {
    pub async fn run(&self, context: &Context) -> CommandResult {
        Box::pin(self.dispatch(context)).await
    }

    async fn dispatch(&self, context: &Context) -> CommandResult {
        match self {
            Command::Cat(args) => cat::run(args, context).await,
            Command::CheckConsistency(args) => run_each(check_consistency::run, args, &args.path, context).await,
            Command::Checksum(args) => run_each(checksum::run, args, &args.path, context).await,
            Command::Chgrp(args) => run_each(attributes::ChgrpArgs::run, args, &args.path, context).await,
            Command::Chmod(args) => run_each(attributes::ChmodArgs::run, args, &args.path, context).await,
            Command::Chown(args) => run_each(attributes::ChownArgs::run, args, &args.path, context).await,
            Command::CopyFromLocal(args) => cp::run_from_local(args, context).await,
            Command::CopyToLocal(args) => cp::run_to_local(args, context).await,
            Command::Count(args) => count::run(args, context).await,
            Command::Cp(args) => cp::run(args, context).await,
            Command::DistributedCp(args) => distributed_copy::run(args, JobKind::Copy, context).await,
            Command::DistributedLoad(args) => distributed_load::run(args, context).await,
            Command::DistributedMv(args) => distributed_copy::run(args, JobKind::Move, context).await,
            Command::Du(args) => du::run(args, context).await,
            Command::Free(args) => free::run(args, context).await,
            Command::FreeWorker(args) => free_worker::run(args, context).await,
            Command::GetCapacityBytes(args) => totals::run_capacity(args, context).await,
            Command::Getfacl(args) => getfacl::run(args, context).await,
            Command::GetSyncPathList(args) => sync::run_list(args, context).await,
            Command::GetTtl(args) => ttl::run_get(args, context).await,
            Command::GetUsedBytes(args) => totals::run_used(args, context).await,
            Command::Grant(args) => grant::run(args, context).await,
            Command::Head(args) => run_each(head::run, args, &args.path, context).await,
            Command::Leader(args) => leader::run(args, context).await,
            Command::Load(args) => load::run(args, context).await,
            Command::LoadMetadata(args) => load_metadata::run(args, context).await,
            Command::Location(args) => run_each(location::run, args, &args.path, context).await,
            Command::Ls(args) => ls::run(args, context).await,
            Command::MasterInfo(args) => leader::run_info(args, context).await,
            Command::Mkdir(args) => mkdir::run(args, context).await,
            Command::Mv(args) => mv::run(args, context).await,
            Command::Persist(args) => persist::run(args, context).await,
            Command::Pin(args) => pin::run(args, context).await,
            Command::Rm(args) => rm::run(args, context).await,
            Command::Setfacl(args) => setfacl::run(args, context).await,
            Command::SetTtl(args) => run_each(ttl::run_set, args, &args.path, context).await,
            Command::StartSync(args) => run_each(sync::run_start, args, &args.path, context).await,
            Command::SetReplication(args) => run_each(set_replication::run, args, &args.path, context).await,
            Command::Stat(args) => run_each(stat::run, args, &args.path, context).await,
            Command::StopSync(args) => sync::run_stop(args, context).await,
            Command::Tail(args) => run_each(tail::run, args, &args.path, context).await,
            Command::Test(args) => run_each(test::run, args, &args.path, context).await,
            Command::Touch(args) => touch::run(args, context).await,
            Command::Unpin(args) => pin::run_unpin(args, context).await,
            Command::UnsetTtl(args) => run_each(ttl::run_unset, args, &args.path, context).await,
            Command::Verify(args) => verify::run(args, context).await,
        }
    }
}
