//! Freshness policies, active sync, consistency checks, TTLs and suspended rules.

use super::credentials::{TokenInfo, token_info};
use crate::{Error, FileSystem, Result};
use proto::admin::data_freshness_client::DataFreshnessClient;
use proto::admin::{
    AccessKey, AddSyncPointRequest, CompareWithStoreRequest, GetTtlRequest, Inconsistency, ListFreshnessRequest,
    ListSuspendedRulesRequest, ListSyncPointsRequest, ListTtlsRequest, ResumeRulesRequest, SetFreshnessRequest,
    SetTtlRequest, SyncPoint, TtlAction, TtlRule,
};
use proto::convert::freshness;
use proto::grpc::file::{RetryFailedPersistencePRequest, StopSyncPOptions, StopSyncPRequest};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{FreshnessPolicy, GfsPath};

/// Options for [`FileSystem::check_consistency`].
#[derive(Clone, Copy, Default, Debug)]
pub struct CheckConsistency {
    /// Update the namespace from the under store, which is never modified.
    pub repair: bool,
    /// Concurrent lookups in the under store. 0 selects the master's default.
    pub concurrency: u32,
}

/// The rules that a restore has suspended, because they may have been withdrawn after the backup.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct SuspendedRules {
    /// TTL rules that delete objects, in path order.
    pub ttls: Vec<TtlRule>,
    /// Access keys of the S3 gateway, ordered by id.
    pub access_keys: Vec<AccessKey>,
    /// The first 1,000 tokens, ordered by id. [`FileSystem::tokens`] lists all.
    pub tokens: Vec<TokenInfo>,
    pub token_count: u64,
    /// Only superusers can log in with a certificate, Kerberos or OIDC.
    pub logins: bool,
}

impl FileSystem {
    /// Sets how far the cached metadata of a namespace is trusted. Errors: NotFound, Denied except for superusers.
    pub async fn set_freshness(&self, name: &str, policy: FreshnessPolicy) -> Result<()> {
        let request = SetFreshnessRequest { name: name.to_owned(), max_age_ms: freshness::to_wire(policy) };
        self.shared.master.call("set the freshness of", name, request).await.map(drop)
    }

    /// Returns the policy in effect for each namespace and the root store, by path.
    pub async fn freshness_policies(&self) -> Result<BTreeMap<String, FreshnessPolicy>> {
        let listed = self.shared.master.call("list", "freshness policies", ListFreshnessRequest {}).await?;
        Ok(listed
            .namespaces
            .into_iter()
            .map(|namespace| (namespace.path, freshness::from_wire(namespace.max_age_ms)))
            .collect())
    }

    /// Lists the rules that wait for [`FileSystem::resume_rules`]. Errors: Denied except for superusers.
    pub async fn suspended_rules(&self) -> Result<SuspendedRules> {
        let (mut rules, mut next) = (SuspendedRules::default(), Some(0));
        while let Some(cursor) = next {
            let page = self.shared.master.call("list", "suspended rules", ListSuspendedRulesRequest { cursor }).await?;
            rules.ttls.extend(page.ttls);
            rules.access_keys.extend(page.access_keys);
            rules.tokens.extend(page.tokens.into_iter().map(token_info));
            rules.token_count += page.token_count;
            rules.logins |= page.logins;
            next = page.next;
        }
        rules.ttls.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(rules)
    }

    /// Puts all suspended rules back in force. Errors: Denied except for superusers.
    pub async fn resume_rules(&self) -> Result<()> {
        self.shared.master.call("confirm", "the restored rules", ResumeRulesRequest {}).await.map(drop)
    }

    /// Makes a directory a sync point, or changes its options. With `prefetch`, new files are loaded into the cache.
    ///
    /// Errors: NotFound, Denied except for superusers, Precondition if it overlaps another sync point.
    pub async fn start_sync(&self, path: &GfsPath, prefetch: bool) -> Result<()> {
        let request = AddSyncPointRequest { path: path.to_string(), prefetch, operation: self.new_operation() };
        self.shared.master.call("start syncing", path.as_str(), request).await.map(drop)
    }

    /// Removes a sync point. Errors: Denied except for superusers, Precondition if there is none at `path`.
    pub async fn stop_sync(&self, path: &GfsPath) -> Result<()> {
        let options = Some(StopSyncPOptions { common_options: self.new_mutation_options() });
        let request = StopSyncPRequest { path: Some(path.to_string()), options };
        self.shared.master.call("stop syncing", path.as_str(), request).await.map(drop)
    }

    /// Lists the sync points in path order. Errors: Denied except for superusers.
    pub async fn sync_points(&self) -> Result<Vec<SyncPoint>> {
        Ok(self.shared.master.call("list", "sync points", ListSyncPointsRequest {}).await?.points)
    }

    /// Compares a file or tree with its under store, and passes each difference to `report`. Errors: NotFound, Denied.
    pub async fn check_consistency(
        &self,
        path: &GfsPath,
        options: CheckConsistency,
        mut report: impl FnMut(Inconsistency),
    ) -> Result<()> {
        let CheckConsistency { repair, concurrency } = options;
        let call = |service| async move {
            let request = CompareWithStoreRequest { path: path.to_string(), repair, concurrency };
            DataFreshnessClient::new(service).compare_with_store(request).await.map(tonic::Response::into_inner)
        };
        let mut steps = self.shared.master.call_streaming("check", path.as_str(), call).await?;
        let refused = |status| Error::refused("check", path.as_str(), &status);
        while let Some(step) = steps.message().await.map_err(refused)? {
            step.found.into_iter().for_each(&mut report);
        }
        Ok(())
    }

    /// Sets or removes the TTL of a file, or of the files below a directory.
    ///
    /// Errors: NotFound, Denied except for the owner.
    pub async fn set_ttl(&self, path: &GfsPath, ttl: Option<(Duration, TtlAction)>) -> Result<()> {
        let request = SetTtlRequest {
            path: path.to_string(),
            ttl_ms: ttl.map(|(lifetime, _)| u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX)),
            action: ttl.unwrap_or_default().1.into(),
            operation: self.new_operation(),
        };
        self.shared.master.call("change the TTL of", path.as_str(), request).await.map(drop)
    }

    /// Returns the TTL that applies to a path: its own, or an inherited one. Errors: NotFound, Denied.
    pub async fn ttl(&self, path: &GfsPath) -> Result<Option<TtlRule>> {
        let request = GetTtlRequest { path: path.to_string() };
        Ok(self.shared.master.call("get the TTL of", path.as_str(), request).await?.rule)
    }

    /// Lists all TTLs in path order. Errors: Denied except for superusers.
    pub async fn ttls(&self) -> Result<Vec<TtlRule>> {
        let (mut rules, mut next) = (Vec::new(), Some(0));
        while let Some(cursor) = next {
            let page = self.shared.master.call("list", "TTLs", ListTtlsRequest { cursor }).await?;
            rules.extend(page.rules);
            next = page.next;
        }
        rules.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(rules)
    }

    /// Retries all failed and parked uploads now, and returns whether there were any.
    ///
    /// Errors: Denied except for superusers.
    pub async fn retry_failed_persists(&self) -> Result<bool> {
        Ok(self.shared.master.call("retry", "failed uploads", RetryFailedPersistencePRequest {}).await?.effective())
    }
}
