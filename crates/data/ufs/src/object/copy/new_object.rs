//! Copies as S3's CopyObject makes them. Unlike the target of a rename, the copy is a new object: it gets the mount's
//! encryption and storage class, and may get other headers and tags.

use super::form::{PartsFor, PlannedUpload};
use super::{CopyJob, head, head_of_version, streamed, with_source};
use crate::error::{Failure, UfsError, Verb};
use crate::headers::CONTENT_HEADERS;
use crate::key::Key;
use crate::layered::RequestCost;
use crate::object::condition::Mutation;
use crate::object::provider::{Protocol, Provider, may_drop_tags};
use crate::object::write::ObjectWriter;
use crate::object::{ObjectStore, azure, bare_tag, info, xml};
use crate::store::{Condition, ObjectInfo, WriteOptions, Writer};
use crate::version::ObjectVersion;
use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method};
use types::Fingerprint;

/// The attributes of its source that a copy replaces.
#[derive(Clone, Debug, Default)]
pub struct CopyDirectives {
    /// Whether the copy gets [`WriteOptions::headers`].
    pub replaces_headers: bool,
    /// The new tags as a URL-encoded query, which may be empty. `None` keeps the source's.
    pub tagging: Option<String>,
}

impl ObjectStore {
    /// Prepares a copy of exactly the version `source`, and returns a writer whose [`Writer::finish`] publishes it.
    /// The parts of a large object are copied by this call.
    ///
    /// Errors: `Changed` if that version is gone, from this call or from the writer.
    pub async fn copy_object(
        &self,
        source: &ObjectVersion,
        to: &Key,
        mut directives: CopyDirectives,
        options: WriteOptions,
    ) -> Result<Box<dyn Writer>, UfsError> {
        self.bucket.check_file_key(Verb::Copy, to)?;
        let from = Key::unchecked(&source.key);
        let mut headers = self.bucket.options.new_object_headers();
        if directives.replaces_headers {
            headers.extend(self.content_request_headers(to, &options.headers)?);
        }
        headers.extend(self.tagging_header(to, directives.tagging.as_deref().unwrap_or_default())?);

        let found = head_of_version(self, source).await?;
        streamed::check_copyable(self, &found).await?;
        // A copy onto its source only changes metadata, and its caller cannot name the object's own key.
        if from == *to && !self.bucket.encrypts() {
            headers.extend(self.bucket.kept_encryption(&found));
        }
        if directives.replaces_headers
            && self.bucket.is_seaweedfs()
            && CONTENT_HEADERS.iter().any(|name| headers.get(*name) != found.headers.get(*name))
        {
            let words = "its copy keeps the content headers of the source".to_owned();
            return Err(self.bucket.error(Verb::Copy, to, Failure::Unsupported { words }));
        }
        // For a copy onto its source, the condition on the source is also the one on the target.
        let is_implied =
            from == *to && source.fingerprint.clone().map(Condition::Is).as_ref() == Some(&options.condition);
        let condition = if is_implied { Condition::Any } else { options.condition.clone() };
        let job = CopyJob { store: self, from: &from, source: found, to, condition: &condition, content_type: None };
        // Stores require that a copy onto its source replaces the headers, so it sends the current ones again.
        if from == *to && !std::mem::replace(&mut directives.replaces_headers, true) {
            headers.extend(job.metadata_headers());
        }
        let is_blob = self.bucket.provider.protocol == Protocol::Blob;
        // Copy Blob can neither replace the headers nor keep the tags.
        if is_blob && !directives.replaces_headers {
            if directives.tagging.is_none() && job.reports_tags() {
                headers.extend(job.tagging_header().await?);
            }
            let condition = condition.clone();
            return Ok(Box::new(SingleCopy {
                store: self.clone(),
                source: source.clone(),
                to: to.clone(),
                headers,
                condition,
                repeats_tags: false,
            }));
        }
        let purpose = match condition {
            _ if is_blob => PartsFor::Headers,
            Condition::Any => PartsFor::Speed,
            Condition::Absent | Condition::Is(_) => PartsFor::Condition,
        };
        let keeps_tags = directives.tagging.is_none() && (!is_blob || job.reports_tags());
        let mut plan = PlannedUpload { purpose, headers: headers.clone(), keeps_tags, log: options.log.clone() };
        if !directives.replaces_headers {
            plan.headers.extend(job.metadata_headers());
        }
        if let Some(upload) = Box::pin(job.upload_with_parts(plan)).await? {
            // A store that ignores the condition on each part could have mixed two versions of the source.
            if !is_blob {
                head_of_version(self, source).await?;
            }
            return Ok(Box::new(ObjectWriter::completing(self, to, options, upload, source.length, false)));
        }

        // MinIO drops this header unless the request repeats it.
        if !directives.replaces_headers && job.source.headers.contains_key("expires") {
            headers.extend(job.metadata_headers());
            directives.replaces_headers = true;
        }
        let changes_tags = directives.tagging.is_some() || (directives.replaces_headers && job.reports_tags());
        let repeats_tags = changes_tags && may_drop_tags(&job.source.headers);
        if repeats_tags && directives.tagging.is_none() {
            headers.extend(job.tagging_header().await?);
        }
        headers.extend(directive_headers(&directives, self.bucket.provider));
        Ok(Box::new(SingleCopy {
            store: self.clone(),
            source: source.clone(),
            to: to.clone(),
            headers,
            condition: condition.clone(),
            repeats_tags,
        }))
    }
}

fn directive_headers(directives: &CopyDirectives, provider: &Provider) -> HeaderMap {
    let replace = HeaderValue::from_static(provider.replace_directive);
    [("metadata-directive", directives.replaces_headers), ("tagging-directive", directives.tagging.is_some())]
        .into_iter()
        .filter(|(_, replaces)| *replaces)
        .map(|(name, _)| (provider.header(name), replace.clone()))
        .collect()
}

/// A copy that takes one request.
struct SingleCopy {
    store: ObjectStore,
    source: ObjectVersion,
    to: Key,
    headers: HeaderMap,
    condition: Condition,
    /// The tags in `headers` need a request of their own.
    repeats_tags: bool,
}

#[async_trait]
impl Writer for SingleCopy {
    async fn write(&mut self, _: Bytes) -> Result<(), UfsError> {
        let words = "a copy takes no further data".to_owned();
        Err(self.store.bucket.error(Verb::Copy, &self.to, Failure::BadRequest { words }))
    }

    fn set_condition(&mut self, condition: Condition) {
        self.condition = condition;
    }

    async fn finish(&mut self) -> Result<ObjectInfo, UfsError> {
        let SingleCopy { store, source, to, headers, condition, repeats_tags } = &*self;
        let call = with_source(store.bucket.call(Verb::Copy, Method::PUT, to).headers(headers), source);
        if store.bucket.provider.protocol == Protocol::Blob {
            return Ok(info(to.clone(), &azure::copy::copy_blob(store, &call, condition, source.length).await?));
        }
        let send = || async {
            store.bucket.check_condition(to, condition).await?;
            call.parse::<xml::Stored>("CopyObjectResult", &call.send_if(Mutation::Copy, condition).await?)
        };
        let stored = store.policy.publish(Verb::Copy, to, RequestCost::Copy(source.length), send).await;
        store.bucket.part_refusal.record_plain_form(to, stored.is_ok());
        let stored = stored?;
        if *repeats_tags {
            store.repeat_tags(to, headers).await;
        }
        let fingerprint = Some(Fingerprint::Etag(bare_tag(&stored.e_tag)));
        let mut copy = ObjectVersion { key: to.to_string(), fingerprint, version_id: None, ..source.clone() };
        if copy.fingerprint != source.fingerprint {
            // A store that ignores the condition on the source may have copied a version of another length.
            let found = head(store, to).await.map_err(UfsError::with_unknown_outcome)?.map(|head| head.version);
            copy = found.filter(|found| found.fingerprint == copy.fingerprint).unwrap_or(copy);
        }
        Ok(info(to.clone(), &copy))
    }

    async fn abort(&mut self) -> Result<(), UfsError> {
        Ok(())
    }
}
