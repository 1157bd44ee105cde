//! Sends conditional writes and deletes in the form that a store accepts.
//!
//! A condition is dropped only if the store says that it is not implemented, and then accepts the request without it. A
//! failed precondition, a denial or a timeout never disables one.

use super::provider::Protocol;
use super::request::Call;
use super::{Bucket, bare_tag, header_tag};
use crate::error::{Failure, UfsError};
use crate::store::Condition;
use bytes::Bytes;
use http::header::IF_MATCH;
use http::{HeaderName, Response};
use types::Quirk;

/// A request that can have a condition. Stores implement the conditions of each one separately.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mutation {
    Put,
    Complete,
    Copy,
    Delete,
}

impl Mutation {
    /// Returns the quirk of a store that lacks `condition` on this request, or `None` if there is nothing to lack.
    pub fn quirk(self, condition: &Condition) -> Option<Quirk> {
        match (self, condition) {
            (Mutation::Put, Condition::Absent) => Some(Quirk::NoPutIfAbsent),
            (Mutation::Put, Condition::Is(_)) => Some(Quirk::NoPutIfMatch),
            (Mutation::Complete, Condition::Absent) => Some(Quirk::NoCompleteIfAbsent),
            (Mutation::Complete, Condition::Is(_)) => Some(Quirk::NoCompleteIfMatch),
            (Mutation::Copy, Condition::Absent) => Some(Quirk::NoCopyIfAbsent),
            (Mutation::Copy, Condition::Is(_)) => Some(Quirk::NoCopyIfMatch),
            (Mutation::Delete, Condition::Is(_)) => Some(Quirk::NoDeleteIfMatch),
            (Mutation::Delete, Condition::Absent) | (_, Condition::Any) => None,
        }
    }
}

impl Bucket {
    /// Returns whether [`Call::send_if`] omits this condition.
    pub(super) fn lacks(&self, mutation: Mutation, condition: &Condition) -> bool {
        mutation.quirk(condition).is_some_and(|quirk| self.has(quirk))
    }
}

impl Call<'_> {
    /// Sends the request with `condition` on its target. If the store is known to lack the condition, or may ignore it,
    /// the caller must check the version first.
    pub async fn send_if(&self, mutation: Mutation, condition: &Condition) -> Result<Response<Bytes>, UfsError> {
        if mutation != Mutation::Delete {
            self.bucket.check_parents(self.verb, self.key).await?;
        }
        let Some(quirk) = mutation.quirk(condition).filter(|quirk| !self.bucket.has(*quirk)) else {
            return self.send().await;
        };
        match Box::pin(self.send_guarded(mutation, condition)).await {
            Err(error) if error.is_unsupported() => {
                Box::pin(self.check(mutation, condition)).await?;
                self.send().await.inspect(|_| self.bucket.learn(quirk))
            }
            outcome => outcome,
        }
    }

    /// Sends the request with `condition`, and without a fallback.
    pub async fn send_guarded(&self, mutation: Mutation, condition: &Condition) -> Result<Response<Bytes>, UfsError> {
        let bucket = self.bucket;
        let tag = match condition {
            Condition::Any => None,
            Condition::Is(expected) if bucket.provider.guards_by_generation => {
                return Box::pin(self.send_if_generation(expected)).await;
            }
            Condition::Is(expected) => header_tag(expected),
            Condition::Absent => {
                let guard = &bucket.provider.if_absent;
                return self.clone().header(HeaderName::from_static(guard.name), guard.value).send().await;
            }
        };
        let Some(quoted) = tag else { return self.send().await };
        let unquoted = bare_tag(&quoted);
        let [usual, other] = if bucket.has(Quirk::UnquotedEtags) { [unquoted, quoted] } else { [quoted, unquoted] };
        let refusal = match self.clone().header(IF_MATCH, usual).send().await {
            Err(error) if error.is_changed() && !bucket.provider.enforces_conditions => error,
            // Azure also fails the condition of a blob that is already deleted.
            Err(error)
                if error.is_changed() && mutation == Mutation::Delete && bucket.provider.protocol == Protocol::Blob =>
            {
                self.check(mutation, condition).await?;
                return Err(error);
            }
            outcome => return outcome,
        };
        // Ceph compares the quotes too. If the version is still the expected one, only its spelling was refused.
        self.check(mutation, condition).await?;
        match self.clone().header(IF_MATCH, other).send().await {
            Err(error) if matches!(error.failure(), Failure::BadRequest { .. } | Failure::Unsupported { .. }) => {
                Err(refusal)
            }
            outcome => outcome.inspect(|_| bucket.learn(Quirk::UnquotedEtags)),
        }
    }

    async fn check(&self, mutation: Mutation, condition: &Condition) -> Result<(), UfsError> {
        if let (Mutation::Delete, Condition::Is(expected)) = (mutation, condition) {
            let found = self.bucket.head_expecting(self.verb, self.key, Some(expected)).await?;
            return found.map(drop).ok_or_else(|| self.error(Failure::NotFound));
        }
        self.bucket.check_condition(self.key, condition).await
    }
}
