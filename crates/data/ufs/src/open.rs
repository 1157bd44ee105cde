//! Opens an under store from its URI and properties.

use crate::error::UfsError;
use crate::hdfs::HdfsStore;
use crate::local::LocalStore;
use crate::memory::MemoryStore;
use crate::object::{CosOptions, ObjectStore, S3Options};
use crate::property::Properties;
use crate::store::UnderStore;
use crate::uri::{Scheme, StoreUri};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use types::Secret;

/// Opens the store at `uri`, without retries or deadlines (see [`crate::Layered`]). Sends no request; use
/// [`UnderStore::check`] to verify access.
///
/// A credential may come from `secrets` or `properties`, and `secrets` takes precedence. Without one, the store uses
/// the environment and the provider's credential chain. Errors: an invalid address or property.
pub fn open(
    uri: &str,
    properties: &BTreeMap<String, String>,
    secrets: &BTreeMap<String, Secret>,
) -> Result<Arc<dyn UnderStore>, UfsError> {
    let uri = StoreUri::parse(uri)?;
    let properties = Properties::check(&uri, properties, secrets)?;
    Ok(match uri.scheme {
        Scheme::Local => Arc::new(LocalStore::new(Path::new(&uri.base))),
        Scheme::Memory => MemoryStore::named(&uri),
        Scheme::S3 => Arc::new(ObjectStore::s3(S3Options::from_properties(&properties)?)?),
        Scheme::Cos => Arc::new(ObjectStore::cos(CosOptions::from_properties(&properties)?)?),
        Scheme::Azure => Arc::new(ObjectStore::azure(&properties)?),
        Scheme::Gcs => Arc::new(ObjectStore::gcs(&properties)?),
        Scheme::Oss => Arc::new(ObjectStore::oss(&properties)?),
        Scheme::Hdfs => Arc::new(HdfsStore::open(&properties)?),
        Scheme::Ofs => Arc::new(LocalStore::chdfs(&properties)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn try_open(uri: &str, properties: &[(&str, &str)], secrets: &[(&str, &str)]) -> Result<String, String> {
        let properties = properties.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        let secrets = secrets.iter().map(|(k, v)| (k.to_string(), Secret::new(*v))).collect();
        open(uri, &properties, &secrets).map(|store| store.uri().to_owned()).map_err(|error| error.to_string())
    }

    #[test]
    fn each_scheme_opens_its_store() {
        let s3 = [("goosefs.underfs.s3.endpoint", "http://127.0.0.1:9"), ("goosefs.underfs.s3.region", "r")];
        assert_eq!(try_open("s3a://b/p/", &s3, &[]).as_deref(), Ok("s3://b/p"));
        assert_eq!(try_open("cos://b-1/p", &[("fs.cosn.bucket.region", "ap-x")], &[]).as_deref(), Ok("cosn://b-1/p"));
        assert_eq!(try_open("hdfs://127.0.0.1:9/p/", &[], &[]).as_deref(), Ok("hdfs://127.0.0.1:9/p"));
        assert_eq!(try_open("/tmp", &[], &[]).as_deref(), Ok("file:///tmp"));
        assert_eq!(try_open("mem://open-test", &[], &[]).as_deref(), Ok("mem://open-test"));
    }

    #[test]
    fn invalid_settings_are_rejected_with_an_explanation() {
        let check = |uri, properties: &[(&str, &str)], secrets: &[(&str, &str)], expected: &str| {
            let error = try_open(uri, properties, secrets).expect_err("refused");
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("hush"), "{error}");
        };
        check("hdfs://no-such-nameservice", &[], &[], "add the NameNode's port");
        check("hdfs://n:1", &[("goosefs.underfs.hdfs.keytab.file", "/k")], &[], "kerberos.principal is required");
        check("hdfs://n:1", &[("hadoop.rpc.protection", "privacy")], &[], "affects security");
        check("ofs://f4-x.chdfs.example/p", &[], &[], "goosefs.underfs.ofs.fuse.dir must be the absolute path");
        check("cosn://b-1", &[], &[], "fs.cosn.bucket.region");
        check(
            "s3://b",
            &[("goosefs.underfs.s3.region", "r")],
            &[("aws.accessKeyId", "hush")],
            "the credential is incomplete",
        );
        check(
            "s3://b",
            &[("goosefs.underfs.s3.region", "r")],
            &[("aws.sessionToken", "hush")],
            "the credential is incomplete",
        );
        check("s3://b", &[("goosefs.underfs.s3.disable.dns.buckets", "yes")], &[], "true or false");
        check("s3://b", &[("goosefs.underfs.s3.endpoint", "http://")], &[], "endpoint");
        check("s3://b", &[("fs.s3a.encryption.algorithm", "CSE-KMS")], &[], "not supported");
        check("s3://b", &[("fs.s3a.encryption.algorithm", "SSE-C")], &[("fs.s3a.encryption.key", "hush")], "256-bit");
        check("s3://b", &[], &[("fs.s3a.encryption.key", "hush")], "requires the algorithm");
        check(
            "cosn://b-1",
            &[("fs.cosn.bucket.endpoint_suffix", "http://x"), ("fs.cosn.useHttps", "true")],
            &[],
            "is true",
        );
        check("s3://b", &[], &[("s3a.secret", "hush")], "the nearest is s3a.secretKey");
    }
}
