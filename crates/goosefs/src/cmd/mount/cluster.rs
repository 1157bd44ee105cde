//! Runs a private cluster for as long as its mount lasts.

use super::mount_point::MountPoint;
use super::private_files::create_private;
use super::state::{self, State};
use super::store::Store;
use super::{
    Args, MountOptions, cache, certificates, daemon_arguments, never_uploaded, private_settings, recovery, unfinished,
};
use crate::cmd::cert::directory::Properties;
use crate::cmd::fuse::{background, mount as fuse_mount};
use crate::cmd::role::{self, DRAIN_TIMEOUT};
use crate::cmd::store_flags::StoreReport;
use crate::cmd::{CommandResult, Context, local};
use crate::settings::Settings;
use crate::{logging, output};
use ::master::{ChangeCounter, Master, MasterConfig};
use ::worker::{Env, Worker, WorkerConfig};
use anyhow::{Context as _, bail};
use client::FileSystem;
use rpc::{SystemClock, SystemEntropy};
use std::ffi::OsString;
use std::fs::File;
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use types::{ErrorKind, GfsPath};
use ufs::StoreUri;

const LOG_FILTER: &str = "info,fuser=error";

/// A private cluster whose store has been checked, and whose directories this process holds.
struct PrivateCluster {
    store: Store,
    report: StoreReport,
    state: State,
    cache: PathBuf,
    /// Differs from `cache` if this mount drops the cache of the previous one.
    former_cache: PathBuf,
    copy: unfinished::Copy,
    /// Lines for the user about the state, and the changes that the previous mount has left unfinished.
    notices: String,
    /// The user's settings from `-D` and `-o`.
    flags: Properties,
    tls_settings: Properties,
    options: MountOptions,
    change_counter: Arc<ChangeCounter>,
    /// `None` in the foreground.
    log: Option<File>,
}

pub fn run(args: &Args, settings: &Settings) -> CommandResult {
    fuse_mount::disable_huge_pages();
    role::prepare_process();
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(private_settings::thread_count()).enable_all();
    let runtime = builder.build().context("cannot start threads")?;
    let state_parent = state::parent_directory(args.store.state_dir.as_deref(), settings)?;
    let mount_point = MountPoint::claim(&args.directory, &state_parent)?;
    let outcome = runtime.block_on(Box::pin(async {
        // The state directory stays locked until the exit, when the last task has let go of its files.
        let cluster = Box::leak(Box::new(PrivateCluster::prepare(args, settings, &mount_point, &state_parent).await?));
        cluster.copy.remove();
        let outcome = cluster.run_master(mount_point, args.store.cache_size).await;
        cluster.copy.remove();
        outcome
    }));
    runtime.shutdown_background();
    outcome
}

impl PrivateCluster {
    /// Checks the store before it creates any state, so that a mistyped command leaves none.
    async fn prepare(
        args: &Args,
        settings: &Settings,
        mount_point: &MountPoint,
        state_parent: &Path,
    ) -> anyhow::Result<PrivateCluster> {
        // No other mount shares the master, and the kernel's locks do not outlive a crash.
        let options = MountOptions::parse(args, Some("local_lock"))?;
        let mut flags = options.parsed.settings.clone();
        flags.extend(settings.flags().iter().filter(|(_, value)| !value.is_empty()).cloned());
        private_settings::check(&flags)?;
        let mut store = Store::resolve(args, &options.parsed, settings)?;
        let cache_parent = cache::parent_directory(args.store.cache_dir.as_deref())?;
        private_settings::check_directories(state_parent, &cache_parent)?;
        mount_point.check_apart("the state of the mounts", state_parent)?;
        if let Some(directory) = StoreUri::local_directory(&args.uri) {
            mount_point.check_apart("the store", &directory)?;
        }
        if !store.needs_working_directory() {
            std::env::set_current_dir("/")?;
        }
        let report = store.inspect().await?;

        let state = Box::pin(State::open(state_parent, &args.store, &store, &mount_point.path)).await?;
        mount_point.check_apart("its state", &state.directory)?;
        let cache = state.cache(&cache_parent);
        let former_cache = state.former_cache(&cache_parent);
        let copy = unfinished::Copy::of(&state, &cache_parent);
        mount_point.check_apart("the cache", &cache)?;
        let log = (!args.foreground).then(|| background::open_log(&state.directory)).transpose()?;
        match &log {
            Some(log) => logging::start_in_file(LOG_FILTER, log.try_clone()?)?,
            None => logging::start(LOG_FILTER, None, "fuse")?,
        }
        let tls_settings = certificates::issue(&state.directory)?;
        let notices = String::new();
        let change_counter = Arc::new(ChangeCounter::new().context("cannot create a memory file")?);
        Ok(PrivateCluster {
            store,
            report,
            state,
            cache,
            former_cache,
            copy,
            notices,
            flags,
            tls_settings,
            options,
            change_counter,
            log,
        })
    }

    fn configure(&self, cache: &Path, cache_bytes: Option<u64>) -> anyhow::Result<local::Servers> {
        let flags = [self.flags.clone(), self.tls_settings.clone()].concat();
        let settings = private_settings::for_servers(flags, &self.state, cache, cache_bytes)?;
        local::Servers::configure(&settings)
    }

    /// Starts a master that does not change the store yet.
    async fn start_master(&self, config: &MasterConfig) -> anyhow::Result<Master> {
        let change_counter = Some(Arc::clone(&self.change_counter));
        let config = MasterConfig { holds_store_changes: true, change_counter, ..config.clone() };
        let directory = &self.state.directory;
        match Master::start(config, Arc::new(SystemClock), Arc::new(SystemEntropy)).await {
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                // The master's own remedy, which follows the cause, needs a backup.
                let message = error.to_string();
                Err(state::damaged(directory, message.split("; ").next().unwrap_or_default()))
            }
            master => master.with_context(|| format!("cannot use the metadata in {}", directory.display())),
        }
    }

    async fn run_master(&mut self, mount_point: MountPoint, cache_bytes: Option<u64>) -> CommandResult {
        let mut servers = self.configure(&self.cache, cache_bytes)?;
        self.state.format_once(&servers.master)?;
        let mut master = self.start_master(&servers.master).await?;
        let changes = master.unfinished_changes().await?;
        self.notices = self.state.notices() + &unfinished::notices(&changes, &self.store);
        if self.store.is_read_only() && !changes.is_empty() {
            master.stop(DRAIN_TIMEOUT).await?;
            self.copy.create(&mut self.state, &servers.master)?;
            self.cache.clone_from(&self.copy.cache);
            servers = self.configure(&self.cache, cache_bytes)?;
            master = self.start_master(&servers.master).await?;
            master.abandon_changes(unfinished::ABANDONED).await?;
        } else {
            let mut files = self.find_never_uploaded(&master).await?;
            let has_former_cache = self.former_cache.exists();
            if !files.is_empty() && has_former_cache && !self.store.is_read_only() {
                files = Box::pin(self.upload_from_former_cache(master, files, cache_bytes)).await?;
                master = self.start_master(&servers.master).await?;
            }
            if !files.is_empty() && has_former_cache && self.state.drops_cache() {
                return Err(never_uploaded::refusal(&self.store, &files, &self.former_cache));
            }
            self.notices += &never_uploaded::notices(&self.store, &files);
            self.state.save_record(files.is_empty())?;
        }
        master.release_changes().await?;
        let local::Servers { worker, env, .. } = servers;
        let outcome = Box::pin(self.run_worker(&master, worker, env, mount_point)).await;
        let stopped = master.stop(DRAIN_TIMEOUT).await;
        let code = outcome?;
        stopped?;
        Ok(code)
    }

    async fn find_never_uploaded(&self, master: &Master) -> anyhow::Result<Vec<GfsPath>> {
        if self.state.is_all_uploaded() {
            return Ok(Vec::new());
        }
        let fs = Context::new(self.client_settings(master)?).connect().await?;
        let found = Box::pin(never_uploaded::find(&self.store, &fs)).await;
        found.context("cannot look for files that were never uploaded")
    }

    /// Returns the files that remain. Stops the master, so that it forgets the worker of a cache that may be dropped.
    async fn upload_from_former_cache(
        &self,
        master: Master,
        files: Vec<GfsPath>,
        cache_bytes: Option<u64>,
    ) -> anyhow::Result<Vec<GfsPath>> {
        let local::Servers { worker, env, .. } = self.configure(&self.former_cache, cache_bytes)?;
        let fs = Context::new(self.client_settings(&master)?).connect().await?;
        master.release_changes().await?;
        self.attach(&master, &fs).await?;
        let worker = self.start_worker(&master, worker, env).await?;
        local::wait_for_registration(&master, &worker).await?;
        let remaining = never_uploaded::upload(&fs, files).await;
        worker.stop(DRAIN_TIMEOUT).await;
        master.stop(DRAIN_TIMEOUT).await?;
        Ok(remaining)
    }

    fn client_settings(&self, master: &Master) -> anyhow::Result<Settings> {
        let address = local::connectable_address(master.rpc_addr());
        let site = self.tls_settings.clone();
        private_settings::for_clients(self.flags.clone(), site, &self.state, &self.store, address)
    }

    /// Prepares the namespace for a worker.
    async fn attach(&self, master: &Master, fs: &FileSystem) -> anyhow::Result<()> {
        Box::pin(recovery::run(&self.state, &self.store, fs)).await;
        // With a live worker, a change of the namespace would wait for two heartbeats.
        Box::pin(self.store.attach(fs)).await?;
        unfinished::wait_for_stops(master).await
    }

    async fn start_worker(&self, master: &Master, config: WorkerConfig, env: Env) -> anyhow::Result<Worker> {
        let masters = vec![local::connectable_address(master.internal_addr()).to_string()];
        // The identity outlives the cache. Otherwise the master would wait for the worker of a deleted one.
        Ok(Worker::start_as(WorkerConfig { masters, ..config }, env, Some(self.state.id)).await?)
    }

    async fn run_worker(&self, master: &Master, config: WorkerConfig, env: Env, point: MountPoint) -> CommandResult {
        let settings = self.client_settings(master)?;
        let fs = Context::new(settings.clone()).connect().await?;
        self.attach(master, &fs).await?;

        create_private(&self.cache)?;
        let summary = self.summary(&point.path, &config);
        let worker = self.start_worker(master, config, env).await?;
        let cache = self.cache.clone();
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn(cache::restore_when_deleted(cache.clone(), fs));
        tasks.spawn_blocking(move || cache::remove_orphans(&cache));
        let serving = async {
            local::wait_for_registration(master, &worker).await?;
            tokio::select! {
                outcome = Box::pin(self.run_mount(settings, point, &summary)) => outcome,
                reason = master.failed() => bail!("the mount has ended after a fatal error: {reason}"),
            }
        };
        let outcome = serving.await;
        tasks.shutdown().await;
        worker.stop(DRAIN_TIMEOUT).await;
        outcome
    }

    async fn run_mount(&self, mut settings: Settings, mount_point: MountPoint, summary: &str) -> CommandResult {
        let root = self.store.root()?;
        let arguments = daemon_arguments(&settings, &self.options, &mount_point.path, root.as_str());
        let mut config =
            fuse_mount::configure(self.options.parsed.clone(), mount_point.path.clone(), root.into(), &mut settings)?;
        let launch = fuse_mount::launch(arguments, self.log.as_ref())?.for_own_servers(self.daemon_environment());
        mount_point.prepare(&mut config)?;
        let announce = || {
            print!("{summary}");
            drop(mount_point);
        };
        recovery::mark_dirty(&self.state)?;
        let code = fuse_mount::supervise(&config, launch, self.log.as_ref(), announce).await?;
        recovery::mark_clean(&self.state);
        Ok(code)
    }

    fn daemon_environment(&self) -> Vec<(OsString, OsString)> {
        let inherited = std::env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"GOOSEFS_"));
        let site_file = ("GOOSEFS_CONFIG_FILE".into(), self.state.site_file().into());
        let descriptor = self.change_counter.as_fd().as_raw_fd();
        let change_counter = (::fuse::CHANGE_COUNTER_VARIABLE.into(), descriptor.to_string().into());
        inherited.chain([site_file, change_counter]).collect()
    }

    fn summary(&self, mount_point: &Path, worker: &WorkerConfig) -> String {
        let capacity = output::size(worker.directories.iter().map(|directory| directory.quota_bytes).sum());
        let row = |name: &str, value: String| vec![format!("  {name}"), value];
        let mut rows = Vec::from_iter(self.report.endpoint.clone().map(|endpoint| row("endpoint", endpoint)));
        rows.push(row("credentials", self.report.credentials.clone()));
        rows.push(row("cache", format!("{} (up to {capacity})", self.cache.display())));
        rows.push(row("state", self.state.directory.display().to_string()));
        let details = output::columns(&rows);
        format!("Mounted {} at {}\n{details}{}", self.store.uri, mount_point.display(), self.notices)
    }
}
