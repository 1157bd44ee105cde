//! A fault-injecting under-store wrapper for tests.
//!
//! Rules and a seed determine which calls fail and how. It also counts calls and can replay stale listings.

use crate::capability::Capabilities;
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::{
    Attributes, Condition, ObjectInfo, Page, PageToken, ReadStream, Removal, UnderStore, WriteOptions, Writer,
};
use crate::tags::Tags;
use crate::version::{ObjectVersion, VersionPage, first_key};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use types::{Fingerprint, Mode, UnixMs};

/// A fault to inject into a call.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The call fails before it reaches the store.
    Fail(Failure),
    /// The call succeeds in the store, but its response is lost.
    LoseAnswer(Failure),
    /// The call reaches the store after a delay.
    Delay(Duration),
    /// A read fails after this many bytes of its body.
    CutAfter(u64, Failure),
    /// A read ends without an error after this many bytes.
    EndAfter(u64),
    /// A stat or listing overstates lengths by this many bytes.
    LieAboutLength(u64),
    /// A listing returns the result of the first identical request.
    Stale,
}

/// A fault and the calls that it applies to.
#[derive(Clone, Debug)]
pub struct Rule {
    pub fault: Fault,
    /// `None` matches any operation. Opening and finishing a writer count as [`Verb::Write`], but writing bytes does
    /// not.
    pub verb: Option<Verb>,
    /// The first affected call, counted from 1 among the calls that match `verb`.
    pub from: u64,
    /// The number of consecutive matching calls that are affected.
    pub times: u64,
    /// The probability that each of those calls gets the fault, in thousandths. The seed determines the outcome.
    pub per_mille: u32,
}

impl Rule {
    /// Applies `fault` to the `nth` call of `verb`.
    pub fn nth(verb: Verb, nth: u64, fault: Fault) -> Rule {
        Rule { fault, verb: Some(verb), from: nth, times: 1, per_mille: 1000 }
    }
    /// Applies `fault` to every call of `verb`.
    pub fn always(verb: Verb, fault: Fault) -> Rule {
        Rule { times: u64::MAX, ..Rule::nth(verb, 1, fault) }
    }
    /// Applies `fault` to any call with a probability of `per_mille` thousandths.
    pub fn sometimes(per_mille: u32, fault: Fault) -> Rule {
        Rule { fault, verb: None, from: 1, times: u64::MAX, per_mille }
    }
}

/// A store that injects faults according to rules. The first rule that applies to a call wins.
pub struct Faulty {
    inner: Arc<dyn UnderStore>,
    shared: Arc<Shared>,
}

struct Shared {
    uri: String,
    state: Mutex<State>,
}

struct State {
    rules: Vec<(Rule, u64)>,
    rng: SmallRng,
    calls: HashMap<Verb, u64>,
    first_listings: HashMap<(Key, Option<PageToken>, usize, bool), Page>,
}

impl Faulty {
    pub fn new(inner: Arc<dyn UnderStore>, seed: u64, rules: Vec<Rule>) -> Faulty {
        let state = State {
            rules: rules.into_iter().map(|rule| (rule, 0)).collect(),
            rng: SmallRng::seed_from_u64(seed),
            calls: HashMap::new(),
            first_listings: HashMap::new(),
        };
        Faulty { shared: Arc::new(Shared { uri: inner.uri().to_owned(), state: Mutex::new(state) }), inner }
    }

    /// Replaces the rules and resets their call counts.
    pub fn set_rules(&self, rules: Vec<Rule>) {
        self.shared.state.lock().rules = rules.into_iter().map(|rule| (rule, 0)).collect();
    }

    /// Returns the number of calls of `verb` so far, including failed ones.
    pub fn calls(&self, verb: Verb) -> u64 {
        self.shared.state.lock().calls.get(&verb).copied().unwrap_or(0)
    }

    async fn apply<T>(
        &self,
        verb: Verb,
        key: &Key,
        operation: impl Future<Output = Result<T, UfsError>>,
    ) -> Result<(T, Option<Fault>), UfsError> {
        self.shared.apply(verb, key, operation).await
    }

    async fn listing(
        &self,
        request: (Key, Option<PageToken>, usize, bool),
        operation: impl Future<Output = Result<Page, UfsError>>,
    ) -> Result<Page, UfsError> {
        let (page, fault) = self.apply(Verb::List, &request.0, operation).await?;
        let mut state = self.shared.state.lock();
        let first = state.first_listings.entry(request).or_insert_with(|| page.clone());
        Ok(match fault {
            Some(Fault::Stale) => first.clone(),
            Some(Fault::LieAboutLength(extra_bytes)) => {
                let entries = page.entries.into_iter().map(|info| overstate_length(info, extra_bytes)).collect();
                Page { entries, ..page }
            }
            Some(_) | None => page,
        })
    }
}

fn overstate_length(info: ObjectInfo, extra_bytes: u64) -> ObjectInfo {
    ObjectInfo { length: info.length + extra_bytes, ..info }
}

impl Shared {
    fn choose_fault(&self, verb: Verb) -> Option<Fault> {
        let mut state = self.state.lock();
        *state.calls.entry(verb).or_default() += 1;
        let State { rules, rng, .. } = &mut *state;
        let mut chosen = None;
        for (rule, matched_calls) in rules.iter_mut().filter(|(rule, _)| rule.verb.is_none_or(|only| only == verb)) {
            *matched_calls += 1;
            let is_due = *matched_calls >= rule.from && *matched_calls - rule.from < rule.times;
            if is_due && chosen.is_none() && rng.random_range(0..1000) < rule.per_mille {
                chosen = Some(rule.fault.clone());
            }
        }
        chosen
    }

    async fn apply<T>(
        &self,
        verb: Verb,
        key: &Key,
        operation: impl Future<Output = Result<T, UfsError>>,
    ) -> Result<(T, Option<Fault>), UfsError> {
        let fail = |failure| Err(UfsError::new(verb, self.uri.as_str(), Some(key), failure));
        let fault = self.choose_fault(verb);
        match &fault {
            Some(Fault::Fail(failure)) => return fail(failure.clone()),
            Some(Fault::LoseAnswer(failure)) => {
                operation.await?;
                return fail(failure.clone());
            }
            Some(Fault::Delay(delay)) => tokio::time::sleep(*delay).await,
            Some(Fault::CutAfter(..) | Fault::EndAfter(_) | Fault::LieAboutLength(_) | Fault::Stale) | None => {}
        }
        Ok((operation.await?, fault))
    }
}

#[async_trait]
impl UnderStore for Faulty {
    fn uri(&self) -> &str {
        self.inner.uri()
    }
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }
    async fn check(&self) -> Result<(), UfsError> {
        self.apply(Verb::Check, &Key::root(), self.inner.check()).await.map(|(response, _)| response)
    }
    async fn stat(&self, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        let (found, fault) = self.apply(Verb::Stat, key, self.inner.stat(key)).await?;
        Ok(match fault {
            Some(Fault::LieAboutLength(extra_bytes)) => found.map(|info| overstate_length(info, extra_bytes)),
            Some(_) | None => found,
        })
    }
    async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.listing((dir.clone(), after.cloned(), limit, false), self.inner.list(dir, after, limit)).await
    }
    async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        self.listing((dir.clone(), after.cloned(), limit, true), self.inner.list_recursive(dir, after, limit)).await
    }
    async fn read(
        &self,
        key: &Key,
        range: Range<u64>,
        condition: Option<&Fingerprint>,
    ) -> Result<ReadStream, UfsError> {
        let (opened, fault) = self.apply(Verb::Read, key, self.inner.read(key, range, condition)).await?;
        let (limit, failure) = match fault {
            Some(Fault::CutAfter(bytes, failure)) => (bytes, Some(failure)),
            Some(Fault::EndAfter(bytes)) => (bytes, None),
            Some(_) | None => return Ok(opened),
        };
        let error = failure.map(|failure| Err(UfsError::new(Verb::Read, self.uri(), Some(key), failure)));
        let body = opened.body.scan(limit, |remaining, chunk| {
            let truncated = chunk.map(|bytes: Bytes| {
                let size = usize::try_from(*remaining).unwrap_or(usize::MAX).min(bytes.len());
                *remaining -= u64::try_from(size).expect("a usize fits in u64");
                bytes.slice(..size)
            });
            let is_exhausted = matches!(&truncated, Ok(bytes) if bytes.is_empty());
            std::future::ready((!is_exhausted).then_some(truncated))
        });
        Ok(ReadStream { body: body.chain(stream::iter(error)).boxed(), ..opened })
    }
    fn splits_whole_read(&self, version: &Fingerprint) -> bool {
        self.inner.splits_whole_read(version)
    }
    async fn write(&self, key: &Key, options: WriteOptions) -> Result<Box<dyn Writer>, UfsError> {
        let (inner, _) = self.apply(Verb::Write, key, self.inner.write(key, options)).await?;
        Ok(Box::new(FaultyWriter { inner, key: key.clone(), shared: self.shared.clone() }))
    }
    async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError> {
        self.apply(Verb::Delete, key, self.inner.delete(key, expected)).await.map(|(response, _)| response)
    }
    async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError> {
        self.apply(Verb::Delete, dir, self.inner.delete_dir(dir)).await.map(|(response, _)| response)
    }
    async fn make_dir(&self, dir: &Key, mode: Option<Mode>) -> Result<(), UfsError> {
        self.apply(Verb::MakeDir, dir, self.inner.make_dir(dir, mode)).await.map(|(response, _)| response)
    }
    async fn rename(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        self.apply(Verb::Rename, from, self.inner.rename(from, to)).await.map(|(response, _)| response)
    }
    async fn copy(&self, from: &Key, to: &Key, expected: Option<&Fingerprint>) -> Result<ObjectInfo, UfsError> {
        self.apply(Verb::Copy, from, self.inner.copy(from, to, expected)).await.map(|(response, _)| response)
    }
    async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        Ok(self.apply(Verb::List, dir, self.inner.list_versions(dir, after, limit)).await?.0)
    }
    async fn stat_version(&self, key: &str) -> Result<Option<ObjectVersion>, UfsError> {
        Ok(self.apply(Verb::Stat, &Key::unchecked(key), self.inner.stat_version(key)).await?.0)
    }
    async fn copy_version(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        Ok(self.apply(Verb::Copy, &Key::unchecked(&source.key), self.inner.copy_version(source, to)).await?.0)
    }
    async fn copy_if_absent(&self, source: &ObjectVersion, to: &str) -> Result<ObjectVersion, UfsError> {
        Ok(self.apply(Verb::Copy, &Key::unchecked(&source.key), self.inner.copy_if_absent(source, to)).await?.0)
    }
    async fn replace_version(
        &self,
        source: &ObjectVersion,
        to: &str,
        replaced: &ObjectVersion,
    ) -> Result<ObjectVersion, UfsError> {
        Ok(self
            .apply(Verb::Copy, &Key::unchecked(&source.key), self.inner.replace_version(source, to, replaced))
            .await?
            .0)
    }
    async fn rename_over(&self, from: &Key, to: &Key) -> Result<(), UfsError> {
        self.apply(Verb::Rename, from, self.inner.rename_over(from, to)).await.map(drop)
    }
    async fn headers(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<BTreeMap<String, String>, UfsError> {
        Ok(self.apply(Verb::Stat, key, self.inner.headers(key, expected)).await?.0)
    }
    async fn tags(&self, key: &Key) -> Result<Tags, UfsError> {
        Ok(self.apply(Verb::Stat, key, self.inner.tags(key)).await?.0)
    }
    async fn set_tags(&self, key: &Key, tags: &Tags) -> Result<(), UfsError> {
        self.apply(Verb::SetAttributes, key, self.inner.set_tags(key, tags)).await.map(drop)
    }
    async fn put_marker(&self, dir: &Key, headers: &BTreeMap<String, String>) -> Result<(), UfsError> {
        self.apply(Verb::MakeDir, dir, self.inner.put_marker(dir, headers)).await.map(drop)
    }
    async fn delete_versions(&self, objects: &[ObjectVersion]) -> Result<Vec<Result<Removal, UfsError>>, UfsError> {
        Ok(self.apply(Verb::Delete, &first_key(objects), self.inner.delete_versions(objects)).await?.0)
    }
    async fn abort_upload(&self, key: &Key, id: &str) -> Result<(), UfsError> {
        self.apply(Verb::Delete, key, self.inner.abort_upload(key, id)).await.map(drop)
    }
    async fn set_attributes(&self, key: &Key, attributes: &Attributes) -> Result<(), UfsError> {
        self.apply(Verb::SetAttributes, key, self.inner.set_attributes(key, attributes))
            .await
            .map(|(response, _)| response)
    }
    async fn sweep(&self, before: UnixMs) -> Result<u64, UfsError> {
        self.apply(Verb::Sweep, &Key::root(), self.inner.sweep(before)).await.map(|(response, _)| response)
    }
}

struct FaultyWriter {
    inner: Box<dyn Writer>,
    key: Key,
    shared: Arc<Shared>,
}

#[async_trait]
impl Writer for FaultyWriter {
    async fn copy_prefix(&mut self, length: u64) -> Result<bool, UfsError> {
        self.shared.apply(Verb::Copy, &self.key, self.inner.copy_prefix(length)).await.map(|(response, _)| response)
    }
    async fn write(&mut self, bytes: Bytes) -> Result<(), UfsError> {
        self.inner.write(bytes).await
    }
    fn set_condition(&mut self, condition: Condition) {
        self.inner.set_condition(condition);
    }

    async fn finish(&mut self) -> Result<ObjectInfo, UfsError> {
        self.shared.apply(Verb::Write, &self.key, self.inner.finish()).await.map(|(response, _)| response)
    }
    async fn abort(&mut self) -> Result<(), UfsError> {
        self.inner.abort().await
    }
}
