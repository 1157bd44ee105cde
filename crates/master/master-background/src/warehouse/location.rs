//! Maps the URIs in catalogs and table metadata to paths in namespaces.

use std::collections::BTreeMap;
use types::{Endpoint, GfsPath};
use ufs::{Scheme, StoreUri};

const HDFS_DEFAULT_PORT: &str = ":8020";
const APP_ID_DIGITS_MIN: usize = 7;

pub struct MountedStore {
    /// In the form that the opened store reports, by which mounts are also checked for overlaps.
    pub uri: StoreUri,
    pub path: GfsPath,
    pub properties: BTreeMap<String, String>,
}

/// Returns the path in the namespace with the longest matching prefix, or a message for the user.
pub fn to_path(stores: &[MountedStore], location: &str) -> Result<GfsPath, String> {
    let parse = |path: &str| GfsPath::parse(path).map_err(|error| error.to_string());
    // Hadoop writes `file:/a` for `file:///a`, and ignores repeated slashes.
    let (scheme, rest) = location.split_once(':').filter(|_| !location.starts_with('/')).unwrap_or(("file", location));
    let (authority, path) = rest.strip_prefix("//").map_or(("", rest), |it| it.split_once('/').unwrap_or((it, "")));
    let path = path.split('/').filter(|name| !name.is_empty()).collect::<Vec<_>>().join("/");
    let scheme = scheme.to_ascii_lowercase();
    let scheme = match scheme.as_str() {
        "gfs" | "goosefs" => return parse(&format!("/{path}")),
        "s3n" => "s3",
        "wasb" | "wasbs" => "abfss",
        other => other,
    };
    let mut uri =
        StoreUri::parse(&format!("{scheme}://{authority}/{path}")).map_err(|error| types::sentence(&error))?;
    uri.bucket = without_endpoint(stores, &uri).to_owned();
    let stores: Vec<&MountedStore> = stores.iter().filter(|store| may_name(&uri, &store.uri)).collect();
    let matches: Vec<_> = stores.iter().filter_map(|store| Some((store, key_in(&store.uri, &uri)?))).collect();
    if let [(one, _), (other, _), ..] = matches[..]
        && !may_name(&one.uri, &other.uri)
    {
        return Err(format!("{location} may be in {} or in {}; add its account to the URI", one.path, other.path));
    }
    match matches.into_iter().min_by_key(|(_, key)| key.len()) {
        Some((store, key)) => parse(&format!("{}/{key}", store.path.as_str().trim_end_matches('/'))),
        None => Err(format!(
            "{location} is outside every namespace; mount it with `goosefs ns create NAME {}`",
            types::shell_word(store_to_mount(&stores, &uri).to_string())
        )),
    }
}

/// Returns the bucket of `BUCKET.ENDPOINT`, if the endpoint is the provider's own or that of a namespace on the bucket.
fn without_endpoint<'a>(stores: &[MountedStore], uri: &'a StoreUri) -> &'a str {
    let Some((bucket, host)) = uri.bucket.split_once('.') else { return &uri.bucket };
    let service = match uri.scheme {
        Scheme::Oss => "oss",
        Scheme::Cos => "cos",
        _ => return &uri.bucket,
    };
    let is_official = Endpoint::parse(host).service() == Some(service);
    let on_bucket = stores.iter().filter(|store| store.uri.scheme == uri.scheme && store.uri.bucket == bucket);
    let mut endpoints = on_bucket.flat_map(|store| &store.properties).filter(|(name, _)| name.contains("endpoint"));
    let is_configured = endpoints.any(|(_, url)| url.split(['/', ':']).any(|part| part == host));
    if is_official || is_configured { bucket } else { &uri.bucket }
}

/// Returns whether `uri` can refer to the bucket of `store`. Catalogs may also omit a port or an account number.
fn may_name(uri: &StoreUri, store: &StoreUri) -> bool {
    match uri.scheme {
        scheme if scheme != store.scheme => false,
        _ if meta::may_be_same_bucket(&uri.bucket, &store.bucket) => true,
        Scheme::Hdfs => {
            let host = uri.bucket.trim_end_matches(HDFS_DEFAULT_PORT);
            host.eq_ignore_ascii_case(store.bucket.trim_end_matches(HDFS_DEFAULT_PORT))
        }
        Scheme::Cos => store.bucket.rsplit_once('-').is_some_and(|(name, app_id)| {
            name == uri.bucket && app_id.len() >= APP_ID_DIGITS_MIN && app_id.parse::<u64>().is_ok()
        }),
        Scheme::Local | Scheme::S3 | Scheme::Azure | Scheme::Gcs | Scheme::Oss | Scheme::Ofs | Scheme::Memory => false,
    }
}

/// Returns the path of `uri` below `store`, which is in the same bucket.
fn key_in<'a>(store: &StoreUri, uri: &'a StoreUri) -> Option<&'a str> {
    if store.base.is_empty() { Some(&uri.base) } else { meta::path_below(&store.base, &uri.base) }
}

/// Returns the highest directory above `uri` that contains no mounted store, or `uri` itself if it is local.
fn store_to_mount(stores: &[&MountedStore], uri: &StoreUri) -> StoreUri {
    let ends = std::iter::once(0).chain(uri.base.match_indices('/').map(|(index, _)| index));
    let mut ancestors = ends.map(|end| StoreUri { base: uri.base[..end].to_owned(), ..uri.clone() });
    let free = ancestors.find(|ancestor| stores.iter().all(|store| key_in(ancestor, &store.uri).is_none()));
    free.filter(|_| uri.scheme.is_remote()).unwrap_or_else(|| uri.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapped(location: &str) -> Result<String, String> {
        let mounts = [
            ("/srv", "/"),
            ("s3://b/lake", "/lake"),
            ("hdfs://nn:8020", "/hdfs"),
            ("cosn://lake-1250000000", "/cos"),
            ("cosn://lake-1250000001/both", "/other"),
            ("oss://lake", "/oss"),
            ("abfss://box@corp.dfs.core.windows.net", "/azure"),
        ];
        let store = |(uri, path)| MountedStore {
            uri: StoreUri::parse(uri).unwrap(),
            path: GfsPath::parse(path).unwrap(),
            properties: BTreeMap::new(),
        };
        to_path(&mounts.map(store), location).map(|path| path.to_string())
    }

    #[test]
    fn every_spelling_of_a_location_finds_its_namespace() {
        for (location, path) in [
            ("s3a://b/lake//t/h=10%3A00/", "/lake/t/h=10%3A00"),
            ("s3n://b/lake", "/lake"),
            ("hdfs://nn/t", "/hdfs/t"),
            ("cosn://lake/t", "/cos/t"),
            ("cos://lake-1250000001.cos.ap-guangzhou.myqcloud.com/both/t", "/other/t"),
            ("oss://lake.oss-cn-hangzhou-internal.aliyuncs.com/t", "/oss/t"),
            ("wasbs://box@corp.blob.core.windows.net/t", "/azure/t"),
            ("az://box/t", "/azure/t"),
            ("file:/srv/t", "/t"),
            ("/srv/a:b", "/a:b"),
            ("gfs://m1:9200,m2:9200/lake/t", "/lake/t"),
            ("gfs:/lake/t", "/lake/t"),
        ] {
            assert_eq!(mapped(location).unwrap(), path);
        }
    }

    #[test]
    fn a_bucket_of_another_account_or_service_is_not_matched() {
        for bucket in [
            "cosn://lake-1250000002",
            "oss://lake.cn-hangzhou.oss-dls.aliyuncs.com",
            "abfss://box@other.dfs.core.windows.net",
        ] {
            assert!(mapped(&format!("{bucket}/t")).unwrap_err().contains("outside every namespace"), "{bucket}");
        }
        assert!(mapped("cosn://lake/both/t").unwrap_err().contains("may be in /cos or in /other"));
    }

    #[test]
    fn an_unmounted_location_comes_with_the_command_that_mounts_it() {
        assert!(mapped("s3a://b/lakes/t").unwrap_err().ends_with("`goosefs ns create NAME s3://b/lakes`"));
        assert!(mapped("cosn://b/lake/t").unwrap_err().ends_with("`goosefs ns create NAME cosn://b`"));
        assert!(mapped("s3://b/lake/../t").is_err());
    }
}
