//! Classifies options written for GooseFS, Hadoop-COS, S3A or HDFS as honoured, ignored, refused or unknown.
//!
//! Tuning options of the Java connectors are accepted without effect, so existing configurations keep working. An
//! option that affects security is honoured or refused, never ignored.

use super::{Setting, WARMING, find, nearest};
use crate::uri::Scheme;

/// How a store treats a property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PropertyUse {
    Honoured,
    /// Accepted without effect. The caller should warn.
    NoEffect,
    /// An unsupported security option or an invalid value, with the message for the user.
    Refused(String),
    /// The name is misspelt, or is not an option of this kind of store.
    Unknown,
}

/// Where a credential comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CredentialSource {
    /// The mount's own secrets.
    Mount,
    Environment,
    /// The AWS profile that the mount selects.
    Profile,
    WebIdentity,
    /// The role of the virtual machine or container.
    Instance,
    DefaultChain,
    Anonymous,
}

/// An unsupported option whose name contains one of these is refused. Domains and access points choose where data goes.
const SECURITY_WORDS: &str = "accesskey access.key access.grants accesspoint account.key acl auth. authentication \
    cert credential custom.headers domain encrypt kerberos keytab kms oidc password protection proxy ranger role \
    secret secur signer signing .sse oauth .sas. ssl .sts tls token";
/// Tuning options that contain a security word.
const HARMLESS: [&str; 3] = ["ssl.channel.mode", "assumed.role.session.duration", "assumed.role.credentials.provider"];
/// Prefixes of the Java connectors' other options, after the connector's own prefix.
const TUNING: &str = "admin. attempts. audit. block bucket.probe buffer. bulk change.detection. checksum. client. \
    committer. connection. copy crc create. default.mode directory. downgrade. etag. executor. experimental. fast. \
    filestatus. flush impl input. intermediate. io_thread_pool list. max metadatastore. metrics. multiobjectdelete. \
    multipart. paging. performance. posix prefetch. read rename. request. retry. s3guard. select. short. socket. streaming. \
    support threads. tmp. traffic. trsf. upload use. user.agent vectored. \
    application.name. batch. delete_thread_pool glob. http.connect-timeout http.max. http.read-timeout implicit.dir. \
    outputstream.buffer. outputstream.pipe. outputstream.sync. project.id rewrite. status.parallel. working.dir";
/// Prefixes of options that have no effect and belong to no single connector.
const GENERAL: [&str; 4] = ["fs.AbstractFileSystem.", "fs.ofs.", "fs.emr.", "goosefs.underfs."];

/// Prefixes of the Hadoop options that the HDFS client reads.
const HDFS_CLIENT: [&str; 9] = [
    "dfs.nameservices",
    "dfs.ha.namenodes.",
    "dfs.namenode.rpc-address.",
    "dfs.client.failover.",
    "dfs.client.socket-timeout",
    "dfs.client.use.datanode.hostname",
    "dfs.client.block.write.replace-datanode-on-failure.",
    "dfs.data.transfer.protection",
    "hadoop.security.authentication",
];

/// Returns whether a property is passed to the HDFS client under its own name.
pub(crate) fn is_hdfs_client_option(name: &str) -> bool {
    HDFS_CLIENT.iter().any(|known| name == *known || (known.ends_with('.') && name.starts_with(known)))
}

/// Returns the prefixes under which a site file holds the options for a kind of store.
pub fn property_prefixes(scheme: Scheme) -> &'static [&'static str] {
    match scheme {
        Scheme::S3 => &["goosefs.underfs.s3.", "s3a.", "aws.", "fs.s3a."],
        Scheme::Cos => &["fs.cosn.", "goosefs.underfs.cos."],
        Scheme::Azure => &["fs.azure.", "goosefs.underfs.azure."],
        Scheme::Gcs => &["fs.gs.", "fs.gcs.", "goosefs.underfs.gcs."],
        Scheme::Oss => &["fs.oss."],
        Scheme::Hdfs => &["goosefs.underfs.hdfs.", "dfs.", "hadoop."],
        Scheme::Ofs => &["goosefs.underfs.ofs."],
        Scheme::Local | Scheme::Memory => &[],
    }
}

/// Classifies one property. [`crate::open`] accepts `Honoured` and `NoEffect`, and validates the values.
pub fn classify_property(scheme: Scheme, name: &str, value: &str) -> PropertyUse {
    if name == WARMING {
        return match value.trim().to_ascii_lowercase().as_str() {
            "" | "true" | "false" => PropertyUse::Honoured,
            _ => PropertyUse::Refused(format!("property {name} is {value:?}; it must be true or false")),
        };
    }
    if let Some(property) = find(name) {
        return match credential_sources(value) {
            _ if property.scheme != scheme => PropertyUse::Unknown,
            Err(reason) if property.setting == Setting::Providers => {
                PropertyUse::Refused(format!("property {name} {reason}"))
            }
            Ok(_) | Err(_) => PropertyUse::Honoured,
        };
    }
    if scheme == Scheme::Hdfs && is_hdfs_client_option(name) {
        return PropertyUse::Honoured;
    }
    let option = property_prefixes(scheme).iter().find_map(|prefix| name.strip_prefix(prefix));
    if option.is_none() && !GENERAL.iter().any(|prefix| name.starts_with(prefix)) {
        return PropertyUse::Unknown;
    }
    let lower = name.to_ascii_lowercase();
    if SECURITY_WORDS.split(' ').any(|word| lower.contains(word)) {
        let is_off = value.trim().is_empty() || value.trim().eq_ignore_ascii_case("false");
        if is_off || option.is_some_and(|option| HARMLESS.contains(&option)) {
            return PropertyUse::NoEffect;
        }
        let hint = nearest(scheme, name).map(|known| format!(" (the nearest is {known})")).unwrap_or_default();
        return PropertyUse::Refused(format!(
            "property {name} affects security and is not supported; remove it or use a supported property{hint}"
        ));
    }
    let is_tuning = |option: &str| TUNING.split(' ').any(|stem| option.starts_with(stem));
    let per_bucket = option.and_then(|option| Some(option.strip_prefix("bucket.")?.split_once('.')?.1));
    if option.is_none_or(is_tuning) || per_bucket.is_some_and(is_tuning) {
        PropertyUse::NoEffect
    } else {
        PropertyUse::Unknown
    }
}

/// Maps a comma-separated list of Java provider classes to sources. The error continues "property NAME ...".
pub(crate) fn credential_sources(classes: &str) -> Result<Vec<CredentialSource>, String> {
    const PACKAGES: [&str; 4] = ["org.apache.hadoop.", "com.amazonaws.", "software.amazon.", "com.qcloud."];
    let source = |class: &str| {
        let is_standard = PACKAGES.iter().any(|package| class.starts_with(package));
        let name = class.rsplit_once('.').filter(|_| is_standard).map_or(class, |(_, name)| name);
        Ok(match name.split_once("Credential").map_or("", |(kind, _)| kind) {
            "Simple" | "SimpleAWS" | "TemporaryAWS" | "Session" | "SessionToken" => CredentialSource::Mount,
            "EnvironmentVariable" => CredentialSource::Environment,
            "WebIdentityToken" | "WebIdentityTokenFile" | "OIDCRoleArn" => CredentialSource::WebIdentity,
            "CVMInstance" | "IAMInstance" | "InstanceProfile" | "EC2Container" => CredentialSource::Instance,
            "Default" | "DefaultAWS" => CredentialSource::DefaultChain,
            "Anonymous" | "AnonymousAWS" => CredentialSource::Anonymous,
            _ => {
                return Err(format!(
                    "names the unsupported provider {class:?}; use a provider for a fixed key, environment variables, \
                     a web identity or the instance role"
                ));
            }
        })
    };
    let classes = classes.split(',').map(str::trim).filter(|class| !class.is_empty());
    let sources = classes.map(source).collect::<Result<Vec<_>, _>>()?;
    if sources.len() > 1 && sources.contains(&CredentialSource::Anonymous) {
        return Err("combines the anonymous provider with others; name it alone or remove it".into());
    }
    Ok(sources)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(assignment: &str) -> PropertyUse {
        let (name, value) = assignment.split_once('=').expect("name=value");
        classify_property(if name.contains("cosn") { Scheme::Cos } else { Scheme::S3 }, name, value)
    }

    #[test]
    fn connector_tuning_options_have_no_effect() {
        for option in [
            "fs.cosn.impl=org.apache.hadoop.fs.CosFileSystem",
            "fs.AbstractFileSystem.cosn.impl=org.apache.hadoop.fs.CosN",
            "fs.cosn.block.size=134217728",
            "fs.cosn.read.ahead.queue.size=8",
            "fs.cosn.upload.buffer=mapped_disk",
            "fs.cosn.maxRetries=1",
            "fs.cosn.flush.enabled=false",
            "fs.s3a.connection.maximum=96",
            "fs.s3a.bucket.lake.committer.name=magic",
            "goosefs.underfs.s3.inherit.acl=false",
        ] {
            assert_eq!(classify(option), PropertyUse::NoEffect, "{option}");
        }
        assert_eq!(classify("fs.cosn.bucket.regoin=x"), PropertyUse::Unknown);
    }

    #[test]
    fn security_options_are_honoured_or_refused() {
        for option in [
            "fs.cosn.credentials.provider=org.apache.hadoop.fs.auth.SimpleCredentialProvider",
            "fs.cosn.credentials.provider=org.apache.hadoop.fs.auth.CVMInstanceCredentialsProvider",
            "fs.cosn.server-side-encryption.algorithm=SSE-COS",
            "fs.s3a.bucket.my.lake.encryption.algorithm=SSE-KMS",
        ] {
            assert_eq!(classify(option), PropertyUse::Honoured, "{option}");
        }
        for option in [
            "fs.cosn.credentials.provider=org.apache.hadoop.fs.auth.RangerCredentialsProvider",
            "fs.cosn.credentials.provider=com.example.SimpleCredentialProvider",
            "fs.cosn.client-side-encryption.enabled=true",
            "fs.cosn.server-side-encryption.algoritm=SSE-COS",
            "fs.s3a.assumed.role.arn=arn",
            "fs.s3a.bucket.lake.assumed.role.arn=arn",
            "goosefs.underfs.s3.inherit.acl=true",
        ] {
            assert!(matches!(classify(option), PropertyUse::Refused(_)), "{option}");
        }
    }
}
