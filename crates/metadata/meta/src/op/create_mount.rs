//! Mounts an under store as a directory of `/`.

use crate::access::Requested;
use crate::effect::{Done, Effect};
use crate::entry::CreateMount;
use crate::key::mount_key;
use crate::record::{Directory, Mount, Node};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use types::{GfsPath, Mode, MountId};

pub(crate) const PUBLIC: Mode = Mode::new(0o755);
pub(crate) const PRIVATE: Mode = Mode::new(0o750);

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &CreateMount, mode: Mode) -> Outcome {
    step.caller.check_superuser("create a namespace")?;
    let path = GfsPath::root().join(&op.name)?;
    let resolved = step.walk(&path)?;
    if resolved.missing.is_empty() {
        return Err(Reject::AlreadyExists(path).into());
    }
    if let Some(other) = step.index.mounts.values().find(|other| overlap(&other.uri, &op.spec.uri)) {
        let (new, old) = (&op.spec.uri, &other.uri);
        let reason = format!(
            "cannot mount {new} at {path}: {} already mounts {old}, and the two overlap; choose another prefix",
            other.path
        );
        return Err(Reject::Refused(reason).into());
    }
    let root = resolved.last();
    step.check_covered(root.mount, &resolved.missing_key(), &path)?;

    let id = MountId(step.log_index.0);
    let directory = Directory { persisted: true, mount: Some(id), ..Directory::default() };
    step.create_path(&resolved, mode, Requested::without_acl(mode), Node::Directory(directory))?;
    step.txn.put(Family::Mounts, mount_key(id), &Mount::new(id, path, &op.spec, step.wall));
    step.effects.push(Effect::MountsChanged);
    Ok(Done::Mount(id))
}

/// Returns whether one of two under-store URIs contains the other.
fn overlap(one: &str, other: &str) -> bool {
    let (Some(first), Some(second)) = (AzureAddress::parse(one), AzureAddress::parse(other)) else {
        return paths_overlap(one, other);
    };
    // An address without an account may be in any.
    let may_share_account = first.account.is_none() || second.account.is_none() || first.account == second.account;
    may_share_account && first.container == second.container && paths_overlap(first.path, second.path)
}

/// The parts of a normalized Azure URI that do not depend on which of the account's hosts it names.
struct AzureAddress<'a> {
    container: &'a str,
    account: Option<&'a str>,
    path: &'a str,
}

impl<'a> AzureAddress<'a> {
    fn parse(uri: &'a str) -> Option<Self> {
        let rest = uri.strip_prefix("abfss://")?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let mut parts = authority.split('@');
        let container = parts.next()?;
        let account = parts.next().and_then(|host| host.split('.').next());
        Some(AzureAddress { container, account, path })
    }
}

fn paths_overlap(one: &str, other: &str) -> bool {
    let (one, other) = (one.trim_end_matches('/'), other.trim_end_matches('/'));
    let contains = |outer: &str, inner: &str| {
        inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    contains(one, other) || contains(other, one)
}

#[cfg(test)]
mod tests {
    use super::overlap;

    #[test]
    fn stores_overlap_only_at_whole_path_components() {
        assert!(overlap("s3://bucket", "s3://bucket/a/"));
        assert!(overlap("s3://bucket/a/", "s3://bucket/a"));
        assert!(!overlap("s3://bucket/a", "s3://bucket/ab"));
        assert!(!overlap("s3://bucket", "s3://bucket2"));
    }

    #[test]
    fn a_container_overlaps_itself_under_each_of_its_addresses() {
        let mounted = "abfss://box@lake.dfs.test/a";
        for uri in ["abfss://box@lake.blob.test/a/b", "abfss://box/a", "abfss://box"] {
            assert!(overlap(mounted, uri) && overlap(uri, mounted), "{uri}");
        }
        for uri in ["abfss://box@pond.dfs.test/a", "abfss://box/ab", "abfss://box2/a", "s3://box/a"] {
            assert!(!overlap(mounted, uri), "{uri}");
        }
    }
}
