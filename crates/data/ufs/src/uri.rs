//! Addresses of under stores.

use crate::error::{Failure, UfsError, Verb};
use crate::object::OBJECT_KEY_BYTES_MAX;
use std::fmt;
use std::path::PathBuf;

/// `PATH_MAX` of Linux, without the final NUL.
const LOCAL_PATH_BYTES_MAX: usize = 4095;
const AZURE_SCHEMES: [&str; 3] = ["abfss", "abfs", "az"];

/// The kind of store that an address refers to.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Scheme {
    /// `/dir` or `file:///dir`.
    Local,
    /// `s3://bucket/prefix`, also `s3a://`.
    S3,
    /// `cosn://bucket-appid/prefix`, also `cos://`.
    Cos,
    /// `abfss://container@account.dfs.core.windows.net/prefix`, also `abfs://` and `az://`. The account is optional.
    Azure,
    /// `gs://bucket/prefix`: Google Cloud Storage.
    Gcs,
    /// `oss://bucket/prefix`: Alibaba Cloud OSS.
    Oss,
    /// `hdfs://host:port/dir` or `hdfs://nameservice/dir`.
    Hdfs,
    /// `ofs://mount-point/dir`: CHDFS, through `chdfs-fuse`.
    Ofs,
    /// `mem://name`: an in-process store for tests.
    Memory,
}

impl Scheme {
    /// Returns whether the store is a service, not a directory or the memory of this host.
    pub fn is_remote(self) -> bool {
        !matches!(self, Scheme::Local | Scheme::Memory)
    }

    /// Returns whether the store is accessed through a file system that this host has mounted.
    pub fn is_host_file_system(self) -> bool {
        matches!(self, Scheme::Local | Scheme::Ofs)
    }

    /// Returns whether the store keeps owners and modes of its own, as [`crate::Capabilities::modes`] does once it is
    /// open.
    pub fn has_modes(self) -> bool {
        matches!(self, Scheme::Local | Scheme::Hdfs | Scheme::Ofs)
    }

    /// Returns the length from which the store may copy the base of an append.
    pub fn copied_prefix_bytes_min(self) -> u64 {
        if self == Scheme::Local { 0 } else { crate::COPIED_PREFIX_BYTES_MIN }
    }

    /// Returns whether release 0.3.0 can open the store.
    pub fn is_in_release_0_3(self) -> bool {
        !matches!(self, Scheme::Azure | Scheme::Gcs | Scheme::Oss)
    }

    /// Returns the canonical URI scheme.
    pub fn name(self) -> &'static str {
        match self {
            Scheme::Local => "file",
            Scheme::S3 => "s3",
            Scheme::Cos => "cosn",
            Scheme::Azure => "abfss",
            Scheme::Gcs => "gs",
            Scheme::Oss => "oss",
            Scheme::Hdfs => "hdfs",
            Scheme::Ofs => "ofs",
            Scheme::Memory => "mem",
        }
    }
}

/// A validated store address: scheme, bucket (or name) and base path.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct StoreUri {
    pub scheme: Scheme,
    /// Empty for local directories. For HDFS, the NameNode's `host:port` or a nameservice. For Azure, `container` or
    /// `container@host`.
    pub bucket: String,
    /// The path below the bucket, without leading or trailing slashes. For local directories, the absolute path.
    pub base: String,
}

impl StoreUri {
    /// The address that is recorded for `/` in a cluster without a root store. It is empty, and is mounted read-only.
    pub const NONE: &str = "mem://none";

    /// Parses an address. An address that contains a credential is rejected, and the error does not repeat it.
    pub fn parse(text: &str) -> Result<StoreUri, UfsError> {
        let (scheme, rest) = match text.split_once("://") {
            Some((scheme, rest)) => (scheme, rest),
            None if text.starts_with('/') => ("file", text),
            None => {
                return Err(invalid_uri(text, "expected an absolute path, or a URI such as s3://bucket/prefix"));
            }
        };
        let authority = rest.split('/').next().unwrap_or("");
        if matches!(scheme, "wasb" | "wasbs") {
            return Err(invalid_uri(
                scheme,
                "use abfss://CONTAINER@ACCOUNT.dfs.core.windows.net for the same container",
            ));
        }
        let is_azure = AZURE_SCHEMES.contains(&scheme);
        let has_credential = if is_azure {
            authority.contains(':') || rest.contains("?sig=") || rest.contains("&sig=")
        } else {
            authority.contains('@')
        };
        if has_credential {
            return Err(invalid_uri(scheme, "an address must not contain a credential; pass it as a secret property"));
        }
        let scheme = match scheme {
            "file" => Scheme::Local,
            "s3" | "s3a" => Scheme::S3,
            "cosn" | "cos" => Scheme::Cos,
            _ if is_azure => Scheme::Azure,
            "gs" => Scheme::Gcs,
            "oss" => Scheme::Oss,
            "hdfs" => Scheme::Hdfs,
            "ofs" => Scheme::Ofs,
            "mem" => Scheme::Memory,
            _ => {
                return Err(invalid_uri(
                    text,
                    "known schemes are file, s3 (s3a), cosn (cos), abfss (abfs, az), gs, oss, hdfs, ofs and mem",
                ));
            }
        };
        if scheme == Scheme::Local {
            if !rest.starts_with('/') {
                return Err(invalid_uri(text, "a local directory must be absolute: file:///dir"));
            }
            let base = normalize_path(text, rest)?;
            return Ok(StoreUri { scheme, bucket: String::new(), base: format!("/{base}") });
        }
        let (authority_kind, name) = match (scheme, authority.split_once(':')) {
            (Scheme::Hdfs, Some((_, port))) if !is_port(port) => {
                return Err(invalid_uri(text, "the port must be a number from 1 to 65535"));
            }
            (Scheme::Hdfs, split) => ("host", split.map_or(authority, |(host, _)| host)),
            (Scheme::Azure, _) => match authority.split_once('@') {
                Some((_, host)) if !is_account_host(host) => {
                    return Err(invalid_uri(text, "expected abfss://CONTAINER@ACCOUNT.dfs.core.windows.net"));
                }
                split => ("container", split.map_or(authority, |(container, _)| container)),
            },
            (Scheme::Ofs, _) => ("host", authority),
            (Scheme::Local | Scheme::S3 | Scheme::Cos | Scheme::Gcs | Scheme::Oss | Scheme::Memory, _) => {
                ("bucket", authority)
            }
        };
        if name.is_empty() {
            return Err(invalid_uri(text, &format!("the {authority_kind} is missing")));
        }
        if scheme == Scheme::S3 && name.starts_with("arn:") {
            return Err(invalid_uri(
                text,
                "an ARN is not supported; use the access point's alias as the bucket's name",
            ));
        }
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)) {
            return Err(invalid_uri(
                text,
                &format!("a {authority_kind} name may contain only letters, digits, '-', '.' and '_'"),
            ));
        }
        Ok(StoreUri { scheme, bucket: authority.to_owned(), base: normalize_path(text, &rest[authority.len()..])? })
    }

    /// Returns the directory that `address` names, if it is a local store.
    pub fn local_directory(address: &str) -> Option<PathBuf> {
        StoreUri::parse(address).ok().filter(|uri| uri.scheme == Scheme::Local).map(|uri| PathBuf::from(uri.base))
    }

    /// Returns the name of the bucket, or of the Azure container.
    pub fn bucket_name(&self) -> &str {
        self.bucket.split_once('@').map_or(self.bucket.as_str(), |(container, _)| container)
    }

    /// Returns the host of the Azure storage account, if the address names one.
    pub(crate) fn account_host(&self) -> Option<&str> {
        self.bucket.split_once('@').map(|(_, host)| host)
    }

    pub(crate) fn account(&self) -> Option<&str> {
        self.account_host()?.split('.').next()
    }

    /// Returns the longest key that the store at `address` can hold, in bytes, if `key_bytes` exceeds that. Parses the
    /// address only for a long key.
    pub fn exceeded_key_limit(address: &str, key_bytes: usize) -> Option<usize> {
        if address.len() + key_bytes < OBJECT_KEY_BYTES_MAX {
            return None;
        }
        let StoreUri { scheme, base, .. } = StoreUri::parse(address).ok()?;
        let limit = match scheme {
            Scheme::S3 | Scheme::Cos | Scheme::Gcs | Scheme::Oss | Scheme::Azure if base.is_empty() => {
                OBJECT_KEY_BYTES_MAX
            }
            Scheme::S3 | Scheme::Cos | Scheme::Gcs | Scheme::Oss | Scheme::Azure => {
                OBJECT_KEY_BYTES_MAX.saturating_sub(base.len() + 1)
            }
            Scheme::Local => LOCAL_PATH_BYTES_MAX.saturating_sub(base.trim_end_matches('/').len() + 1),
            Scheme::Hdfs | Scheme::Ofs | Scheme::Memory => return None,
        };
        (key_bytes > limit).then_some(limit)
    }
}

fn is_account_host(host: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    host.contains('.') && host.split('.').all(is_label)
}

fn is_port(text: &str) -> bool {
    text.parse::<u16>().is_ok_and(|port| port > 0 && port.to_string() == text)
}

/// Validates each component of `path`, and trims its leading and trailing slashes.
fn normalize_path(text: &str, path: &str) -> Result<String, UfsError> {
    let trimmed = path.trim_matches('/');
    let is_bad = |part: &str| part.is_empty() || part == "." || part == ".." || part.contains('\0');
    if !trimmed.is_empty() && trimmed.split('/').any(is_bad) {
        return Err(invalid_uri(text, "its path contains an empty component, '.', '..' or NUL"));
    }
    Ok(trimmed.to_owned())
}

fn invalid_uri(text: &str, reason: &str) -> UfsError {
    let shown = without_credential(text).chars().take(200).collect::<String>().escape_debug().to_string();
    UfsError::new(Verb::Open, shown, None, Failure::BadSetting { words: reason.to_owned() })
}

/// Omits a query, and a user with a password. A password with a slash makes an address invalid for another reason.
fn without_credential(text: &str) -> String {
    let (scheme, rest) = text.split_at(text.find("://").map_or(0, |at| at + "://".len()));
    let address = match rest.rsplit_once('@') {
        Some((user, host)) if user.contains(':') => format!("{scheme}***@{host}"),
        _ => text.to_owned(),
    };
    match address.split_once('?') {
        Some((before_query, _)) => format!("{before_query}?***"),
        None => address,
    }
}

impl fmt::Display for StoreUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme.name(), self.bucket)?;
        let slash = if self.scheme == Scheme::Local || self.base.is_empty() { "" } else { "/" };
        write!(f, "{slash}{}", self.base)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_limit_accounts_for_the_base() {
        for (address, limit) in [("s3://b", 1024), ("cosn://b-1/base/", 1019), ("/", 4094), ("file:///data", 4089)] {
            assert_eq!(StoreUri::exceeded_key_limit(address, limit), None, "{address}");
            assert_eq!(StoreUri::exceeded_key_limit(address, limit + 1), Some(limit), "{address}");
        }
        assert_eq!(StoreUri::exceeded_key_limit("hdfs://host:1/base", 4096), None);
    }

    #[test]
    fn uris_are_parsed_and_normalized() {
        let normalized =
            |text: &str| StoreUri::parse(text).map(|uri| uri.to_string()).map_err(|error| error.to_string());
        assert_eq!(normalized("/data/x/").as_deref(), Ok("file:///data/x"));
        assert_eq!(normalized("file:///data").as_deref(), Ok("file:///data"));
        assert_eq!(normalized("s3a://b/p/q/").as_deref(), Ok("s3://b/p/q"));
        assert_eq!(normalized("cos://b-125/").as_deref(), Ok("cosn://b-125"));
        assert_eq!(normalized("hdfs://name-node:8020/a/").as_deref(), Ok("hdfs://name-node:8020/a"));
        assert_eq!(normalized("abfs://c@a.dfs.test/p/").as_deref(), Ok("abfss://c@a.dfs.test/p"));
        assert!(["az://c@a", "az://@a.test", "az://c@a@b.test"].iter().all(|text| normalized(text).is_err()));
        for invalid in ["hdfs:///a", "hdfs://:1/a", "hdfs://n:0", "hdfs://n:x", "hdfs://n:+1", "s3://b:1"] {
            assert!(normalized(invalid).is_err(), "{invalid} was accepted");
        }
        for invalid in
            ["data", "ftp://x/y", "s3:///x", "s3://b/a//b", "s3://b/../c", "file://x", "s3://b?x=1/", "s3://"]
        {
            assert!(normalized(invalid).is_err(), "{invalid} was accepted");
        }
    }

    #[test]
    fn credential_in_uri_is_rejected_and_not_echoed() {
        let error = StoreUri::parse("s3://AKIAX:topsecret@bucket/p").expect_err("refused").to_string();
        assert!(error.contains("secret property"), "{error}");
        assert!(!error.contains("AKIAX") && !error.contains("topsecret"), "{error}");
        for address in ["s3://AKIAX:topsecret/1@bucket", "AKIAX:topsecret@bucket", "https://host/c?sig=topsecret"] {
            let error = StoreUri::parse(address).expect_err("refused").to_string();
            assert!(!error.contains("topsecret"), "{error}");
        }
    }

    #[test]
    fn fuzz_store_uri() {
        let samples = ["s3://b/p/q", "cosn://b-125", "file:///data", "/data/x/", "mem://x", "hdfs://n:8020/a"];
        testkit::fuzz::fuzz("store_uri", &samples.map(|text| text.as_bytes().to_vec()), |bytes| {
            let Ok(uri) = StoreUri::parse(&String::from_utf8_lossy(bytes)) else { return };
            assert_eq!(
                StoreUri::parse(&uri.to_string()).ok().as_ref(),
                Some(&uri),
                "a displayed URI parses to the same value"
            );
        });
    }
}
