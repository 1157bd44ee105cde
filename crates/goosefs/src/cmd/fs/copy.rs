//! Copies files and trees between GooseFS and local directories.
//!
//! Plans the copy first, then copies files concurrently. If the destination is an existing directory, the source is
//! placed inside it; a resumable copy places the source directory's contents there instead. Never overwrites a file or
//! leaves a partial one.

mod drafts;
mod modes;
mod record;
mod resume;

use super::cp::TransferOptions;
use super::{typos, walk, wildcard};
use crate::cmd::role::StopSignals;
use crate::cmd::{Context, PathArg};
use crate::progress;
use crate::settings::roles;
use anyhow::{Context as _, bail};
use client::files::Draft;
use client::{FileSystem, Freshness, MakeDirectory};
use drafts::Drafts;
use futures::TryStreamExt;
use futures::stream::{self, StreamExt};
use indicatif::ProgressBar;
use record::Record;
use std::fmt;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::{GfsPath, Mode, Name};

/// The source or destination of a copy.
#[derive(Clone, Debug)]
pub enum Location {
    Goose(PathArg),
    Local(PathBuf),
}

impl Location {
    fn has_trailing_slash(&self) -> bool {
        match self {
            Location::Goose(path) => path.trailing_slash,
            Location::Local(path) => path.as_os_str().as_encoded_bytes().ends_with(b"/"),
        }
    }

    fn file_name(&self) -> String {
        match self {
            Location::Goose(path) => path.path.file_name().to_owned(),
            Location::Local(path) => path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        }
    }
}

impl std::str::FromStr for Location {
    type Err = String;
    fn from_str(text: &str) -> Result<Location, String> {
        match text.strip_prefix("file://") {
            Some(path) if path.starts_with('/') => Ok(Location::Local(path.into())),
            Some(_) => Err("a local path must be absolute: file:///dir/file".into()),
            None => text.parse().map(Location::Goose),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Goose(path) => write!(f, "{}", path.path),
            Location::Local(path) => write!(f, "file://{}", path.display()),
        }
    }
}

/// One file to copy.
struct PlannedFile {
    from: Location,
    /// The path components relative to the destination. Empty for the destination itself.
    relative_path: Vec<Name>,
    bytes: u64,
    /// The permission bits before the umask.
    mode: u16,
}

/// One directory to create. The fields are as in [`PlannedFile`].
struct PlannedDirectory {
    relative_path: Vec<Name>,
    mode: u16,
}

/// The directories to create, parents first, and the files to copy. All paths are relative to the destination.
struct Plan {
    directories: Vec<PlannedDirectory>,
    files: Vec<PlannedFile>,
}

/// The options of a copy.
#[derive(Clone, Copy, Debug)]
pub struct CopyOptions {
    /// Whether directories may be copied.
    pub recursive: bool,
    /// Whether to skip files that were already copied. Applies only to uploads of local files.
    pub resumable: bool,
    pub transfer: TransferOptions,
}

/// The numbers of files and bytes that a copy transferred and skipped.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CopyStats {
    pub copied: u64,
    pub copied_bytes: u64,
    /// Files that already existed at the destination with the same content.
    pub skipped: u64,
    pub skipped_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CopyOutcome {
    Copied,
    Skipped,
}

impl std::ops::AddAssign for CopyStats {
    fn add_assign(&mut self, other: CopyStats) {
        self.copied += other.copied;
        self.copied_bytes += other.copied_bytes;
        self.skipped += other.skipped;
        self.skipped_bytes += other.skipped_bytes;
    }
}

impl CopyStats {
    fn add(&mut self, outcome: CopyOutcome, bytes: u64) {
        let (files, total) = match outcome {
            CopyOutcome::Copied => (&mut self.copied, &mut self.copied_bytes),
            CopyOutcome::Skipped => (&mut self.skipped, &mut self.skipped_bytes),
        };
        *files += 1;
        *total += bytes;
    }
}

/// Copies everything that `from` matches to `to`. Stops at the first failure and keeps the files already copied.
pub async fn run(from: Location, to: Location, options: CopyOptions, context: &Context) -> anyhow::Result<CopyStats> {
    let goosefs_paths: Vec<&PathArg> = [&from, &to]
        .into_iter()
        .filter_map(|location| match location {
            Location::Goose(path) => Some(path),
            Location::Local(_) => None,
        })
        .collect();
    if goosefs_paths.is_empty() {
        bail!("both {from} and {to} are local; copy them with cp");
    }
    let fs = context.connect_at(&goosefs_paths).await?.with_read_retries();
    let mut sources: Vec<Location> = match &from {
        Location::Goose(path) => {
            wildcard::existing_in_store(&fs, path).await?.into_iter().map(|path| Location::Goose(path.into())).collect()
        }
        Location::Local(path) => wildcard::local(path)?.into_iter().map(Location::Local).collect(),
    };
    sources.sort_by_key(|source| wildcard::is_published_last(&source.file_name()));
    let to = match to {
        Location::Goose(to) => {
            let path = wildcard::destination(&fs, &to.path, sources.len()).await?;
            typos::warn(&fs, [&path]).await;
            Location::Goose(PathArg { path, ..to })
        }
        Location::Local(ref path) if sources.len() > 1 && !path.is_dir() => {
            return Err(wildcard::needs_directory(to, sources.len()));
        }
        Location::Local(_) => to,
    };
    let drafts = Drafts::new(&fs);
    let copies = async {
        let mut stats = CopyStats::default();
        for source in sources {
            // Directories that a wildcard matched keep their names, or their contents would be mixed.
            let merges = options.resumable && source.to_string() == from.to_string();
            stats += Box::pin(copy_source(fs.clone(), &drafts, source, to.clone(), options, merges, context)).await?;
        }
        anyhow::Ok(stats)
    };
    let outcome = StopSignals::listen()?.run_until_signal(copies).await;
    drafts.abort_all().await;
    outcome.context("the copy was interrupted; only complete files were kept")?
}

/// Copies one file or tree. If `merges` is set, a directory's contents go directly into `to`.
async fn copy_source(
    fs: FileSystem,
    drafts: &Drafts,
    from: Location,
    to: Location,
    options: CopyOptions,
    merges: bool,
    context: &Context,
) -> anyhow::Result<CopyStats> {
    let umask = roles::umask(&context.settings)?;
    let plan = plan(&fs, &from, options.recursive).await?;
    let is_tree = !plan.directories.is_empty();
    if !is_tree && to.has_trailing_slash() && !is_directory(&fs, &to).await? {
        make_directories(&fs, &to, &[PlannedDirectory { relative_path: Vec::new(), mode: 0o777 }], umask).await?;
    }
    let root = if merges && is_tree { to } else { destination(&fs, &from, to).await? };
    if let (Location::Goose(from), Location::Goose(root)) = (&from, &root)
        && root.path.is_within(&from.path)
    {
        bail!("cannot copy {} into itself", from.path);
    }
    make_directories(&fs, &root, &plan.directories, umask).await?;
    let find_record = || Record::find(&context.settings.path("goosefs.home"), &copy_key(&fs, &from, &root));
    let record = options.resumable.then(find_record).flatten();
    let bar = progress::bytes(plan.files.iter().map(|file| file.bytes).sum(), "copy");
    let copier = Copier { fs, drafts, umask, options, bar, record };
    let outcome = copier.copy_all(plan.files, &root, options.transfer.threads).await;
    copier.bar.finish_and_clear();
    let stats = outcome?;
    if let Some(record) = copier.record {
        record.remove();
    }
    Ok(stats)
}

/// Returns a key that distinguishes this copy from all other copies on this machine.
fn copy_key(fs: &FileSystem, from: &Location, to: &Location) -> String {
    let config = fs.config();
    let election = fs.zookeeper().map(|ensemble| format!("{}{}", ensemble.address, ensemble.path));
    let cluster = election.unwrap_or_else(|| format!("{:?}", config.masters));
    format!("{cluster} {} {from} {to}", config.user)
}

async fn plan(fs: &FileSystem, from: &Location, recursive: bool) -> anyhow::Result<Plan> {
    let plan = match from {
        Location::Goose(path) => plan_goose(fs, &path.path).await?,
        Location::Local(path) => {
            let path = path.clone();
            tokio::task::spawn_blocking(move || plan_local(&path)).await??
        }
    };
    if !plan.directories.is_empty() && !recursive {
        bail!("{from} is a directory; copy it with -R");
    }
    Ok(plan)
}

/// Plans a copy from GooseFS. It rechecks a file by a lookup and a tree by its listing, because the user may delete the
/// source next, and a copy of an outdated version would then lose the current one.
async fn plan_goose(fs: &FileSystem, root: &GfsPath) -> anyhow::Result<Plan> {
    let (status, acl) = fs.status_with_acl(root, Some(Freshness::NOW)).await?;
    let mut plan = Plan { directories: Vec::new(), files: Vec::new() };
    if status.folder {
        plan.directories
            .push(PlannedDirectory { relative_path: Vec::new(), mode: modes::of_copy(status.mode, &acl, true) });
    }
    let bar = progress::counter("planned");
    let fresh_since = status.folder.then(Instant::now);
    let mut entries = walk::with_acls(fs, root.clone(), fresh_since, walk::OnVanished::Fail);
    while let Some((status, acl)) = entries.try_next().await? {
        let relative_path = status.path.below(root).context("a listing returned a path outside its directory")?;
        let relative_path: Vec<Name> =
            relative_path.split('/').filter(|n| !n.is_empty()).map(Name::new).collect::<Result<_, _>>()?;
        let mode = modes::of_copy(status.mode, &acl, status.folder);
        if status.folder {
            plan.directories.push(PlannedDirectory { relative_path, mode });
        } else {
            let from = Location::Goose(status.path.into());
            plan.files.push(PlannedFile { from, relative_path, bytes: status.length, mode });
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(plan)
}

/// Plans a copy from the local file system. Follows symbolic links, and rejects entries that are neither files nor
/// directories.
fn plan_local(root: &Path) -> anyhow::Result<Plan> {
    let mut plan = Plan { directories: Vec::new(), files: Vec::new() };
    let mut pending = vec![(root.to_owned(), Vec::new())];
    while let Some((path, relative_path)) = pending.pop() {
        let meta = std::fs::metadata(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let mode = modes::of_local_copy(&path, &meta);
        if meta.is_file() {
            plan.files.push(PlannedFile { from: Location::Local(path), relative_path, bytes: meta.len(), mode });
            continue;
        }
        if !meta.is_dir() {
            bail!("cannot copy {}: it is neither a file nor a directory", path.display());
        }
        if relative_path.len() > types::MAX_DEPTH {
            bail!("cannot copy {}: it is more than {} levels deep", path.display(), types::MAX_DEPTH);
        }
        let entries = std::fs::read_dir(&path).with_context(|| format!("cannot list {}", path.display()))?;
        for entry in entries {
            let entry = entry.with_context(|| format!("cannot list {}", path.display()))?;
            let name = entry.file_name();
            let name = name
                .to_str()
                .with_context(|| format!("cannot copy {}: its name is not UTF-8", entry.path().display()))?;
            pending.push((entry.path(), relative_path.iter().cloned().chain([Name::new(name)?]).collect()));
        }
        plan.directories.push(PlannedDirectory { relative_path, mode });
    }
    // The traversal visits parents before their children, but siblings in arbitrary order.
    plan.directories.sort_by(|a, b| a.relative_path.cmp(&b.relative_path));
    Ok(plan)
}

/// Returns `to` joined with the source's name if `to` is an existing directory, and otherwise `to` itself.
async fn destination(fs: &FileSystem, from: &Location, to: Location) -> anyhow::Result<Location> {
    let name = from.file_name();
    if !is_directory(fs, &to).await? || name.is_empty() {
        return Ok(to);
    }
    Ok(join_relative(&to, &[Name::new(&name)?])?)
}

async fn is_directory(fs: &FileSystem, location: &Location) -> client::Result<bool> {
    Ok(match location {
        Location::Goose(path) => fs.find(&path.path).await?.is_some_and(|status| status.folder),
        Location::Local(path) => path.is_dir(),
    })
}

fn join_relative(root: &Location, relative_path: &[Name]) -> Result<Location, types::PathError> {
    Ok(match root {
        Location::Goose(path) => {
            let path = relative_path.iter().try_fold(path.path.clone(), |path, name| path.join(name))?;
            Location::Goose(path.into())
        }
        Location::Local(path) => {
            Location::Local(relative_path.iter().fold(path.clone(), |path, name| path.join(name.as_str())))
        }
    })
}

/// Creates `directories` below `root`, parents first. Stops at the first failure.
async fn make_directories(
    fs: &FileSystem,
    root: &Location,
    directories: &[PlannedDirectory],
    umask: u16,
) -> anyhow::Result<()> {
    // A batch has one mode.
    for batch in directories.chunk_by(|a, b| a.mode == b.mode) {
        let mode = batch[0].mode;
        let mut goosefs_paths = Vec::new();
        for directory in batch {
            match join_relative(root, &directory.relative_path)? {
                Location::Goose(path) => goosefs_paths.push(path.path),
                Location::Local(path) => {
                    let created = tokio::fs::DirBuilder::new().recursive(true).mode(mode.into()).create(&path).await;
                    created.with_context(|| format!("cannot create directory {}", path.display()))?;
                }
            }
        }
        let options = MakeDirectory { recursive: true, allow_exists: true, mode: Mode::new(mode & !umask) };
        let mut created = pin!(fs.make_directories(stream::iter(goosefs_paths), options));
        while let Some((_, created)) = created.next().await {
            created?;
        }
    }
    Ok(())
}

struct Copier<'a> {
    fs: FileSystem,
    drafts: &'a Drafts,
    umask: u16,
    options: CopyOptions,
    bar: ProgressBar,
    record: Option<Record>,
}

impl Copier<'_> {
    async fn copy_all(&self, files: Vec<PlannedFile>, root: &Location, threads: u16) -> anyhow::Result<CopyStats> {
        let is_marker = |file: &PlannedFile| {
            file.relative_path.last().is_some_and(|name| wildcard::is_published_last(name.as_str()))
        };
        let (markers, data) = files.into_iter().partition(is_marker);
        let mut stats = self.copy_concurrently(data, root, threads).await?;
        stats += self.copy_concurrently(markers, root, threads).await?;
        Ok(stats)
    }

    async fn copy_concurrently(
        &self,
        files: Vec<PlannedFile>,
        root: &Location,
        threads: u16,
    ) -> anyhow::Result<CopyStats> {
        let copies = stream::iter(files).map(|file| async move {
            let outcome = self.copy(&file, &join_relative(root, &file.relative_path)?).await?;
            Ok::<_, anyhow::Error>((outcome, file.bytes))
        });
        let mut copies = pin!(copies.buffer_unordered(usize::from(threads)));
        let mut stats = CopyStats::default();
        while let Some((outcome, bytes)) = copies.try_next().await? {
            stats.add(outcome, bytes);
            if outcome == CopyOutcome::Skipped {
                self.bar.inc(bytes);
                self.bar.set_message(format!("copy, {} skipped", stats.skipped));
            }
        }
        Ok(stats)
    }

    async fn copy(&self, file: &PlannedFile, to: &Location) -> anyhow::Result<CopyOutcome> {
        if matches!(to, Location::Goose(_)) {
            self.check_block_count(file)?;
        }
        match (&file.from, to) {
            (Location::Local(from), Location::Goose(to)) => return self.upload(from, &to.path, file.mode).await,
            (Location::Goose(from), Location::Local(to)) => self.download(&from.path, to, file.mode).await?,
            (Location::Goose(from), Location::Goose(to)) => {
                self.copy_within_goosefs(&from.path, &to.path, file.mode).await?
            }
            (Location::Local(_), Location::Local(_)) => bail!("both {} and {to} are local", file.from),
        }
        Ok(CopyOutcome::Copied)
    }

    /// Refuses a file that would fail only after millions of blocks have been written.
    fn check_block_count(&self, file: &PlannedFile) -> anyhow::Result<()> {
        let block_bytes = self.fs.config().block_bytes;
        let last_index = file.bytes.saturating_sub(1) / block_bytes.max(1);
        if types::ContainerId::MAX.block(last_index).is_none() {
            bail!(
                "cannot copy {}: it would have {} blocks, which is too many; raise goosefs.user.block.size.bytes.default",
                file.from,
                last_index + 1
            );
        }
        Ok(())
    }

    async fn upload(&self, from: &Path, to: &GfsPath, mode: u16) -> anyhow::Result<CopyOutcome> {
        if self.options.resumable && resume::is_copied(&self.fs, self.record.as_ref(), from, to).await? {
            return Ok(CopyOutcome::Skipped);
        }
        let fill = async |draft: &mut Draft| self.write_from_local(from, draft).await;
        match self.drafts.create(to, Mode::new(mode & !self.umask), fill).await {
            Err(error) if self.options.resumable => {
                resume::accept_existing(&self.fs, from, to, error).await.map(|()| CopyOutcome::Skipped)
            }
            outcome => outcome.map(|()| CopyOutcome::Copied),
        }
    }

    async fn write_from_local(&self, from: &Path, draft: &mut Draft) -> anyhow::Result<()> {
        let read_error = || format!("cannot read {}", from.display());
        let mut file = tokio::fs::File::open(from).await.with_context(read_error)?;
        let mut buffer = vec![0; usize::try_from(self.options.transfer.buffer_bytes)?];
        while let length @ 1.. = file.read(&mut buffer).await.with_context(read_error)? {
            self.bar.inc(u64::try_from(length)?);
            draft.write(&buffer[..length]).await?;
        }
        Ok(())
    }

    /// Downloads to a temporary name next to `to` and then renames the file, so that a failure leaves no partial file
    /// under the final name.
    async fn download(&self, from: &GfsPath, to: &Path, mode: u16) -> anyhow::Result<()> {
        if tokio::fs::try_exists(to).await.unwrap_or(false) {
            bail!("cannot copy {from}: {} already exists; remove it or choose another name", to.display());
        }
        let write_error = || format!("cannot write {}", to.display());
        let mut reader = self.fs.open(from).await?;
        let partial = tempfile::Builder::new()
            .prefix(".")
            .suffix(".goosefs-part")
            .permissions(Permissions::from_mode(mode.into()))
            .tempfile_in(to.parent().with_context(write_error)?);
        let (file, partial_path) = partial.with_context(write_error)?.into_parts();
        let mut file = tokio::fs::File::from_std(file);
        while let Some(chunk) = reader.next_chunk().await? {
            file.write_all(&chunk).await.with_context(write_error)?;
            self.bar.inc(u64::try_from(chunk.len())?);
        }
        file.flush().await.with_context(write_error)?;
        drop(file.into_std().await);
        let renamed = match partial_path.persist_noclobber(to) {
            // Some file systems have neither exclusive renames nor hard links.
            Err(failure) if !to.exists() => failure.path.persist(to),
            renamed => renamed,
        };
        renamed.map_err(|failure| failure.error).with_context(write_error)
    }

    async fn copy_within_goosefs(&self, from: &GfsPath, to: &GfsPath, mode: u16) -> anyhow::Result<()> {
        let fill = async |draft: &mut Draft| {
            let mut reader = self.fs.open(from).await?;
            while let Some(chunk) = reader.next_chunk().await? {
                self.bar.inc(u64::try_from(chunk.len())?);
                draft.write(&chunk).await?;
            }
            anyhow::Ok(())
        };
        self.drafts.create(to, Mode::new(mode & !self.umask), fill).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_file_scheme_locations_are_local() {
        assert!(matches!("file:///tmp/x".parse(), Ok(Location::Local(path)) if path == Path::new("/tmp/x")));
        assert!(matches!("/tmp/x".parse(), Ok(Location::Goose(_))));
        assert!("file://tmp".parse::<Location>().is_err());
    }

    #[test]
    fn a_local_tree_is_planned_parents_first() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir_all(dir.path().join("a/b")).expect("created");
        std::fs::write(dir.path().join("a/b/f"), b"12345").expect("written");
        std::fs::write(dir.path().join("g"), b"1").expect("written");
        let plan = plan_local(dir.path()).expect("a plan");
        let names = |relative_path: &[Name]| relative_path.iter().map(Name::as_str).collect::<Vec<_>>().join("/");
        assert_eq!(plan.directories.iter().map(|d| names(&d.relative_path)).collect::<Vec<_>>(), ["", "a", "a/b"]);
        let mut files: Vec<_> = plan.files.iter().map(|file| (names(&file.relative_path), file.bytes)).collect();
        files.sort();
        assert_eq!(files, [("a/b/f".to_owned(), 5), ("g".to_owned(), 1)]);
        let root = "/x".parse::<Location>().expect("a valid location");
        assert_eq!(join_relative(&root, &plan.directories[2].relative_path).expect("a path").to_string(), "/x/a/b");
    }

    #[test]
    fn special_and_missing_files_are_rejected() {
        let error = plan_local(Path::new("/dev/null")).err().expect("refused").to_string();
        assert_eq!(error, "cannot copy /dev/null: it is neither a file nor a directory");
        let error = plan_local(Path::new("/no/such")).err().expect("refused").to_string();
        assert_eq!(error, "cannot read /no/such");
    }
}
