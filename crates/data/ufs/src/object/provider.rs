//! The providers of S3-like stores. Everything that depends on the vendor is a field of [`Provider`].
//!
//! A provider gives the defaults. A bucket adds the quirks that its responses reveal; see [`Bucket::learn`].

use super::Bucket;
use super::request::Head;
use super::s3::host_of;
use super::transport::text;
use crate::uri::Scheme;
use http::header::SERVER;
use http::{HeaderMap, HeaderName};
use types::{Endpoint, Quirk, Quirks};

/// One vendor's variant of the S3 protocol, and the behaviour that the vendor documents.
#[derive(Debug)]
pub(super) struct Provider {
    pub protocol: Protocol,
    pub header_prefix: &'static str,
    pub quirks: Quirks,
    /// The header that makes a write fail if the object exists.
    pub if_absent: Header,
    /// A write depends on a version through its generation number instead of its ETag.
    pub guards_by_generation: bool,
    /// The vendor promises to enforce every condition. Other servers may accept one and ignore it.
    pub enforces_conditions: bool,
    /// The vendor promises that a listing shows all earlier writes and deletes.
    pub has_current_listings: bool,
    /// The vendor promises to list keys in byte order. The order of other servers is tested.
    pub lists_in_byte_order: bool,
    /// Listings use ListObjectsV2. Otherwise they use `marker`.
    pub has_list_v2: bool,
    /// Some buckets have real directories, and cannot be listed recursively.
    pub has_accelerated_buckets: bool,
    /// Some buckets keep folders beside their objects; see [`super::gcs::folders`].
    pub has_folders: bool,
    /// Objects of the class `ARCHIVE` can be read without a restore.
    pub has_online_archive: bool,
    /// Uploads may carry `x-amz-checksum-crc32c`.
    pub accepts_crc32c: bool,
    /// Uploads and their responses carry a CRC32C in the vendor's `hash` header.
    pub has_hash_header: bool,
    pub has_tags: bool,
    pub bulk_delete: BulkDelete,
    /// Responses carry the CRC-64 of the whole object.
    pub reports_crc64: bool,
    /// A read that does not accept gzip gets a compressed object decompressed.
    pub decompresses_objects: bool,
    /// The vendor promises to accept parts of different sizes in one upload.
    pub accepts_uneven_parts: bool,
    pub part_bytes_min: u64,
    pub part_bytes_max: u64,
    /// The largest object that one request copies.
    pub copy_bytes_max: u64,
    /// A copy names the bucket of its source by its host.
    pub copies_by_host: bool,
    /// The value of a copy's metadata or tagging directive that replaces the source's.
    pub replace_directive: &'static str,
    /// The completion of an upload repeats the SSE-C headers.
    pub completes_with_customer_key: bool,
    /// The values of the `server-side-encryption` header for SSE-KMS and DSSE-KMS.
    pub kms_algorithm: Option<&'static str>,
    pub dual_kms_algorithm: Option<&'static str>,
    /// The suffix of the header that names a KMS key.
    pub kms_key_header: &'static str,
}

#[derive(Debug)]
pub(super) struct Header {
    pub name: &'static str,
    pub value: &'static str,
}

/// The form of listings, multipart uploads, copies and bulk deletes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protocol {
    S3,
    /// Azure's; see [`super::azure`].
    Blob,
}

/// How a store reports the outcome of DeleteObjects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BulkDelete {
    ListsFailures,
    /// Only a verbose response has a body, which omits the objects that remain.
    ListsSuccesses,
    Unsupported,
}

/// The quirks of a store whose writes and deletes cannot depend on a version.
const NO_IF_MATCH: Quirks = Quirks::NONE
    .with(Quirk::NoPutIfMatch)
    .with(Quirk::NoCompleteIfMatch)
    .with(Quirk::NoCopyIfMatch)
    .with(Quirk::NoDeleteIfMatch);

/// SeaweedFS shows most of these by no refusal, so it is recognised by its headers.
const SEAWEEDFS: [Quirk; 4] =
    [Quirk::UnorderedListings, Quirk::RealDirectories, Quirk::NoBackslashes, Quirk::NoMultipartSourceIfMatch];

impl Provider {
    /// An unknown S3-compatible server.
    pub const S3: Provider = Provider {
        protocol: Protocol::S3,
        header_prefix: "x-amz-",
        quirks: Quirks::NONE,
        if_absent: Header { name: "if-none-match", value: "*" },
        guards_by_generation: false,
        enforces_conditions: false,
        has_current_listings: false,
        lists_in_byte_order: false,
        has_list_v2: true,
        has_accelerated_buckets: false,
        has_folders: false,
        has_online_archive: false,
        accepts_crc32c: true,
        has_hash_header: false,
        has_tags: true,
        bulk_delete: BulkDelete::ListsFailures,
        reports_crc64: false,
        decompresses_objects: false,
        accepts_uneven_parts: false,
        part_bytes_min: 5 << 20,
        part_bytes_max: super::multipart::PART_BYTES_MAX,
        copy_bytes_max: 5_000_000_000,
        copies_by_host: false,
        replace_directive: "REPLACE",
        completes_with_customer_key: true,
        kms_algorithm: Some("aws:kms"),
        dual_kms_algorithm: Some("aws:kms:dsse"),
        kms_key_header: "server-side-encryption-aws-kms-key-id",
    };

    const AWS: Provider = Provider {
        enforces_conditions: true,
        lists_in_byte_order: true,
        accepts_uneven_parts: true,
        has_current_listings: true,
        ..Provider::S3
    };

    const R2: Provider =
        Provider { quirks: Quirks::NONE.with(Quirk::EqualParts), has_current_listings: true, ..Provider::S3 };

    pub const COS: Provider = Provider {
        header_prefix: "x-cos-",
        quirks: NO_IF_MATCH,
        if_absent: Header { name: "x-cos-forbid-overwrite", value: "true" },
        lists_in_byte_order: true,
        has_list_v2: false,
        has_accelerated_buckets: true,
        accepts_crc32c: false,
        reports_crc64: true,
        accepts_uneven_parts: true,
        part_bytes_min: 1 << 20,
        copies_by_host: true,
        replace_directive: "Replaced",
        completes_with_customer_key: false,
        kms_algorithm: Some("cos/kms"),
        dual_kms_algorithm: None,
        kms_key_header: "server-side-encryption-cos-kms-key-id",
        ..Provider::S3
    };

    pub const GCS: Provider = Provider {
        header_prefix: "x-goog-",
        quirks: Quirks::NONE.with(Quirk::NoCompleteIfAbsent).with(Quirk::NoCompleteIfMatch).with(Quirk::NoPartCopy),
        if_absent: Header { name: "x-goog-if-generation-match", value: "0" },
        guards_by_generation: true,
        accepts_crc32c: false,
        has_hash_header: true,
        has_folders: true,
        has_online_archive: true,
        has_tags: false,
        bulk_delete: BulkDelete::Unsupported,
        decompresses_objects: true,
        copy_bytes_max: 5 << 40,
        kms_algorithm: None,
        dual_kms_algorithm: None,
        ..Provider::AWS
    };

    pub const OSS: Provider = Provider {
        header_prefix: "x-oss-",
        quirks: NO_IF_MATCH,
        if_absent: Header { name: "x-oss-forbid-overwrite", value: "true" },
        has_current_listings: true,
        has_list_v2: false,
        accepts_crc32c: false,
        bulk_delete: BulkDelete::ListsSuccesses,
        lists_in_byte_order: true,
        reports_crc64: true,
        accepts_uneven_parts: true,
        part_bytes_min: 1 << 20,
        copy_bytes_max: 1_000_000_000,
        kms_algorithm: Some("KMS"),
        dual_kms_algorithm: None,
        kms_key_header: "server-side-encryption-key-id",
        ..Provider::S3
    };

    /// Headers keep their S3 names until they reach the transport.
    pub const AZURE: Provider = Provider {
        protocol: Protocol::Blob,
        quirks: Quirks::NONE.with(Quirk::NoBackslashes).with(Quirk::NoTrailingDots),
        accepts_crc32c: false,
        part_bytes_min: 1 << 20,
        part_bytes_max: 4000 << 20,
        copy_bytes_max: u64::MAX,
        kms_algorithm: None,
        dual_kms_algorithm: None,
        ..Provider::AWS
    };

    /// Returns the provider whose protocol a scheme uses, or `None` if it is not an object store.
    pub fn of_scheme(scheme: Scheme) -> Option<&'static Provider> {
        match scheme {
            Scheme::S3 => Some(&Provider::S3),
            Scheme::Cos => Some(&Provider::COS),
            Scheme::Azure => Some(&Provider::AZURE),
            Scheme::Gcs => Some(&Provider::GCS),
            Scheme::Oss => Some(&Provider::OSS),
            Scheme::Local | Scheme::Hdfs | Scheme::Ofs | Scheme::Memory => None,
        }
    }

    /// Returns the provider of the bucket at `url`.
    pub fn of_bucket(scheme: Scheme, url: &str) -> &'static Provider {
        match host_of(url).filter(|_| scheme == Scheme::S3) {
            Some(host) if Endpoint::parse(&host).service() == Some("s3") => &Provider::AWS,
            Some(host) if host.ends_with(".r2.cloudflarestorage.com") => &Provider::R2,
            Some(_) | None => Provider::of_scheme(scheme).unwrap_or(&Provider::S3),
        }
    }

    /// Returns the vendor header that ends in `suffix`.
    pub fn header(&self, suffix: &str) -> HeaderName {
        HeaderName::try_from(format!("{}{suffix}", self.header_prefix)).expect("suffixes are valid header names")
    }
}

/// Returns whether the server that sent an object's headers may ignore the tags of copies and multipart uploads, as
/// Ceph 16 does.
pub(super) fn may_drop_tags(object_headers: &HeaderMap) -> bool {
    object_headers.contains_key("x-rgw-object-type")
}

impl Bucket {
    /// Returns the provider's quirks and the learned ones.
    pub(super) fn quirks(&self) -> Quirks {
        self.provider.quirks.union(self.learned.get())
    }

    pub(super) fn has(&self, quirk: Quirk) -> bool {
        self.quirks().contains(quirk)
    }

    /// Returns whether the store enforces every condition that it accepts.
    pub(super) fn enforces_conditions(&self) -> bool {
        self.provider.enforces_conditions || self.options.enforces_conditions
    }

    /// Applies what is known about the server that sent a response. A reverse proxy may have replaced `Server`.
    pub(super) fn recognise_server(&self, headers: &HeaderMap) {
        let server = text(headers, &SERVER).unwrap_or_default();
        if server.starts_with("SeaweedFS") || headers.keys().any(|name| name.as_str().starts_with("seaweed-")) {
            SEAWEEDFS.into_iter().for_each(|quirk| self.learn(quirk));
        } else if matches!(server, "MinIO" | "AmazonS3") {
            self.known_order.trust_server();
        }
    }

    /// Returns whether an object without a content type would get another one than on S3. Azure has its own default, and
    /// SeaweedFS derives one from the object's bytes.
    pub(super) fn chooses_content_types(&self) -> bool {
        self.provider.protocol == Protocol::Blob || self.is_seaweedfs()
    }

    /// Returns whether `object` comes from Amazon S3, which a proxy or a private endpoint may serve under another name.
    pub(super) fn is_in_amazon_s3(&self, object: &Head) -> bool {
        text(&object.headers, &SERVER) == Some("AmazonS3") || Endpoint::parse(&self.url).service() == Some("s3")
    }

    pub(super) fn is_seaweedfs(&self) -> bool {
        SEAWEEDFS.into_iter().all(|quirk| self.has(quirk))
    }

    /// Remembers a quirk that a response has proved. The master records it with the mount.
    pub(super) fn learn(&self, quirk: Quirk) {
        if !self.has(quirk) {
            tracing::info!(uri = %self.uri, quirk = quirk.name(), "the under store differs from Amazon S3; adapting");
            self.learned.add(Quirks::NONE.with(quirk));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_endpoints_of_s3_are_trusted_to_enforce_conditions() {
        let is_trusted = |host: &str| Provider::of_bucket(Scheme::S3, &format!("https://{host}/b")).enforces_conditions;
        assert!(is_trusted("b.s3.eu-west-1.amazonaws.com"));
        assert!(!is_trusted("s3-front-123.us-east-1.elb.amazonaws.com"));
        assert!(!is_trusted("b.cos.ap-beijing.myqcloud.com"));
    }
}
