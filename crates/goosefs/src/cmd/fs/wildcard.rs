//! Expands `*`, `?` and `[…]` in path arguments.
//!
//! Object keys may contain these characters, so a name that exists literally is never treated as a pattern. As in a
//! shell, a wildcard stays within one name, a trailing slash selects directories, and a pattern without matches is left
//! unchanged.

use crate::cmd::PathArg;
use anyhow::bail;
use client::{FileStatus, FileSystem, Freshness};
use futures::TryStreamExt;
use glob::Pattern;
use std::path::{Path, PathBuf};
use types::{GfsPath, Name};

/// Expands an argument that names existing paths. The result is sorted and never empty.
pub async fn existing(fs: &FileSystem, argument: &PathArg) -> client::Result<Vec<GfsPath>> {
    expand(fs, &argument.path, argument.trailing_slash, None).await
}

/// Like [`existing`], but matches the names that the under store has now.
pub async fn existing_in_store(fs: &FileSystem, argument: &PathArg) -> client::Result<Vec<GfsPath>> {
    expand(fs, &argument.path, argument.trailing_slash, Some(Freshness::CURRENT)).await
}

/// Returns whether a name is a commit marker or table metadata by Hadoop's convention, such as `_SUCCESS`. Copies and
/// moves handle these last, because readers take them as proof that the data is complete.
pub fn is_published_last(name: &str) -> bool {
    name.starts_with('_')
}

/// Expands the parent directories of a path to be created. Its last name is always literal.
pub async fn to_create(fs: &FileSystem, path: &GfsPath) -> anyhow::Result<Vec<GfsPath>> {
    let mut ancestors = std::iter::successors(path.parent(), GfsPath::parent);
    let Some(base) = ancestors.find(|ancestor| pattern(ancestor.file_name()).is_some()) else {
        return Ok(vec![path.clone()]);
    };
    let rest = path.below(&base).expect("base is an ancestor");
    expand(fs, &base, true, None).await?.iter().map(|parent| Ok(GfsPath::parse(&format!("{parent}/{rest}"))?)).collect()
}

/// Expands the destination of a copy or move. It must be unique, and a directory if there are several sources.
pub async fn destination(fs: &FileSystem, path: &GfsPath, source_count: usize) -> anyhow::Result<GfsPath> {
    let mut matches = expand(fs, path, true, None).await?;
    if matches[0] == *path {
        matches = to_create(fs, path).await?;
    }
    let [only] = &matches[..] else {
        bail!("the destination {path} matches {} paths; specify one", matches.len());
    };
    if source_count > 1 && !fs.find(only).await?.is_some_and(|status| status.folder) {
        return Err(needs_directory(only, source_count));
    }
    Ok(only.clone())
}

pub fn needs_directory(destination: impl std::fmt::Display, source_count: usize) -> anyhow::Error {
    anyhow::anyhow!("the source matches {source_count} paths, so {destination} must be an existing directory")
}

/// Returns the deepest path whose tree has everything that `path` can match.
pub fn above_patterns(path: &GfsPath) -> GfsPath {
    let literal = path.levels().take_while(|(name, _)| pattern(name.as_str()).is_none());
    literal.last().map_or_else(GfsPath::root, |(_, prefix)| prefix)
}

/// Expands a local path. The result is sorted and never empty.
pub fn local(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let matches = path.to_str().filter(|_| !path.exists()).and_then(|text| glob::glob(&glob_syntax(text)).ok());
    let matches: Vec<PathBuf> = matches.into_iter().flatten().collect::<Result<_, _>>()?;
    Ok(if matches.is_empty() { vec![path.to_owned()] } else { matches })
}

/// `freshness` applies to the listings. `None` uses the configured one.
async fn expand(
    fs: &FileSystem,
    path: &GfsPath,
    directories_only: bool,
    freshness: Option<Freshness>,
) -> client::Result<Vec<GfsPath>> {
    if path.names().all(|name| pattern(name).is_none()) {
        return Ok(vec![path.clone()]);
    }
    let mut matches = vec![GfsPath::root()];
    for (name, prefix) in path.levels() {
        let accepts_files = prefix == *path && !directories_only;
        for parent in std::mem::take(&mut matches) {
            matches.extend(children(fs, &parent, &name, accepts_files, freshness).await?);
        }
    }
    matches.sort();
    Ok(if matches.is_empty() { vec![path.clone()] } else { matches })
}

/// Returns the child of `parent` called `name`, or else the children that match it.
async fn children(
    fs: &FileSystem,
    parent: &GfsPath,
    name: &Name,
    accepts_files: bool,
    freshness: Option<Freshness>,
) -> client::Result<Vec<GfsPath>> {
    let accept = |status: FileStatus| (status.folder || accepts_files).then_some(status.path);
    if let Ok(literal) = parent.join(name)
        && let Some(status) = fs.find(&literal).await?
    {
        return Ok(accept(status).into_iter().collect());
    }
    let Some(pattern) = pattern(name.as_str()) else { return Ok(Vec::new()) };
    let matching =
        |(status, _)| std::future::ready(Ok(accept(status).filter(|path| pattern.matches(path.file_name()))));
    fs.list_with_acls(parent, freshness).await?.try_filter_map(matching).try_collect().await
}

/// Returns `None` for a name without wildcards, or with an unclosed `[`.
fn pattern(name: &str) -> Option<Pattern> {
    name.contains(['*', '?', '[']).then(|| Pattern::new(&glob_syntax(name)).ok())?
}

/// Collapses runs of `*`, which `glob` would treat as recursive, and accepts `[^…]` for `[!…]` as Hadoop does.
fn glob_syntax(text: &str) -> String {
    let mut chars: Vec<char> = text.chars().collect();
    chars.dedup_by(|a, b| (*a, *b) == ('*', '*'));
    String::from_iter(chars).replace("[^", "[!")
}
