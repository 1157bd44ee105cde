//! `goosefs format`, `formatMaster` and `formatWorker`

mod restored;
mod shared;

use super::CommandResult;
use crate::progress;
use crate::settings::{Settings, roles, value};
use ::master::MasterConfig;
use ::worker::DirectoryConfig;
use anyhow::{Context as _, bail};
use rpc::{SystemClock, SystemEntropy};
use std::fs::{File, TryLockError};
use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use types::{ClusterId, LOST_FOUND};
use ufs::{Scheme, StoreUri};

/// The entries that a worker creates in a storage directory.
const WORKER_ENTRIES: [&str; 5] = ["identity.json", "directories.json", "lock", "blocks", "damaged"];
/// The file that identifies a directory as a worker's storage directory.
pub(super) const WORKER_MARKER: &str = "identity.json";

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs format\n  goosefs format -s          skip directories that are already formatted"
)]
pub struct Args {
    #[command(flatten)]
    options: FormatOptions,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs formatWorker && goosefs worker\n  goosefs formatWorker --force     delete cached data without confirmation"
)]
pub struct RoleArgs {
    #[command(flatten)]
    options: FormatOptions,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs formatMaster && goosefs master\n  goosefs formatMaster --join && goosefs master     then: fsadmin journal quorum add\n  goosefs formatMaster --from-backup FILE && goosefs master     see docs/operate/backup.md"
)]
pub struct MasterArgs {
    #[command(flatten)]
    options: FormatOptions,
    /// Prepare to join an existing group of masters instead of creating one
    #[arg(long)]
    join: bool,
    /// Restore from a backup: a local file, or a URI in the root under store
    #[arg(long = "from-backup", value_name = "FILE", conflicts_with_all = ["join", "skip"])]
    from_backup: Option<String>,
}

/// The initial state of a formatted master.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InitialState<'a> {
    Empty,
    Joining,
    FromBackup(&'a str),
}

#[derive(clap::Args, Debug)]
struct FormatOptions {
    /// Skip directories that are already formatted
    #[arg(short = 's', conflicts_with = "force")]
    skip: bool,
    /// Delete the existing local data of each formatted role without confirmation. A shared journal is never deleted
    #[arg(long)]
    force: bool,
}

impl FormatOptions {
    /// Returns whether `description` may be removed. See [`confirm`].
    fn confirm_removal(&self, description: &str) -> anyhow::Result<bool> {
        confirm(self.force, &format!("This removes {description}."), "nothing was removed")
    }
}

/// Returns whether the user confirmed an action, with `--force` or by typing yes at `prompt`. Returns false without
/// prompting if standard input is not a terminal.
///
/// Errors: the user declined. The message then starts with `declined_message`.
pub fn confirm(force: bool, prompt: &str, declined_message: &str) -> anyhow::Result<bool> {
    if force || !std::io::stdin().is_terminal() {
        return Ok(force);
    }
    eprint!("{prompt}\nType yes to continue: ");
    let mut input = String::new();
    std::io::stdin().read_line(&mut input).context("cannot read the answer")?;
    match input.trim() {
        "yes" => Ok(true),
        _ => bail!("{declined_message}: the answer was not yes"),
    }
}

pub fn run(args: &Args, settings: &Settings) -> CommandResult {
    check_settings(settings)?;
    format_master(&args.options, InitialState::Empty, settings)?;
    format_worker(&args.options, settings)?;
    Ok(ExitCode::SUCCESS)
}

pub fn run_master(args: &MasterArgs, settings: &Settings) -> CommandResult {
    check_settings(settings)?;
    let initial_state = match &args.from_backup {
        Some(file) => InitialState::FromBackup(file),
        None if args.join => InitialState::Joining,
        None => InitialState::Empty,
    };
    format_master(&args.options, initial_state, settings)?;
    Ok(ExitCode::SUCCESS)
}

pub fn run_worker(args: &RoleArgs, settings: &Settings) -> CommandResult {
    check_settings(settings)?;
    format_worker(&args.options, settings)?;
    Ok(ExitCode::SUCCESS)
}

/// Reports likely mistakes in the settings before any directory is created.
fn check_settings(settings: &Settings) -> anyhow::Result<()> {
    settings.check_for_server()?;
    settings.check_new_paths()?;
    settings.warnings().iter().for_each(|warning| eprintln!("goosefs: {warning}"));
    Ok(())
}

/// Formats the master's directories, and deletes their contents without confirmation.
pub fn overwrite_master(initial_state: InitialState<'_>, settings: &Settings) -> anyhow::Result<()> {
    format_master(&FormatOptions { skip: false, force: true }, initial_state, settings)
}

fn format_master(options: &FormatOptions, initial_state: InitialState<'_>, settings: &Settings) -> anyhow::Result<()> {
    let config = roles::master(settings)?;
    if let Some(mode) = &config.zookeeper {
        return shared::format(options, initial_state, &config, &mode.journal, settings);
    }
    let mut non_empty = None;
    for (directory, key) in [
        (&config.journal_dir, "goosefs.master.journal.folder"),
        (&config.metastore_dir, "goosefs.master.metastore.dir"),
    ] {
        if non_empty.is_none() && !is_empty(directory)? {
            non_empty = Some((directory.display(), key));
        }
    }
    if let Some((directory, _)) = non_empty.as_ref().filter(|_| options.skip) {
        println!("{directory} is already formatted");
        return Ok(());
    }
    if let Some((directory, key)) = &non_empty {
        let (journal, metadata) = (config.journal_dir.display(), config.metastore_dir.display());
        let description =
            format!("the journal {journal} and the metadata {metadata}, including the namespace stored in them");
        refuse_if_in_use(&config.journal_dir)?;
        if !options.confirm_removal(&description)? {
            bail!(
                "cannot format the master: {directory} ({key}) is not empty; choose another directory, or delete its contents with --force"
            );
        }
    }
    create_root_store(&config, settings)?;
    let cluster = match initial_state {
        InitialState::Empty => ::master::format(&config, &SystemEntropy, non_empty.is_some())?,
        InitialState::Joining => ::master::format_to_join(&config, &SystemEntropy, non_empty.is_some())?,
        InitialState::FromBackup(file) => restore(&config, non_empty.is_some(), file)?,
    };
    // The id that all masters derive from their key is not the cluster id, which a group's first leader chooses.
    let formatted =
        if config.group.is_some() { format!("a master of {}", group_name(cluster)) } else { cluster.to_string() };
    println!(
        "Formatted {formatted}: journal {}, metadata {}",
        config.journal_dir.display(),
        config.metastore_dir.display()
    );
    Ok(())
}

/// Returns the name of a group of masters in `formatMaster`'s output and in the masters' logs.
pub fn group_name(id: ClusterId) -> String {
    format!("group-{:032x}", id.0)
}

/// Creates the root store if it is a local directory inside the work directory. A missing directory elsewhere only
/// causes a warning: it may be on a disk that is not mounted, and an empty directory in its place would silently
/// receive the data.
pub fn create_root_store(config: &MasterConfig, settings: &Settings) -> anyhow::Result<()> {
    let uri = StoreUri::parse(&config.root_ufs)?;
    let root = Path::new(&uri.base);
    if uri.scheme != Scheme::Local || root.exists() {
        return Ok(());
    }
    if root.starts_with(value::absolute_path(&settings.path("goosefs.work.dir"))?) {
        return create_directory(root);
    }
    eprintln!(
        "goosefs: the root store {} (goosefs.master.mount.table.root.ufs) does not exist; create or mount it before \
         starting the master",
        root.display()
    );
    Ok(())
}

fn restore(config: &MasterConfig, force: bool, file: &str) -> anyhow::Result<ClusterId> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start threads")?;
    let bar = progress::byte_counter("restore");
    let (clock, entropy) = (Arc::new(SystemClock), Arc::new(SystemEntropy));
    let show_progress = |bytes| bar.set_position(bytes);
    let restored = runtime.block_on(::master::format_from_backup(config, clock, entropy, force, file, show_progress));
    bar.finish_and_clear();
    let restored = restored?;
    restored::print(&restored, file);
    Ok(restored.cluster)
}

fn format_worker(options: &FormatOptions, settings: &Settings) -> anyhow::Result<()> {
    let config = roles::worker(settings)?;
    for directory in &config.directories {
        format_directory(options, directory)?;
    }
    super::cache_disks::accept(&config)
}

fn format_directory(options: &FormatOptions, directory: &DirectoryConfig) -> anyhow::Result<()> {
    let path = directory.path.as_path();
    let display_path = path.display();
    if !is_empty(path)? {
        let is_worker = path.join(WORKER_MARKER).exists();
        if options.skip && is_worker {
            println!("{display_path} is already formatted");
            return Ok(());
        }
        if !is_worker {
            bail!(
                "cannot format {display_path} for a worker: it contains data that is not a worker's cache; choose another directory, or empty it"
            );
        }
        refuse_if_in_use(path)?;
        if !options.confirm_removal(&format!(
            "the cached blocks in {display_path}, including any that are not yet persisted"
        ))? {
            bail!(
                "cannot format {display_path} for a worker: it is not empty; choose another directory, or drop its cache with --force"
            );
        }
        for entry in WORKER_ENTRIES.map(|name| path.join(name)) {
            remove(&entry).with_context(|| format!("cannot remove {}", entry.display()))?;
        }
    }
    create_directory(path)?;
    println!("Formatted {display_path}");
    Ok(())
}

/// Fails if a running master or worker holds the directory's lock.
pub fn refuse_if_in_use(directory: &Path) -> anyhow::Result<()> {
    if File::open(directory.join("lock")).is_ok_and(|lock| matches!(lock.try_lock(), Err(TryLockError::WouldBlock))) {
        bail!("cannot format {}: it is in use by another process; stop the server first", directory.display());
    }
    Ok(())
}

fn remove(path: &Path) -> std::io::Result<()> {
    match std::fs::symlink_metadata(path) {
        Ok(meta) if meta.is_dir() => std::fs::remove_dir_all(path),
        Ok(_) => std::fs::remove_file(path),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns whether a directory is empty, apart from `lost+found`, or does not exist.
///
/// Errors: the path cannot be read or is not a directory.
pub fn is_empty(directory: &Path) -> anyhow::Result<bool> {
    match std::fs::read_dir(directory) {
        Ok(mut entries) => Ok(entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == LOST_FOUND))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(directory_error("read", directory, &error)),
    }
}

/// Creates a directory and any missing parents. Succeeds if the directory exists.
pub fn create_directory(directory: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory).map_err(|error| directory_error("create", directory, &error))
}

fn directory_error(verb: &str, path: &Path, error: &std::io::Error) -> anyhow::Error {
    anyhow::anyhow!("cannot {verb} {}: {error}; {}", path.display(), types::remedy(error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tier::{Medium, Watermarks};
    use types::Ordinal;

    fn directory(path: &Path) -> DirectoryConfig {
        let (path, watermarks) = (path.to_owned(), Watermarks::default());
        DirectoryConfig { path, tier: Ordinal(0), medium: Medium::Ssd, quota_bytes: 1, watermarks }
    }

    #[test]
    fn worker_directory_is_emptied_only_with_force_and_never_if_it_has_foreign_data() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (path, options) = (dir.path(), |skip, force| FormatOptions { skip, force });
        std::fs::write(path.join("thesis.tex"), b"years of work").expect("written");
        let error = format_directory(&options(false, true), &directory(path)).expect_err("refused").to_string();
        assert!(error.contains("not a worker's cache"), "{error}");
        std::fs::remove_file(path.join("thesis.tex")).expect("removed");
        std::fs::create_dir_all(path.join("blocks/00")).expect("created");
        std::fs::write(path.join(WORKER_MARKER), b"{}").expect("written");
        let error = format_directory(&options(false, false), &directory(path)).expect_err("refused").to_string();
        assert!(error.contains("with --force"), "{error}");
        format_directory(&options(true, false), &directory(path)).expect("skipped");
        assert!(path.join(WORKER_MARKER).exists());
        format_directory(&options(false, true), &directory(path)).expect("emptied");
        assert!(is_empty(path).expect("readable"));
        format_directory(&options(false, false), &directory(&path.join("new"))).expect("created");
    }
}
