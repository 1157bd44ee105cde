//! Warns when a new path misses a namespace by a typo, and so would go to the root store.

use client::FileSystem;
use std::collections::BTreeSet;
use types::GfsPath;

/// Names of at least this many characters may differ by two edits instead of one.
const LONG_NAME_CHARS: usize = 8;

/// Warns about each new entry of `/` that `paths` would create, if its name resembles that of a namespace. Errors are
/// left for the command itself to report.
pub async fn warn(fs: &FileSystem, paths: impl IntoIterator<Item = &GfsPath>) {
    let Ok(namespaces) = fs.namespaces().await else { return };
    let Some(root) = namespaces.iter().find(|namespace| namespace.name.is_empty()) else { return };
    let tops: BTreeSet<GfsPath> = paths.into_iter().filter_map(|path| Some(path.levels().next()?.1)).collect();
    for top in tops {
        if namespaces.iter().any(|namespace| namespace.name == top.file_name()) {
            continue;
        }
        if let Some(meant) = namespaces.iter().find(|namespace| resembles(top.file_name(), &namespace.name))
            && matches!(fs.find(&top).await, Ok(None))
        {
            let effect = if root.read_only { "" } else { ", so it is created in the root store" };
            eprintln!("goosefs: warning: {top} is not a namespace{effect}; did you mean {}?", meant.path);
        }
    }
}

fn resembles(typed: &str, name: &str) -> bool {
    let edits_max = match name.chars().count() {
        0..=2 => 0,
        3..LONG_NAME_CHARS => 1,
        _ => 2,
    };
    strsim::osa_distance(&typed.to_lowercase(), &name.to_lowercase()) <= edits_max
}
