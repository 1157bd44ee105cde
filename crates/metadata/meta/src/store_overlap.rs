//! Compares the addresses of under stores, for mounts and for the locations of tables.

use crate::entry::LEVEL_STORE_IDENTITY;
use crate::record::Mount;
use crate::reject::Reject;
use crate::step::Step;
use types::Endpoint;

impl Step<'_, '_> {
    /// Returns another mount whose store may share objects with that of `mount`.
    pub fn overlapping_mount(&self, mount: &Mount) -> Option<&Mount> {
        let compares_endpoints = self.counters.rules >= LEVEL_STORE_IDENTITY;
        let mut others = self.index.mounts.values().filter(|other| other.id != mount.id);
        others
            .find(|other| overlap(&other.uri, &mount.uri) && !(compares_endpoints && differ_in_endpoint(other, mount)))
    }

    /// Fails if the new endpoint of a mount would make it overlap another.
    pub fn check_new_endpoint(&self, mount: &Mount) -> Result<(), Reject> {
        let Some(other) = self.overlapping_mount(mount).filter(|_| self.counters.rules >= LEVEL_STORE_IDENTITY) else {
            return Ok(());
        };
        Err(Reject::Refused(format!(
            "cannot change the endpoint of {}: it would overlap {}, which mounts {}; delete one of the two namespaces",
            mount.path, other.path, other.uri
        )))
    }
}

/// A mount that has recorded no endpoint may be at any.
fn differ_in_endpoint(one: &Mount, other: &Mount) -> bool {
    let endpoint = |mount: &Mount| Endpoint::recorded_loosely(|key| mount.properties.get(key));
    endpoint(one).zip(endpoint(other)).is_some_and(|(one, other)| one != other)
}

/// Returns whether one of two normalised under-store URIs contains the other.
fn overlap(one: &str, other: &str) -> bool {
    match (split_azure(one), split_azure(other)) {
        (Some((bucket, path)), Some((other_bucket, other_path))) => {
            may_be_same_bucket(bucket, other_bucket) && paths_overlap(path, other_path)
        }
        _ => paths_overlap(one, other),
    }
}

/// Returns whether the authorities of two URIs of one scheme can name the same bucket.
///
/// Azure's form is `container@host`. An account has several hosts, and a container without one may be in any account.
pub fn may_be_same_bucket(one: &str, other: &str) -> bool {
    let may_share_account = account(one).zip(account(other)).is_none_or(|(one, other)| one == other);
    may_share_account && one.split('@').next() == other.split('@').next()
}

/// Returns `path` relative to `base`, if it is `base` or lies below it.
pub fn path_below<'a>(base: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(base.trim_end_matches('/'))?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

fn paths_overlap(one: &str, other: &str) -> bool {
    path_below(one, other).is_some() || path_below(other, one).is_some()
}

fn account(authority: &str) -> Option<&str> {
    authority.split('@').nth(1)?.split('.').next()
}

/// Splits an Azure URI into its authority and its path.
fn split_azure(uri: &str) -> Option<(&str, &str)> {
    let rest = uri.strip_prefix("abfss://")?;
    Some(rest.split_at(rest.find('/').unwrap_or(rest.len())))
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
