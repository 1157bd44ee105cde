//! Compares the addresses of under stores, for mounts and for the locations of tables.

/// Returns whether one of two normalised under-store URIs contains the other.
pub(crate) fn overlap(one: &str, other: &str) -> bool {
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
