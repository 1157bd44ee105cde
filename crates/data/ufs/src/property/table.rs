//! The mount properties that take effect, under their GooseFS, S3A, Hadoop-COS and HDFS names.

use crate::uri::Scheme::{self, Azure, Cos, Gcs, Hdfs, Ofs, Oss, S3};

/// The value that one or more property names set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Setting {
    Endpoint,
    Region,
    PathStyle,
    Https,
    AppId,
    KeyId,
    Key,
    KeyFile,
    Token,
    Providers,
    Profile,
    Anonymous,
    RequesterPays,
    Encrypt,
    Encryption,
    EncryptionKey,
    EncryptionContext,
    Acl,
    StorageClass,
    PartSize,
    PartsInFlight,
    ProxyHost,
    ProxyPort,
    ProxyUser,
    ProxyPassword,
    ConfFiles,
    User,
    Principal,
    Keytab,
    TicketCache,
    Replication,
    BlockSize,
    FuseDir,
    Accelerated,
    Account,
    SasToken,
}

/// One property of a kind of store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Property {
    pub name: &'static str,
    pub scheme: Scheme,
    /// The value is a credential: keep it as a [`types::Secret`] and never print it.
    pub is_secret: bool,
    /// Description for the manual.
    pub meaning: &'static str,
    pub(super) setting: Setting,
}

const fn row(scheme: Scheme, setting: Setting, name: &'static str, meaning: &'static str) -> Property {
    let is_secret = matches!(
        setting,
        Setting::KeyId
            | Setting::Key
            | Setting::Token
            | Setting::SasToken
            | Setting::EncryptionKey
            | Setting::ProxyPassword
    );
    Property { name, scheme, is_secret, meaning, setting }
}

pub(crate) const S3_PROFILE: &str = "goosefs.underfs.s3.profile";
pub(super) const AZURE_ACCOUNT: &str = "goosefs.underfs.azure.account";

/// If several names of one setting are given, the first in this table wins.
pub(super) const PROPERTIES: &[Property] = &[
    row(
        S3,
        Setting::Endpoint,
        "goosefs.underfs.s3.endpoint",
        "Address of the S3 service. Default: the endpoint in the master's AWS settings, or else Amazon's.",
    ),
    row(S3, Setting::Endpoint, "fs.s3a.endpoint", "Alias of goosefs.underfs.s3.endpoint."),
    row(
        S3,
        Setting::Region,
        "goosefs.underfs.s3.region",
        "Region that requests are signed for. Default: us-east-1 if an endpoint is given.",
    ),
    row(S3, Setting::Region, "goosefs.underfs.s3.endpoint.region", "Alias of goosefs.underfs.s3.region."),
    row(S3, Setting::Region, "fs.s3a.endpoint.region", "Alias of goosefs.underfs.s3.region."),
    row(
        S3,
        Setting::PathStyle,
        "goosefs.underfs.s3.disable.dns.buckets",
        "Put the bucket in the URL path. Default: true for IP addresses, localhost and bucket names with dots.",
    ),
    row(S3, Setting::PathStyle, "fs.s3a.path.style.access", "Alias of goosefs.underfs.s3.disable.dns.buckets."),
    row(
        S3,
        Setting::Https,
        "goosefs.underfs.s3.secure.http.enabled",
        "Use HTTPS if the endpoint has no scheme. Default: true.",
    ),
    row(S3, Setting::Https, "fs.s3a.connection.ssl.enabled", "Alias of goosefs.underfs.s3.secure.http.enabled."),
    row(S3, Setting::KeyId, "s3a.accessKeyId", "Access key id. Default: the AWS credential chain."),
    row(S3, Setting::KeyId, "aws.accessKeyId", "Alias of s3a.accessKeyId."),
    row(S3, Setting::KeyId, "fs.s3a.access.key", "Alias of s3a.accessKeyId."),
    row(S3, Setting::Key, "s3a.secretKey", "Secret access key."),
    row(S3, Setting::Key, "aws.secretKey", "Alias of s3a.secretKey."),
    row(S3, Setting::Key, "fs.s3a.secret.key", "Alias of s3a.secretKey."),
    row(S3, Setting::Token, "s3a.sessionToken", "Session token of a temporary credential."),
    row(S3, Setting::Token, "aws.sessionToken", "Alias of s3a.sessionToken."),
    row(S3, Setting::Token, "fs.s3a.session.token", "Alias of s3a.sessionToken."),
    row(S3, Setting::Providers, "fs.s3a.aws.credentials.provider", "Credential provider classes to try, in order."),
    row(S3, Setting::Profile, S3_PROFILE, "Profile in each server's AWS files. It overrides keys in the environment."),
    row(S3, Setting::Anonymous, "goosefs.underfs.s3.anonymous", "Send unsigned requests, for a public bucket."),
    row(
        S3,
        Setting::RequesterPays,
        "goosefs.underfs.s3.requester.pays",
        "Accept the charges of a requester-pays bucket.",
    ),
    row(S3, Setting::RequesterPays, "fs.s3a.requester.pays.enabled", "Alias of goosefs.underfs.s3.requester.pays."),
    row(S3, Setting::Encrypt, "goosefs.underfs.s3.server.side.encryption.enabled", "Encrypt new objects with SSE-S3."),
    row(S3, Setting::Encryption, "fs.s3a.encryption.algorithm", "AES256, SSE-KMS, DSSE-KMS or SSE-C."),
    row(S3, Setting::Encryption, "fs.s3a.server-side-encryption-algorithm", "Alias of fs.s3a.encryption.algorithm."),
    row(S3, Setting::EncryptionKey, "fs.s3a.encryption.key", "KMS key id, or the SSE-C key in base 64."),
    row(S3, Setting::EncryptionKey, "fs.s3a.server-side-encryption.key", "Alias of fs.s3a.encryption.key."),
    row(S3, Setting::Acl, "fs.s3a.acl.default", "Canned ACL of new and renamed objects."),
    row(S3, Setting::StorageClass, "fs.s3a.create.storage.class", "Storage class of new objects."),
    row(S3, Setting::PartSize, "fs.s3a.multipart.size", "Initial size of upload parts. Default: 8MB."),
    row(S3, Setting::PartSize, "goosefs.underfs.s3.streaming.upload.partition.size", "Alias of fs.s3a.multipart.size."),
    row(S3, Setting::PartsInFlight, "fs.s3a.fast.upload.active.blocks", "Concurrent parts per upload or copy."),
    row(S3, Setting::ProxyHost, "goosefs.underfs.s3.proxy.host", "Host of an HTTP proxy."),
    row(S3, Setting::ProxyHost, "fs.s3a.proxy.host", "Alias of goosefs.underfs.s3.proxy.host."),
    row(S3, Setting::ProxyPort, "goosefs.underfs.s3.proxy.port", "Port of the proxy."),
    row(S3, Setting::ProxyPort, "fs.s3a.proxy.port", "Alias of goosefs.underfs.s3.proxy.port."),
    row(S3, Setting::ProxyUser, "fs.s3a.proxy.username", "User name for the proxy."),
    row(S3, Setting::ProxyPassword, "fs.s3a.proxy.password", "Password for the proxy."),
    row(
        Cos,
        Setting::Region,
        "fs.cosn.bucket.region",
        "Region, such as ap-guangzhou. Required without an endpoint suffix.",
    ),
    row(Cos, Setting::Region, "fs.cosn.userinfo.region", "Alias of fs.cosn.bucket.region."),
    row(
        Cos,
        Setting::Endpoint,
        "fs.cosn.bucket.endpoint_suffix",
        "Host that follows the bucket name. Default: cos.<region>.myqcloud.com.",
    ),
    row(Cos, Setting::Endpoint, "fs.cosn.userinfo.endpoint_suffix", "Alias of fs.cosn.bucket.endpoint_suffix."),
    row(Cos, Setting::Https, "fs.cosn.useHttps", "Use HTTPS if the endpoint has no scheme. Default: true."),
    row(Cos, Setting::AppId, "fs.cosn.userinfo.appid", "Account number, appended to a bucket name that lacks it."),
    row(
        Cos,
        Setting::KeyId,
        "fs.cosn.userinfo.secretId",
        "SecretId. Default: the environment, then the TKE pod role, then the CVM role.",
    ),
    row(Cos, Setting::Key, "fs.cosn.userinfo.secretKey", "SecretKey."),
    row(Cos, Setting::Token, "fs.cosn.userinfo.sessionToken", "Session token of a temporary credential."),
    row(Cos, Setting::Providers, "fs.cosn.credentials.provider", "Credential provider classes to try, in order."),
    row(Cos, Setting::Encryption, "fs.cosn.server-side-encryption.algorithm", "SSE-COS, SSE-KMS or SSE-C."),
    row(Cos, Setting::EncryptionKey, "fs.cosn.server-side-encryption.key", "KMS key id, or the SSE-C key in base 64."),
    row(Cos, Setting::EncryptionContext, "fs.cosn.server-side-encryption.context", "KMS encryption context, as JSON."),
    row(Cos, Setting::StorageClass, "fs.cosn.storage.class", "Storage class of new objects."),
    row(Cos, Setting::PartSize, "fs.cosn.upload.part.size", "Initial size of upload parts. Default: 8MB."),
    row(Cos, Setting::PartsInFlight, "fs.cosn.upload_thread_pool", "Concurrent parts per upload or copy."),
    row(Cos, Setting::ProxyHost, "fs.cosn.http.proxy.ip", "Host of an HTTP proxy."),
    row(Cos, Setting::ProxyPort, "fs.cosn.http.proxy.port", "Port of the proxy."),
    row(Cos, Setting::ProxyUser, "fs.cosn.http.proxy.username", "User name for the proxy."),
    row(Cos, Setting::ProxyPassword, "fs.cosn.http.proxy.password", "Password for the proxy."),
    row(
        Cos,
        Setting::Accelerated,
        "goosefs.underfs.cos.metadata.acceleration",
        "Whether the bucket is metadata-accelerated. Default: detected with HeadBucket.",
    ),
    row(Gcs, Setting::Endpoint, "fs.gs.storage.root.url", "Address of the service. Default: storage.googleapis.com."),
    row(
        Gcs,
        Setting::KeyFile,
        "fs.gs.auth.service.account.json.keyfile",
        "Path of a credential file on each server. Default: application default credentials.",
    ),
    row(Gcs, Setting::KeyId, "fs.gcs.accessKeyId", "Access id of an HMAC key."),
    row(Gcs, Setting::Key, "fs.gcs.secretAccessKey", "Secret of an HMAC key."),
    row(Gcs, Setting::Anonymous, "goosefs.underfs.gcs.anonymous", "Send unsigned requests, for a public bucket."),
    row(Gcs, Setting::StorageClass, "goosefs.underfs.gcs.storage.class", "Storage class of new objects."),
    row(Gcs, Setting::PartSize, "fs.gs.outputstream.upload.chunk.size", "Initial size of upload parts. Default: 8MB."),
    row(Oss, Setting::Region, "fs.oss.region", "Region, such as cn-hangzhou. Default: that of the endpoint."),
    row(Oss, Setting::Endpoint, "fs.oss.endpoint", "Address of the service. Default: oss-<region>.aliyuncs.com."),
    row(
        Oss,
        Setting::Https,
        "fs.oss.connection.secure.enabled",
        "Use HTTPS if the endpoint has no scheme. Default: true.",
    ),
    row(Oss, Setting::KeyId, "fs.oss.accessKeyId", "Access key id. Default: the environment, then a RAM role."),
    row(Oss, Setting::Key, "fs.oss.accessKeySecret", "Access key secret."),
    row(Oss, Setting::Token, "fs.oss.securityToken", "Security token of a temporary credential."),
    row(Oss, Setting::Encryption, "fs.oss.server-side-encryption-algorithm", "AES256 or KMS."),
    row(Oss, Setting::EncryptionKey, "fs.oss.server-side-encryption-key-id", "KMS key id."),
    row(Oss, Setting::PartSize, "fs.oss.multipart.upload.size", "Initial size of upload parts. Default: 8MB."),
    row(Oss, Setting::PartsInFlight, "fs.oss.upload.active.blocks", "Concurrent parts per upload or copy."),
    row(Oss, Setting::ProxyHost, "fs.oss.proxy.host", "Host of an HTTP proxy."),
    row(Oss, Setting::ProxyPort, "fs.oss.proxy.port", "Port of the proxy."),
    row(Oss, Setting::ProxyUser, "fs.oss.proxy.username", "User name for the proxy."),
    row(Oss, Setting::ProxyPassword, "fs.oss.proxy.password", "Password for the proxy."),
    row(Azure, Setting::Account, AZURE_ACCOUNT, "Storage account, if the address names none."),
    row(Azure, Setting::Endpoint, "goosefs.underfs.azure.endpoint", "URL of the account's blob service."),
    row(Azure, Setting::Key, "fs.azure.account.key", "Account key. Default: workload, then managed identity."),
    row(Azure, Setting::SasToken, "fs.azure.sas.fixed.token", "SAS token, instead of an account key."),
    row(
        Azure,
        Setting::Accelerated,
        "fs.azure.account.hns.enabled",
        "Whether the account has a hierarchical namespace. Default: detected.",
    ),
    row(Azure, Setting::PartSize, "fs.azure.write.request.size", "Initial size of blocks. Default: 8MB."),
    row(Azure, Setting::PartsInFlight, "fs.azure.write.max.concurrent.requests", "Concurrent blocks per upload."),
    row(Azure, Setting::ProxyHost, "goosefs.underfs.azure.proxy.host", "Host of an HTTP proxy."),
    row(Azure, Setting::ProxyPort, "goosefs.underfs.azure.proxy.port", "Port of the proxy."),
    row(Ofs, Setting::FuseDir, "goosefs.underfs.ofs.fuse.dir", "Directory at which chdfs-fuse mounts the file system."),
    row(
        Hdfs,
        Setting::ConfFiles,
        "goosefs.underfs.hdfs.configuration",
        "Directory of core-site.xml and hdfs-site.xml, or those files separated by a colon. Default: $HADOOP_CONF_DIR.",
    ),
    row(
        Hdfs,
        Setting::User,
        "goosefs.underfs.hdfs.user",
        "User to act as. Default: $HADOOP_USER_NAME, then the server's account.",
    ),
    row(
        Hdfs,
        Setting::Principal,
        "goosefs.underfs.hdfs.kerberos.principal",
        "Kerberos principal. Default: that of the default ticket cache.",
    ),
    row(
        Hdfs,
        Setting::TicketCache,
        "goosefs.underfs.hdfs.ticket.cache",
        "Kerberos ticket cache. Default: $KRB5CCNAME.",
    ),
    row(Hdfs, Setting::Keytab, "goosefs.underfs.hdfs.keytab.file", "Keytab from which tickets are obtained."),
    row(Hdfs, Setting::Replication, "dfs.replication", "Replication of new files. Default: the NameNode's."),
    row(Hdfs, Setting::BlockSize, "dfs.blocksize", "Block size of new files. Default: the NameNode's."),
];
