//! Maps the URIs in catalogs and table metadata to paths in namespaces.

use types::GfsPath;
use ufs::{Scheme, StoreUri};

const HDFS_DEFAULT_PORT: &str = ":8020";

pub struct MountedStore {
    pub uri: StoreUri,
    pub path: GfsPath,
}

/// Returns the path in the namespace with the longest matching prefix, or a message for the user.
pub fn to_path(stores: &[MountedStore], location: &str) -> Result<GfsPath, String> {
    let parse = |path: &str| GfsPath::parse(path).map_err(|error| error.to_string());
    // Hadoop writes `file:/a` for `file:///a`, and ignores repeated slashes.
    let (scheme, rest) = location.split_once(':').filter(|_| !location.starts_with('/')).unwrap_or(("file", location));
    let (authority, path) = rest.strip_prefix("//").map_or(("", rest), |it| it.split_once('/').unwrap_or((it, "")));
    let path = path.split('/').filter(|name| !name.is_empty()).collect::<Vec<_>>().join("/");
    let scheme = match scheme {
        "gfs" | "goosefs" => return parse(&format!("/{path}")),
        "s3n" => "s3",
        other => other,
    };
    let uri = StoreUri::parse(&format!("{scheme}://{authority}/{path}")).map_err(|error| types::sentence(&error))?;
    let matches = stores.iter().filter_map(|store| Some((store, key_in(&store.uri, &uri)?)));
    match matches.min_by_key(|(_, key)| key.len()) {
        Some((store, key)) => parse(&format!("{}/{key}", store.path.as_str().trim_end_matches('/'))),
        None => Err(format!(
            "{location} is outside every namespace; mount it with `goosefs ns create NAME {}`",
            store_to_mount(stores, &uri)
        )),
    }
}

fn key_in<'a>(store: &StoreUri, uri: &'a StoreUri) -> Option<&'a str> {
    let is_same_bucket = match uri.scheme {
        Scheme::Hdfs => {
            store.bucket.trim_end_matches(HDFS_DEFAULT_PORT) == uri.bucket.trim_end_matches(HDFS_DEFAULT_PORT)
        }
        // An Azure namespace may leave out the account.
        _ => store.bucket == uri.bucket || store.bucket == uri.bucket_name(),
    };
    let base = store.base.trim_end_matches('/');
    let key = uri.base.strip_prefix(base).filter(|_| store.scheme == uri.scheme && is_same_bucket)?;
    if base.is_empty() || key.is_empty() { Some(key) } else { key.strip_prefix('/') }
}

/// Returns the highest directory above `uri` that contains no mounted store, or `uri` itself if it is local.
fn store_to_mount(stores: &[MountedStore], uri: &StoreUri) -> StoreUri {
    let ends = std::iter::once(0).chain(uri.base.match_indices('/').map(|(index, _)| index));
    let mut ancestors = ends.map(|end| StoreUri { base: uri.base[..end].to_owned(), ..uri.clone() });
    let free = ancestors.find(|ancestor| stores.iter().all(|store| key_in(ancestor, &store.uri).is_none()));
    free.filter(|_| uri.scheme.is_remote()).unwrap_or_else(|| uri.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapped(location: &str) -> Result<String, String> {
        let mounts = [("/srv", "/"), ("s3://b/lake", "/lake"), ("hdfs://nn:8020", "/hdfs")];
        let store =
            |(uri, path)| MountedStore { uri: StoreUri::parse(uri).unwrap(), path: GfsPath::parse(path).unwrap() };
        to_path(&mounts.map(store), location).map(|path| path.to_string())
    }

    #[test]
    fn every_spelling_of_a_location_finds_its_namespace() {
        for (location, path) in [
            ("s3a://b/lake//t/h=10%3A00/", "/lake/t/h=10%3A00"),
            ("s3n://b/lake", "/lake"),
            ("hdfs://nn/t", "/hdfs/t"),
            ("file:/srv/t", "/t"),
            ("/srv/a:b", "/a:b"),
            ("gfs://m1:9200,m2:9200/lake/t", "/lake/t"),
            ("gfs:/lake/t", "/lake/t"),
        ] {
            assert_eq!(mapped(location).unwrap(), path);
        }
    }

    #[test]
    fn an_unmounted_location_comes_with_the_command_that_mounts_it() {
        assert!(mapped("s3a://b/lakes/t").unwrap_err().ends_with("`goosefs ns create NAME s3://b/lakes`"));
        assert!(mapped("cosn://b/lake/t").unwrap_err().ends_with("`goosefs ns create NAME cosn://b`"));
        assert!(mapped("s3://b/lake/../t").is_err());
    }
}
