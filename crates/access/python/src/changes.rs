//! Changes that take several calls of the client: bulk deletes and copies.

use crate::session::State;
use crate::writer;
use client::files::{
    AclAction, AclChange, AclScope, Change, Commit, Condition, CopyDirectives, Lookup, ObjectKey, Reason, Result,
};
use client::guard::Action;
use client::{FileSystem, Freshness};
use futures::{StreamExt, stream};
use std::collections::BTreeMap;
use types::{ErrorKind, GfsPath, Mode, Right};

pub const REMOVE: Action = Action::Remove { process: None };
/// The number of files that the guard compares with the store at once.
const PARALLEL_CHECKS: usize = 64;

/// Deletes the regular files among up to 1,000 paths, with one request to a bucket. The caller must remove the paths
/// that have no outcome one by one.
pub async fn remove_files(session: &State, paths: &[String]) -> Result<BTreeMap<GfsPath, Result<()>>> {
    let State { fs, guard, .. } = session;
    let paths: Vec<GfsPath> = paths.iter().filter_map(|path| GfsPath::parse(path).ok()).collect();
    let mut files = match fs.statuses(&paths).await {
        Err(error) if error.kind().is_transient() => return Err(error.into()),
        found => found.unwrap_or_default(),
    };
    files.retain(|_, status| status.completed && !status.folder && status.symlink.is_none());
    let checks = stream::iter(files.into_keys()).map(|path| async move {
        let outcome = guard.check(fs, &path, REMOVE, Freshness::CURRENT).await;
        (path, outcome)
    });
    let mut outcomes: BTreeMap<_, _> = checks.buffer_unordered(PARALLEL_CHECKS).collect().await;
    let allowed = outcomes.extract_if(.., |_, outcome| outcome.is_ok());
    let keys: Vec<ObjectKey> = allowed.map(|(path, _)| ObjectKey { path, is_marker: false }).collect();
    match fs.files().delete_objects(&keys, Mode::new(0o755)).await {
        Err(error) if error.kind() == ErrorKind::Unimplemented => {}
        deleted => outcomes.extend(keys.into_iter().map(|key| key.path).zip(deleted?)),
    }
    Ok(outcomes)
}

/// Has the store copy the current version of a file. Returns false if the caller must copy the data.
pub async fn copy_in_store(session: &State, source: &str, target: &str, umask: u16) -> Result<bool> {
    let files = session.fs.files().with_umask(umask);
    let lookup = Lookup { freshness: Some(Freshness::CURRENT), access: Some(Right::READ), headers: true };
    let source = files.entry_with(&GfsPath::parse(source)?, lookup).await?;
    let target = GfsPath::parse(target)?;
    if source.status.length == 0 || source.status.path == target {
        return Ok(false);
    }
    writer::check_target(session, &target, Condition::Any).await?;
    let options = writer::options(0o666, Condition::Any, source.headers.clone().unwrap_or_default());
    let copied = async {
        let Some(draft) = files.begin_copy(&target, &source, options, CopyDirectives::default()).await? else {
            return Ok(false);
        };
        Box::pin(draft.commit(Commit::default())).await?;
        session.guard.record_open(None, &source);
        Result::Ok(true)
    };
    // Copying the data outlasts a lost worker, a changed source and a store without copies, or reports the cause.
    copied.await.or_else(|error| if error.reason() == Reason::Denied { Err(error) } else { Ok(false) })
}

/// Gives `target` the group, the permissions and the owner of `source`. Stops at the first change that is refused.
pub async fn copy_rights(fs: &FileSystem, source: &str, target: &str) -> Result<()> {
    let files = fs.files();
    let source = files.entry(&GfsPath::parse(source)?).await?;
    let path = GfsPath::parse(target)?;
    let target = files.entry(&path).await?;
    let mode = source.status.mode;
    if source.status.group != target.status.group {
        files.change(&path, Change { group: Some(source.status.group), ..Change::default() }).await?;
    }
    if source.acl.is_empty() && target.acl.is_empty() {
        files.change(&path, Change { mode: Some(Mode::new(mode.bits() & 0o777)), ..Change::default() }).await?;
    } else {
        files.change_acl(&path, &AclChange::new(AclAction::Set, source.acl.entries(AclScope::Access, mode))).await?;
    }
    if source.status.owner != target.status.owner {
        files.change(&path, Change { owner: Some(source.status.owner), ..Change::default() }).await?;
    }
    Ok(())
}
