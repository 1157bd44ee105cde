//! Finds out which conditions a store enforces, by sending each one when it does not hold.
//!
//! Ordinary requests cannot tell, because a store may accept a condition and ignore it. Also reports known copy defects.

use super::ObjectStore;
use super::condition::Mutation;
use super::copy::with_source;
use super::multipart::Multipart;
use super::part::{Part, PartBuffer};
use super::provider::may_drop_tags;
use super::request::{Call, Head};
use super::write::{Digest, send_part};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestCost;
use crate::store::Condition;
use crate::version::ObjectVersion;
use bytes::Bytes;
use http::{HeaderMap, Method};
use types::{Fingerprint, Quirks};

/// The known defects of a server's own copies, which GooseFS works around.
#[derive(Clone, Copy, Default, Debug)]
#[non_exhaustive]
pub struct CopyDefects {
    pub damages_gzip: bool,
    pub drops_tags: bool,
}

impl ObjectStore {
    /// Recognises the server by the headers of a small object, which it leaves in the scratch directory `dir`.
    pub async fn probe_copy_defects(&self, dir: &Key) -> Result<CopyDefects, UfsError> {
        let head = self.put_probe(&Key::unchecked(&format!("{dir}headers")), "headers").await?;
        Ok(CopyDefects { damages_gzip: self.bucket.is_seaweedfs(), drops_tags: may_drop_tags(&head.headers) })
    }

    /// Returns the known quirks, and one for each condition that the store does not prove to enforce. Leaves two small
    /// objects in the scratch directory `dir`.
    pub async fn probe_conditions(&self, dir: &Key) -> Result<Quirks, UfsError> {
        let source = self.put_probe(&Key::unchecked(&format!("{dir}source")), "source").await?.version;
        let target = Key::unchecked(&format!("{dir}target"));
        let replaced = self.put_probe(&target, "replaced").await?.version;
        self.put_probe(&target, "current").await?;
        let outdated = Condition::Is(replaced.fingerprint.unwrap_or_else(|| Fingerprint::Etag("outdated".into())));
        let mut quirks = Quirks::NONE;
        for mutation in [Mutation::Put, Mutation::Complete, Mutation::Copy, Mutation::Delete] {
            for condition in [&Condition::Absent, &outdated] {
                let Some(quirk) = mutation.quirk(condition).filter(|quirk| !self.bucket.has(*quirk)) else { continue };
                match Box::pin(self.try_mutation(mutation, condition, &source, &target)).await {
                    Err(error) if error.is_changed() => {}
                    Err(error) if error.kind().is_transient() => return Err(error),
                    Ok(()) | Err(_) => quirks = quirks.with(quirk),
                }
            }
        }
        Ok(quirks.union(self.bucket.quirks()))
    }

    pub(super) async fn put_probe(&self, key: &Key, content: impl Into<Bytes>) -> Result<Head, UfsError> {
        let part = part_of(content);
        let call = part.attach(self.bucket.call(Verb::Write, Method::PUT, key).headers(&self.probe_headers()));
        Box::pin(self.policy.run(Verb::Write, key, RequestCost::Put(part.length), || call.send())).await?;
        let head = self.policy.once(Verb::Stat, key, self.bucket.head(Verb::Stat, key)).await?;
        head.ok_or_else(|| call.error(Failure::NotFound))
    }

    async fn try_mutation(
        &self,
        mutation: Mutation,
        condition: &Condition,
        source: &ObjectVersion,
        target: &Key,
    ) -> Result<(), UfsError> {
        let put = self.bucket.call(Verb::Write, Method::PUT, target).headers(&self.probe_headers());
        let call = match mutation {
            Mutation::Put => part_of("put").attach(put),
            Mutation::Copy => with_source(put, source),
            Mutation::Delete => self.bucket.call(Verb::Delete, Method::DELETE, target),
            Mutation::Complete => {
                let mut upload = Multipart::begin(self, Verb::Write, target, self.probe_headers(), None).await?;
                upload.add_part(|target, number| send_part(target, number, part_of("part"), Digest::Md5)).await?;
                upload.drain_to(0).await?;
                let call = upload.completion_call();
                let outcome = self.send_probe(&call, mutation, condition).await;
                drop(call);
                upload.abort().await.ok();
                return outcome;
            }
        };
        self.send_probe(&call, mutation, condition).await
    }

    /// MinIO resets its connection after it has refused a PUT, so any later request may need a retry.
    async fn send_probe(&self, call: &Call<'_>, mutation: Mutation, condition: &Condition) -> Result<(), UfsError> {
        let send = || call.send_guarded(mutation, condition);
        Box::pin(self.policy.run(Verb::Write, call.key, RequestCost::Metadata, send)).await.map(drop)
    }

    /// The objects get no storage class, because an archived one could not be copied.
    pub(super) fn probe_headers(&self) -> HeaderMap {
        self.bucket.options.marker_headers()
    }
}

fn part_of(content: impl Into<Bytes>) -> Part {
    let mut buffer = PartBuffer::new(None);
    buffer.fill_memory(&mut content.into());
    buffer.take()
}
