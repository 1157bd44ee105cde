//! Metadata calls. `Operations.java` builds Hadoop's semantics on them.

use crate::acceleration::version_tag;
use crate::error::{Exception, Result};
use crate::handles;
use crate::message::{Request, Response};
use crate::reader::Reader;
use crate::recheck::{Needs, recheck};
use client::files::{Change, Dating, Entry, Existing, Files, List, Lookup, Reason, Time, XattrMode};
use client::guard::{Action, Guard};
use client::{BlockStatus, FileStatus, FileSystem, Freshness, MakeDirectory, Remove};
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use types::{Acl, GfsPath, Mode, Right, UnixMs};

const SETGID: u16 = 0o2000;
const PAGE_ENTRIES: usize = 1000;
/// Entries of a namespace's root that are deleted at once.
const CONCURRENT_DELETES: usize = 16;

pub async fn status(fs: &FileSystem, request: &mut Request, response: &mut Response) -> Result<()> {
    let (path, locations, rwx) = (request.path()?, request.flag(), request.number::<u8>());
    let rights = [Right::READ, Right::WRITE, Right::EXECUTE];
    let access = rights.into_iter().filter(|right| rwx & right.bits() != 0).reduce(Right::and);
    let entry = fs.files().entry_with(&path, Lookup { access, ..Lookup::default() }).await?;
    // Engines list a directory after they get its status, so this listing is rarely an additional one.
    let entry = fs.files().with_date(entry, Dating::Listing).await;
    write_entry(fs, response, &entry, locations).await;
    Ok(())
}

pub async fn list(fs: &FileSystem, request: &mut Request, response: &mut Response) -> Result<()> {
    let (path, after, locations) = (request.path()?, request.optional_text(), request.flag());
    let options = List { after, limit: PAGE_ENTRIES, locations, ..List::default() };
    let page = fs.files().list(&path, &options).await?;
    response.bytes(page.next.unwrap_or_default());
    for entry in &page.entries {
        write_entry(fs, response, entry, locations).await;
    }
    Ok(())
}

pub async fn summary(fs: &FileSystem, request: &mut Request, response: &mut Response) -> Result<()> {
    let summary = fs.files().summary(&request.path()?).await?;
    response.number(summary.bytes).number(summary.files).number(summary.directories);
    Ok(())
}

pub async fn capacity(fs: &FileSystem, response: &mut Response) -> Result<()> {
    let workers = fs.workers().await?;
    response.number(workers.iter().map(|worker| worker.capacity_bytes).sum::<u64>());
    response.number(workers.iter().map(|worker| worker.used_bytes).sum::<u64>());
    Ok(())
}

pub async fn open(fs: &FileSystem, guard: &Arc<Guard>, request: &mut Request, response: &mut Response) -> Result<()> {
    let (handle, path, is_pinned) = (handles::get(request.signed())?, request.path()?, request.flag());
    let lookup = Lookup { access: Some(Right::READ), ..Lookup::default() };
    // A pinned stream can fall back to the store, so its open must not wait for data.
    let files = if is_pinned { fs.files() } else { fs.files().for_reading() };
    let entry = files.entry_with(&path, lookup).await?;
    if !is_pinned && !entry.status.folder {
        guard.record_open(None, &entry);
    }
    let status = entry.status;
    response.bytes(version_tag(&status).unwrap_or_default()).number(status.length);
    handle.fill(match is_pinned {
        true => Reader::new(fs, fs.open_pinned(status)?),
        false => Reader::new(fs, fs.with_read_retries().open_status(status)?).with_guard(guard),
    });
    Ok(())
}

pub async fn make_directories(fs: &FileSystem, request: &mut Request) -> Result<()> {
    let (path, mode) = (request.path()?, Mode::new(request.number()));
    recheck(fs, &path, Needs::Type).await?;
    for_creation(fs, request.number())
        .make_directory(&path, MakeDirectory { recursive: true, allow_exists: true, mode })
        .await?;
    Ok(())
}

/// Returns a handle that gives new entries their mode and group as HDFS does.
pub fn for_creation(fs: &FileSystem, umask: u16) -> Files {
    fs.files().with_umask(umask).with_directory_group()
}

pub async fn delete(fs: &FileSystem, guard: &Guard, request: &mut Request) -> Result<()> {
    let (path, recursive) = (request.path()?, request.flag());
    recheck(fs, &path, if recursive { Needs::Tree } else { Needs::Emptiness }).await?;
    // `FileUtil.copy` sets `recursive` for single files too. The files below a directory are not checked.
    guard.check(fs, &path, Action::Remove { process: None }, Freshness::KNOWN).await?;
    let options = Remove { recursive, unchecked: recursive, goosefs_only: false };
    match fs.files().remove(&path, options).await {
        Err(error) if error.reason() == Reason::MountRoot && !path.is_root() => empty_root(fs, &path, options).await,
        removed => Ok(removed?),
    }
}

/// Deletes the entries that the root of a namespace has in the store now. Jobs overwrite a table by deleting its root.
async fn empty_root(fs: &FileSystem, root: &GfsPath, options: Remove) -> Result<()> {
    let remove = |entry: Entry| async move {
        match fs.files().remove(&entry.status.path, options).await {
            Err(error) if error.reason() == Reason::NotFound => Ok(()),
            removed => removed,
        }
    };
    let mut list = List { freshness: Some(Freshness::NOW), ..List::default() };
    loop {
        let page = fs.files().list(root, &list).await?;
        if !options.recursive && !page.entries.is_empty() {
            return Err(Exception::not_empty(root));
        }
        stream::iter(page.entries).map(remove).buffer_unordered(CONCURRENT_DELETES).try_collect::<()>().await?;
        list.after = page.next;
        if list.after.is_none() {
            return Ok(());
        }
    }
}

pub async fn rename(fs: &FileSystem, guard: &Guard, request: &mut Request) -> Result<()> {
    let (from, to) = (request.path()?, request.path()?);
    let (existing, needs) =
        if request.flag() { (Existing::Replace, Needs::Emptiness) } else { (Existing::Refuse, Needs::Type) };
    // The master lists the source in the store by itself.
    recheck(fs, &to, needs).await?;
    let action = if matches!(existing, Existing::Refuse) { Action::Create } else { Action::Remove { process: None } };
    guard.check_rename(fs, &from, &to, action, Freshness::KNOWN).await?;
    fs.files().rename(&from, &to, existing).await?;
    guard.record_rename(&from, &to);
    Ok(())
}

pub async fn change(fs: &FileSystem, request: &mut Request) -> Result<()> {
    let path = request.path()?;
    let time = |ms: i64| (ms >= 0).then_some(Time::At(UnixMs(ms)));
    let mut change = Change {
        mode: request.optional().map(Mode::new),
        owner: request.optional_text(),
        group: request.optional_text(),
        modified: time(request.signed()),
        accessed: time(request.signed()),
    };
    if let Some(mode) = &mut change.mode {
        // Hadoop can neither see nor set the setgid bit, on which the other clients of a directory rely.
        let current = fs.files().entry(&path).await?.status;
        if current.folder {
            *mode = Mode::new(mode.bits() | (current.mode.bits() & SETGID));
        }
    }
    fs.files().change(&path, change).await?;
    Ok(())
}

pub async fn xattrs(fs: &FileSystem, request: &mut Request, response: &mut Response) -> Result<()> {
    let lookup = Lookup { access: Some(Right::READ), ..Lookup::default() };
    let entry = fs.files().entry_with(&request.path()?, lookup).await?;
    // Names without a prefix such as `user.` are internal.
    for (name, value) in entry.status.xattr.iter().filter(|(name, _)| name.contains('.')) {
        response.bytes(name).bytes(value);
    }
    Ok(())
}

pub async fn set_xattr(fs: &FileSystem, request: &mut Request) -> Result<()> {
    let (path, name, value) = (request.path()?, request.text(), request.bytes());
    let mode = match (request.flag(), request.flag()) {
        (true, false) => XattrMode::Create,
        (false, true) => XattrMode::Replace,
        _ => XattrMode::Any,
    };
    Ok(fs.files().set_xattr(&path, &name, &value, mode).await?)
}

/// Writes the fields of `Entry.java`.
async fn write_entry(fs: &FileSystem, response: &mut Response, entry: &Entry, locations: bool) {
    write_status(response, &entry.status, &entry.acl, entry.accessed);
    write_blocks(fs, response, if locations { &entry.status.blocks } else { &[] }).await;
}

pub fn write_status(response: &mut Response, status: &FileStatus, acl: &Acl, accessed: UnixMs) {
    response
        .bytes(status.path.file_name())
        .number(status.folder)
        .number(if status.folder { 0 } else { status.length })
        .number(status.block_bytes)
        .number(status.modified.0)
        .number(accessed.0)
        .number(status.mode.bits())
        .number(!acl.is_empty())
        .bytes(&status.owner)
        .bytes(&status.group)
        .number(status.crc32c().map_or(-1, i64::from));
}

pub async fn write_blocks(fs: &FileSystem, response: &mut Response, blocks: &[BlockStatus]) {
    response.number(blocks.len());
    for block in blocks {
        // Locations are hints: a listing must work without live workers.
        let workers = fs.locate(block).await.unwrap_or_default();
        response.number(block.offset).number(block.length).number(workers.len());
        for worker in workers {
            response.bytes(worker.host).number(worker.port);
        }
    }
}
