//! S3-compatible stores and COS. Directories are key prefixes, made visible by marker objects such as `dir/`.
//! Metadata-accelerated COS buckets have real directories instead; see `accelerated`.
//!
//! `request` builds every request, which then passes through a chain of transports: `transport` validates responses,
//! `sign` adds the credential and `network` sends.

mod accelerated;
mod annotations;
mod azure;
mod body;
mod buckets;
mod checksum;
mod clock;
mod condition;
mod copy;
mod cos;
mod credential;
mod customer_keys;
mod delete;
mod directories;
mod encoding;
mod exclusive;
mod fail;
mod fallback;
mod gcs;
mod headers;
mod kept_headers;
mod list;
mod metered;
mod multipart;
mod network;
mod observed;
mod options;
mod order;
mod oss;
mod part;
mod preview;
mod probe;
mod provider;
mod read;
mod read_back;
mod relay;
mod request;
mod s3;
mod scan;
pub(crate) mod sdk_address;
mod sign;
mod storage_class;
mod tags;
mod transport;
mod write;
mod xml;

use crate::capability::{Capabilities, LearnedQuirks, Precision};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestPolicy;
use crate::property::Properties;
use crate::store::{
    Attributes, Condition, ObjectInfo, ObjectKind, Page, PageToken, ReadStream, Removal, UnderStore, WriteOptions,
    Writer,
};
use crate::tags::{Tags, set_tags_header};
use crate::uri::{Scheme, StoreUri};
use crate::version::{CopySource, ObjectVersion, VERSION_BATCH_MAX, VersionPage};
use async_trait::async_trait;
pub use clock::clock_problem;
pub use copy::CopyDirectives;
pub use cos::CosOptions;
use fail::Redactor;
pub use fallback::Fallback;
use http::Method;
pub use multipart::PART_BYTES_MIN;
#[cfg(feature = "test-support")]
pub use network::{Body, Chunks, Transport};
pub use options::{BucketOptions, encryption_algorithm, new_object_class};
pub use preview::Preview;
pub use probe::CopyDefects;
use provider::{Protocol, Provider};
pub use relay::{ConfirmedPart, PartWriter, RelayedUpload};
pub use s3::{Credential, S3Options};
use scan::Depth;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
pub use storage_class::{STANDARD_CLASS, STORAGE_CLASS_HEADER};
use tokio::sync::OnceCell;
use types::{Fingerprint, Mode, Quirk, UnixMs, UsageMeter};

/// Maximum key length in S3, including the prefix. COS has a slightly lower limit, and reports violations itself.
pub(crate) const OBJECT_KEY_BYTES_MAX: usize = 1024;

/// An S3-compatible store or COS. Clones share their connections.
#[derive(Clone)]
pub struct ObjectStore {
    bucket: Arc<Bucket>,
    policy: RequestPolicy,
}

/// The state that all calls share.
struct Bucket {
    uri: Arc<str>,
    name: String,
    /// The bucket's URL, without a trailing slash.
    url: String,
    /// Precedes every key. Empty, or ends in a slash.
    prefix: String,
    provider: &'static Provider,
    learned: LearnedQuirks,
    known_order: order::KnownOrder,
    /// The store has answered ListObjectsV2 as if it were the first version.
    ignores_list_v2: AtomicBool,
    /// Empty until it is known whether a COS bucket or an Azure account has real directories.
    is_accelerated: OnceCell<bool>,
    /// The credential suits GCS's JSON API, which has not yet refused to list folders.
    may_list_folders: AtomicBool,
    exclusive_creates: exclusive::ExclusiveCreates,
    part_etags: parking_lot::Mutex<relay::PartEtags>,
    part_refusal: copy::PartRefusal,
    copy_progress: copy::CopyProgress,
    options: BucketOptions,
    transport: Arc<dyn network::Transport>,
    meter: metered::MeterSlot,
    key_source: credential::KeySource,
    region: Option<sign::Region>,
    redactor: Redactor,
    classes: storage_class::StorageClasses,
}

impl ObjectStore {
    fn new(
        uri: &StoreUri,
        url: String,
        signed: sign::SigningTransport,
        redactor: Redactor,
        is_accelerated: Option<bool>,
    ) -> ObjectStore {
        let options = signed.options.clone();
        let may_list_folders = matches!(signed.signer, sign::Signer::Google(_)).into();
        let key_source = signed.signer.key_source();
        let region = signed.signer.s3_region().cloned();
        let meter = metered::MeterSlot::default();
        let observed = Arc::new(observed::Observed(signed.network));
        let network = Arc::new(metered::Metered { network: observed, meter: meter.clone() });
        let provider = Provider::of_bucket(uri.scheme, &url);
        let accepts_gzip = provider.decompresses_objects.into();
        let network = Arc::new(encoding::StoredEncoding { network, accepts_gzip });
        let signed = sign::SigningTransport { network, ..signed };
        let transport: Arc<dyn network::Transport> = match provider.protocol {
            Protocol::S3 => Arc::new(transport::ValidatingTransport::new(signed)),
            Protocol::Blob => Arc::new(transport::ValidatingTransport::new(azure::BlobTransport(signed))),
        };
        let bucket = Bucket {
            uri: uri.to_string().into(),
            name: uri.bucket_name().to_owned(),
            provider,
            learned: LearnedQuirks::default(),
            known_order: order::KnownOrder::default(),
            is_accelerated: OnceCell::new_with(is_accelerated),
            exclusive_creates: exclusive::ExclusiveCreates::default(),
            part_etags: parking_lot::Mutex::default(),
            ignores_list_v2: AtomicBool::new(false),
            part_refusal: copy::PartRefusal::default(),
            copy_progress: copy::CopyProgress::default(),
            may_list_folders,
            url,
            prefix: uri.base.split('/').filter(|name| !name.is_empty()).flat_map(|name| [name, "/"]).collect(),
            options,
            transport,
            meter,
            key_source,
            region,
            redactor,
            classes: storage_class::StorageClasses::new(provider),
        };
        ObjectStore { bucket: Arc::new(bucket), policy: RequestPolicy::default() }
    }

    /// Lists one entry, and returns whether the store has a prefix with nothing below it.
    pub(crate) async fn is_prefix_empty(&self) -> Result<bool, UfsError> {
        let has_entries = match self.bucket.hierarchy(Verb::Check).await? {
            Some(tree) => !tree.children(&Key::root(), None, 1).await?.entries.is_empty(),
            None => self.bucket.has_dir(Verb::Check, &Key::root()).await?,
        };
        Ok(!has_entries && !self.bucket.prefix.is_empty())
    }

    /// Describes where the credential comes from. Returns `None` until a provider has given one.
    pub(crate) fn credential_source(&self) -> Option<String> {
        self.bucket.key_source.get().cloned()
    }

    /// Returns the region for which S3 requests are signed, after any correction by the store.
    pub(crate) fn region(&self) -> Option<String> {
        self.bucket.region.as_ref().map(sign::Region::current)
    }
}

/// Returns the URL of the service that a mount addresses, or `None` if it is not an object store.
pub(crate) fn endpoint_of(properties: &Properties<'_>) -> Result<Option<String>, UfsError> {
    Ok(Some(match properties.uri.scheme {
        Scheme::S3 => {
            let address = S3Options::from_properties(properties)?.address(&sdk_address::host_config(properties));
            address.map_err(|reason| properties.refuse(reason))?.endpoint
        }
        Scheme::Cos => CosOptions::from_properties(properties)?.endpoint,
        Scheme::Azure => azure::endpoint(properties, azure::account(properties)?)?,
        Scheme::Gcs => gcs::endpoint(properties)?,
        Scheme::Oss => oss::address(properties)?.endpoint,
        Scheme::Local | Scheme::Hdfs | Scheme::Ofs | Scheme::Memory => return Ok(None),
    }))
}

fn bad_setting(uri: &StoreUri, message: String) -> UfsError {
    UfsError::new(Verb::Open, uri.to_string(), None, Failure::BadSetting { words: message })
}

impl Bucket {
    fn error(&self, verb: Verb, key: &Key, failure: Failure) -> UfsError {
        UfsError::new(verb, self.uri.clone(), Some(key), failure)
    }

    /// Converts the failure of a transport, whose message may contain a credential.
    fn transport_error(&self, verb: Verb, key: &Key, mut failure: Failure) -> UfsError {
        if let Failure::Unreachable { words } | Failure::BadCredential { words } = &mut failure {
            *words = self.redactor.redact(words);
        }
        self.error(verb, key, failure)
    }

    /// Returns whether the store may take `key` for the same key without the dots at the end of its names.
    fn may_drop_dots(&self, key: &Key) -> bool {
        self.has(Quirk::NoTrailingDots) && key.as_str().split('/').any(|name| name.ends_with('.'))
    }

    /// Refuses such a key. It is usable only where a listing has shown that it exists.
    fn check_dots(&self, verb: Verb, key: &Key) -> Result<(), UfsError> {
        if !self.may_drop_dots(key) {
            return Ok(());
        }
        let words = "the store would drop the dot at the end of a name; choose another name".to_owned();
        Err(self.error(verb, key, Failure::BadRequest { words }))
    }

    fn check_key_length(&self, verb: Verb, key: &Key) -> Result<(), UfsError> {
        if self.has(Quirk::NoBackslashes) && key.as_str().contains('\\') {
            let words = "the store would turn the backslash into a slash; choose another name".to_owned();
            return Err(self.error(verb, key, Failure::BadRequest { words }));
        }
        let bytes = self.prefix.len() + key.as_str().len();
        if bytes <= OBJECT_KEY_BYTES_MAX {
            return Ok(());
        }
        Err(self.error(verb, key, crate::reason::key_too_long(bytes, OBJECT_KEY_BYTES_MAX)))
    }

    fn check_file_key(&self, verb: Verb, key: &Key) -> Result<(), UfsError> {
        if verb.is_mutation() {
            self.check_dots(verb, key)?;
        }
        if key.is_dir() { Err(self.error(verb, key, Failure::IsDirectory)) } else { self.check_key_length(verb, key) }
    }

    /// Returns the object's current version, or `None` if it is missing. Fails with `Changed` unless it matches
    /// `expected`.
    async fn head_expecting(
        &self,
        verb: Verb,
        key: &Key,
        expected: Option<&Fingerprint>,
    ) -> Result<Option<ObjectVersion>, UfsError> {
        let Some(found) = self.version(verb, key).await? else {
            self.has_dir(verb, &key.to_dir()).await?; // fails if the bucket itself is missing
            return Ok(None);
        };
        match expected {
            Some(expected) if found.fingerprint.as_ref() != Some(expected) => {
                Err(self.changed_error(verb, key, expected, found.fingerprint.as_ref()))
            }
            Some(_) | None => Ok(Some(found)),
        }
    }

    /// Checks the condition of a write with a HEAD request, because some stores ignore conditional headers.
    async fn check_condition(&self, key: &Key, condition: &Condition) -> Result<(), UfsError> {
        if *condition == Condition::Any {
            return Ok(());
        }
        self.check_found(key, condition, self.head(Verb::Write, key).await?.as_ref())
    }

    /// Like [`Bucket::check_condition`], given the result of the lookup.
    fn check_found(&self, key: &Key, condition: &Condition, found: Option<&request::Head>) -> Result<(), UfsError> {
        let expected = match condition {
            Condition::Any => return Ok(()),
            Condition::Absent => None,
            Condition::Is(expected) => Some(expected),
        };
        let found = found.map(|head| &head.version);
        if found.map(|found| found.fingerprint.as_ref()) == expected.map(Some) {
            return Ok(());
        }
        let expected = expected.map_or_else(|| "nothing".to_owned(), Fingerprint::to_string);
        let found = found.map_or_else(|| "nothing".to_owned(), ToString::to_string);
        Err(self.error(Verb::Write, key, Failure::Changed { expected, found }))
    }

    fn changed_error(&self, verb: Verb, key: &Key, expected: &Fingerprint, found: Option<&Fingerprint>) -> UfsError {
        let found = found.map_or_else(|| "no fingerprint".to_owned(), Fingerprint::to_string);
        self.error(verb, key, Failure::Changed { expected: expected.to_string(), found })
    }

    async fn put_marker(&self, dir: &Key) -> Result<(), UfsError> {
        self.put_marker_with(dir, &http::HeaderMap::new()).await
    }

    async fn put_marker_with(&self, dir: &Key, headers: &http::HeaderMap) -> Result<(), UfsError> {
        self.check_parents(Verb::MakeDir, dir).await?;
        let call = self.call(Verb::MakeDir, Method::PUT, dir).headers(&self.options.marker_headers()).headers(headers);
        // Buckets with Object Lock require a checksum even for an empty body.
        part::PartBuffer::new(None).take().attach(call).send().await.map(drop)
    }

    /// Deletes an object or marker, which may be missing.
    async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<(), UfsError> {
        let call = self.call(Verb::Delete, Method::DELETE, key);
        if key.is_root() {
            return Err(call.error(Failure::IsDirectory));
        }
        if self.is_missing_directory(key).await? {
            return Ok(());
        }
        match call.send_if(condition::Mutation::Delete, &expected.cloned().map_or(Condition::Any, Condition::Is)).await
        {
            Err(error) if !error.is_not_found() => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

fn info(key: Key, version: &ObjectVersion) -> ObjectInfo {
    let ObjectVersion { length, mtime_ns, .. } = *version;
    if key.is_dir() {
        return ObjectInfo { mtime_ns, ..ObjectInfo::dir(key) };
    }
    let fingerprint = version.fingerprint.clone();
    ObjectInfo { key, kind: ObjectKind::File, length, mtime_ns, fingerprint, owner: None, group: None, mode: None }
}

/// Returns the ETag or, without one, time and length. Version ids are not used, because listings do not show them.
fn fingerprint_of(tag: Option<&str>, mtime_ns: Option<i128>, length: u64) -> Option<Fingerprint> {
    match tag.map(bare_tag).filter(|tag| !tag.is_empty()) {
        Some(tag) => Some(Fingerprint::Etag(tag)),
        // A listing has milliseconds, but a lookup of the same version has only seconds.
        None => mtime_ns.map(|time| Fingerprint::Stamp { mtime_ns: time - time.rem_euclid(1_000_000_000), length }),
    }
}

/// Removes the quotes from an ETag. A weak ETag is left unchanged, because it can be compared but not used in a
/// condition.
fn bare_tag(tag: &str) -> String {
    if tag.starts_with("W/") { tag.to_owned() } else { tag.trim_matches('"').to_owned() }
}

/// Returns the ETag quoted for a conditional header, or `None` if the fingerprint cannot be used in one.
fn header_tag(fingerprint: &Fingerprint) -> Option<String> {
    match fingerprint {
        Fingerprint::Etag(tag) if !tag.starts_with("W/") => Some(format!("\"{tag}\"")),
        Fingerprint::Etag(_) | Fingerprint::Version(_) | Fingerprint::Stamp { .. } => None,
    }
}

#[async_trait]
impl UnderStore for ObjectStore {
    fn uri(&self) -> &str {
        &self.bucket.uri
    }

    fn capabilities(&self) -> Capabilities {
        let is_accelerated = self.bucket.is_accelerated.get() == Some(&true);
        Capabilities {
            rename: is_accelerated,
            append: false,
            mtime_precision: Precision::Second,
            etags: true,
            versions: !is_accelerated,
            conditional_read: true,
            conditional_write: !self.bucket.has(Quirk::NoPutIfMatch),
            // Where versions cannot be guarded, as on COS, a versioned bucket ignores this condition too.
            exclusive_create: !self.bucket.has(Quirk::NoPutIfAbsent)
                && !self.bucket.provider.quirks.contains(Quirk::NoPutIfMatch),
            conditional_delete: !is_accelerated
                && self.bucket.enforces_conditions()
                && !self.bucket.has(Quirk::NoDeleteIfMatch),
            modes: false,
            directories: is_accelerated,
            lagging_listings: !is_accelerated && !self.bucket.provider.has_current_listings,
            quirks: self.bucket.quirks(),
        }
    }

    fn learned_quirks(&self) -> Option<&LearnedQuirks> {
        Some(&self.bucket.learned)
    }

    async fn detect_capabilities(&self) -> Result<Capabilities, UfsError> {
        self.bucket.hierarchy(Verb::Check).await?;
        Ok(self.capabilities())
    }

    async fn check(&self) -> Result<(), UfsError> {
        self.is_prefix_empty().await.map(drop)
    }

    async fn stat(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        self.bucket.check_key_length(Verb::Stat, key)?;
        let found = match self.bucket.hierarchy(Verb::Stat).await? {
            Some(tree) => tree.stat(Verb::Stat, key).await?,
            None => list::stat(&self.bucket, key).await?,
        };
        // The lookup precedes a create, which thus fails before any data is written.
        if found.is_none() {
            self.bucket.check_dots(Verb::Stat, key)?;
        }
        Ok(found)
    }

    async fn stat_unlisted(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        if self.bucket.may_drop_dots(key) {
            return self.stat(key).await;
        }
        self.bucket.check_key_length(Verb::Stat, key)?;
        match self.bucket.hierarchy(Verb::Stat).await? {
            Some(tree) => tree.stat(Verb::Stat, key).await,
            None => list::stat_unlisted(&self.bucket, key).await,
        }
    }

    async fn list_unlisted(&self, dir: &Key, limit: usize, is_recursive: bool) -> Result<Page, UfsError> {
        let depth = if is_recursive { Depth::Tree } else { Depth::Level };
        match self.bucket.hierarchy(Verb::List).await? {
            Some(tree) if is_recursive => tree.list_recursive(dir, None, limit).await,
            Some(tree) => tree.list(dir, None, limit).await,
            None => list::page_unlisted(&self.bucket, &dir.to_dir(), limit, depth).await,
        }
    }

    async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        match self.bucket.hierarchy(Verb::List).await? {
            Some(tree) => tree.list(dir, after, limit).await,
            None => list::page(&self.bucket, &dir.to_dir(), after, limit, Depth::Level).await,
        }
    }

    async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        match self.bucket.hierarchy(Verb::List).await? {
            Some(tree) => tree.list_recursive(dir, after, limit).await,
            None => list::page(&self.bucket, &dir.to_dir(), after, limit, Depth::Tree).await,
        }
    }

    async fn read(
        &self,
        key: &Key,
        range: Range<u64>,
        condition: Option<&Fingerprint>,
    ) -> Result<ReadStream, UfsError> {
        self.bucket.check_file_key(Verb::Read, key)?;
        read::open(&self.bucket, key, range, condition).await
    }

    fn splits_whole_read(&self, version: &Fingerprint) -> bool {
        let has_md5 = matches!(version, Fingerprint::Etag(tag) if checksum::looks_like_md5(tag));
        self.bucket.provider.reports_crc64 || self.bucket.url.starts_with("https://") || !has_md5
    }

    async fn write(&self, key: &Key, options: WriteOptions) -> Result<Box<dyn Writer>, UfsError> {
        self.bucket.check_file_key(Verb::Write, key)?;
        Ok(Box::new(write::ObjectWriter::new(self, key, options)?))
    }

    async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError> {
        self.bucket.check_file_key(Verb::Delete, key)?;
        if let Some(tree) = self.bucket.hierarchy(Verb::Delete).await? {
            return tree.delete(key, expected).await;
        }
        if expected.is_some() && self.bucket.head_expecting(Verb::Delete, key, expected).await?.is_none() {
            return Ok(Removal::Missing);
        }
        self.bucket.delete(key, expected).await.map(|()| Removal::Deleted)
    }

    async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError> {
        let dir = dir.to_dir();
        if dir.is_root() {
            let message = "the root of a store cannot be removed".to_owned();
            return Err(self.bucket.error(Verb::Delete, &dir, Failure::BadRequest { words: message }));
        }
        match self.bucket.hierarchy(Verb::Delete).await? {
            Some(tree) => tree.delete_dir(&dir).await,
            None => self.bucket.delete(&dir, None).await.map(|()| Removal::Deleted),
        }
    }

    async fn make_dir(&self, dir: &Key, _: Option<Mode>) -> Result<(), UfsError> {
        let dir = dir.to_dir();
        if dir.is_root() {
            return Ok(());
        }
        self.bucket.check_key_length(Verb::MakeDir, &dir)?;
        self.bucket.check_dots(Verb::MakeDir, &dir)?;
        match self.bucket.hierarchy(Verb::MakeDir).await? {
            Some(_) => accelerated::make_dir(&self.bucket, &dir).await,
            None => self.bucket.put_marker(&dir).await,
        }
    }

    async fn rename(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        accelerated::rename(self, from, to, false).await
    }

    async fn rename_over(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        accelerated::rename(self, from, to, true).await
    }

    async fn copy(&self, from: &Key, to: &Key, expected: Option<&Fingerprint>) -> Result<ObjectInfo, UfsError> {
        self.bucket.check_file_key(Verb::Copy, from)?;
        self.bucket.check_file_key(Verb::Copy, to)?;
        let check = |found: &ObjectVersion| match expected.filter(|_| found.fingerprint.as_ref() != expected) {
            Some(expected) => Err(Failure::Changed { expected: expected.to_string(), found: found.to_string() }),
            None => Ok(()),
        };
        Ok(info(to.clone(), &copy::copy(self, from, check, to, &Condition::Any, None).await?))
    }

    fn with_request_policy(&self, policy: RequestPolicy) -> Option<Arc<dyn UnderStore>> {
        Some(Arc::new(ObjectStore { bucket: self.bucket.clone(), policy }))
    }

    fn as_object_store(&self) -> Option<&ObjectStore> {
        Some(self)
    }

    fn attach_meter(&self, meter: &Arc<UsageMeter>) -> bool {
        self.bucket.meter.set(meter.clone()).is_ok()
    }

    async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        if let Some(tree) = self.bucket.hierarchy(Verb::List).await? {
            return tree.list_versions(dir, after, limit).await;
        }
        let dir = dir.to_dir();
        let scan = || self.bucket.scan(Verb::List, &dir, Depth::Tree, after, limit.clamp(1, VERSION_BATCH_MAX));
        let page = scan().await?;
        let listing = scan::Listing { bucket: &self.bucket, verb: Verb::List, prefix: &dir, depth: Depth::Tree };
        if listing.has_passed_keys(after, &page).await? { scan().await } else { Ok(page) }
    }

    async fn stat_version(&self, key: &str) -> Result<Option<ObjectVersion>, UfsError> {
        let raw = Key::unchecked(key);
        if self.bucket.check_key_length(Verb::Stat, &raw).is_err() {
            return Ok(None);
        }
        if let Some(tree) = self.bucket.hierarchy(Verb::Stat).await? {
            return tree.stat_version(Verb::Stat, key).await;
        }
        if request::is_addressable(key) && !raw.is_root() {
            return self.bucket.version(Verb::Stat, &raw).await;
        }
        let first = self.bucket.scan(Verb::Stat, &raw, Depth::Tree, None, 1).await?;
        Ok(first.objects.into_iter().find(|object| object.key == key))
    }

    async fn stat_copy_source(&self, key: &str) -> Result<Option<CopySource>, UfsError> {
        let raw = Key::unchecked(key);
        let is_plain_object = request::is_addressable(key)
            && self.bucket.check_file_key(Verb::Stat, &raw).is_ok()
            && self.bucket.hierarchy(Verb::Stat).await?.is_none();
        if !is_plain_object || !self.enforces_copy_conditions() {
            return Ok(self.stat_version(key).await?.map(CopySource::from));
        }
        let head = self.bucket.rename_source(Verb::Stat, &raw).await?;
        Ok(head.map(|head| CopySource { headers: Some(head.headers), ..head.version.into() }))
    }

    async fn copy_version(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        let from = Key::unchecked(&source.key);
        let to = Key::unchecked(to);
        if from.is_dir() && self.detect_capabilities().await?.directories {
            return accelerated::copy_dir(&self.bucket, &to).await;
        }
        if source.key.ends_with('/') && source.length == 0 && to.as_str().ends_with('/') {
            return Box::pin(self.copy_marker(source, &to)).await;
        }
        copy::copy(self, &from, |found| source.check(found), &to, &Condition::Absent, None).await
    }

    async fn copy_if_absent(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        if self.bucket.enforces_conditions() {
            return self.copy_version(source, to).await;
        }
        // This store may ignore the condition on the target, so the target is looked up too.
        copy::copy_over(self, source, &Key::unchecked(to), None, None).await
    }

    async fn replace_version(
        &self,
        source: &ObjectVersion,
        to: &str,
        replaced: &ObjectVersion,
    ) -> Result<ObjectVersion, UfsError> {
        copy::copy_over(self, source, &Key::unchecked(to), Some(replaced), None).await
    }

    async fn headers(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<BTreeMap<String, String>, UfsError> {
        if key.is_root() {
            return Err(self.bucket.error(Verb::Stat, key, Failure::IsDirectory));
        }
        self.bucket.check_key_length(Verb::Stat, key)?;
        let head = self.bucket.head(Verb::Stat, key).await?;
        let head = head.ok_or_else(|| self.bucket.error(Verb::Stat, key, Failure::NotFound))?;
        let found = head.version.fingerprint.as_ref();
        if let Some(expected) = expected.filter(|_| found != expected) {
            return Err(self.bucket.changed_error(Verb::Stat, key, expected, found));
        }
        let mut headers = headers::from_response(&head.headers, self.bucket.provider);
        if self.bucket.has_tags(&head.headers) {
            match self.tags(key).await {
                Err(error) if matches!(error.failure(), Failure::Refused { .. } | Failure::Unsupported { .. }) => {}
                tags => set_tags_header(&mut headers, &tags?),
            }
        }
        Ok(headers)
    }

    async fn tags(&self, key: &Key) -> Result<Tags, UfsError> {
        self.bucket.tags(Verb::Stat, key).await
    }

    async fn set_tags(&self, key: &Key, tags: &Tags) -> Result<(), UfsError> {
        self.bucket.set_tags(key, tags).await
    }

    async fn put_marker(&self, dir: &Key, headers: &BTreeMap<String, String>) -> Result<(), UfsError> {
        let dir = dir.to_dir();
        if dir.is_root() || self.detect_capabilities().await?.directories {
            return self.make_dir(&dir, None).await;
        }
        self.bucket.check_key_length(Verb::MakeDir, &dir)?;
        self.bucket.check_dots(Verb::MakeDir, &dir)?;
        let invalid = |words| self.bucket.error(Verb::MakeDir, &dir, Failure::BadRequest { words });
        self.bucket.put_marker_with(&dir, &headers::to_request(headers, self.bucket.provider).map_err(invalid)?).await
    }

    async fn delete_versions(&self, objects: &[ObjectVersion]) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
        match self.bucket.hierarchy(Verb::Delete).await? {
            Some(tree) => Ok(tree.delete_versions(objects).await),
            None => delete::versions(&self.bucket, objects).await,
        }
    }

    async fn abort_upload(&self, key: &Key, id: &str) -> Result<(), UfsError> {
        multipart::abort(&self.bucket, key, id).await
    }

    async fn set_attributes(&self, key: &Key, _: &Attributes) -> Result<(), UfsError> {
        let message = "objects have no owner, group or mode".to_owned();
        Err(self.bucket.error(Verb::SetAttributes, key, Failure::Unsupported { words: message }))
    }

    /// Does nothing, because an open upload may be another program's. Interrupted uploads are removed by
    /// [`UnderStore::abort_upload`] or by the bucket's lifecycle rule.
    async fn sweep(&self, _: UnixMs) -> Result<u64, UfsError> {
        Ok(0)
    }
}
