//! Reports the responses of a bucket to the watch of their request.
//!
//! It lies below the transports that buffer a response, so it sees a slow body advance.

use super::network::{Body, Chunks, Transport};
use crate::error::Failure;
use crate::flow::Watch;
use async_trait::async_trait;
use http::{Request, Response};
use std::sync::Arc;

pub(super) struct Observed(pub Arc<dyn Transport>);

#[async_trait]
impl Transport for Observed {
    async fn fetch(&self, request: Request<Chunks>) -> Result<Response<Body>, Failure> {
        let Some(watch) = Watch::current() else { return self.0.fetch(request).await };
        let response = self.0.fetch(request).await?;
        if !response.status().is_success() {
            watch.hear();
            return Ok(response);
        }
        watch.record_response();
        Ok(response.map(|body| watch.observe(body)))
    }
}
