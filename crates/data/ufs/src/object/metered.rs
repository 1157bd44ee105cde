//! Counts the HTTP requests and body bytes that a bucket's provider bills.
//!
//! It wraps the network, so it sees retries and every request of an operation, but no requests for credentials.

use super::network::{Body, Chunks, Transport};
use super::transport::content_length;
use crate::error::Failure;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::header::RANGE;
use http::{Method, Request, Response};
use std::sync::{Arc, OnceLock};
use types::{Usage, UsageMeter};

/// Empty until the store's owner attaches a meter.
pub(super) type MeterSlot = Arc<OnceLock<Arc<UsageMeter>>>;

pub(super) struct Metered {
    pub network: Arc<dyn Transport>,
    pub meter: MeterSlot,
}

/// Counts a request when it is dropped, so that a cancelled request is counted too.
struct UsageGuard<'a> {
    meter: &'a UsageMeter,
    usage: Usage,
}

impl Drop for UsageGuard<'_> {
    fn drop(&mut self) {
        self.meter.add(self.usage);
    }
}

#[async_trait]
impl Transport for Metered {
    async fn fetch(&self, request: Request<Chunks>) -> Result<Response<Body>, Failure> {
        let Some(meter) = self.meter.get() else { return self.network.fetch(request).await };
        let mut guard = UsageGuard { meter, usage: usage_of(&request) };
        // A request that fails without a response has most likely not reached the store.
        let response = self.network.fetch(request).await.inspect_err(|_| guard.usage = Usage::default())?;
        let meter = meter.clone();
        let count = move |part: &Bytes| meter.add(Usage { store_read_bytes: part.len() as u64, ..Usage::default() });
        Ok(response.map(|body| body.inspect_ok(count).boxed()))
    }
}

fn usage_of(request: &Request<Chunks>) -> Usage {
    let mut usage = Usage { store_write_bytes: content_length(request.headers()).unwrap_or(0), ..Usage::default() };
    match *request.method() {
        Method::GET if request.headers().contains_key(RANGE) => usage.store_get_requests = 1,
        Method::GET => usage.store_list_requests = 1,
        Method::HEAD => usage.store_head_requests = 1,
        Method::DELETE => usage.store_delete_requests = 1,
        _ => usage.store_write_requests = 1,
    }
    usage
}
