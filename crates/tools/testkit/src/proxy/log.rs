//! The log of the HTTP requests that have passed the proxy.

use super::Link;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A request that has ended, with or without a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoggedRequest {
    pub arrived_at: Instant,
    /// Includes the network's delays.
    pub duration: Duration,
    pub method: String,
    /// The path and query.
    pub target: String,
    pub is_copy: bool,
    /// The server's status, or 0 if it sent none.
    pub status: u16,
    /// Body bytes in both directions.
    pub body_bytes: u64,
}

/// Logs a request when it is dropped, so that interrupted requests are logged too.
pub(super) struct LogGuard<'a> {
    link: &'a Link,
    request: LoggedRequest,
}

impl<'a> LogGuard<'a> {
    /// Returns `None` unless the proxy keeps a log.
    pub(super) fn start(link: &'a Link, method: &str, target: &str, is_copy: bool) -> Option<LogGuard<'a>> {
        link.shared.log.lock().is_some().then(|| {
            link.status.store(0, Ordering::Relaxed);
            link.body_bytes.store(0, Ordering::Relaxed);
            let request = LoggedRequest {
                arrived_at: Instant::now(),
                duration: Duration::ZERO,
                method: method.to_owned(),
                target: target.to_owned(),
                is_copy,
                status: 0,
                body_bytes: 0,
            };
            LogGuard { link, request }
        })
    }
}

impl Drop for LogGuard<'_> {
    fn drop(&mut self) {
        if let Some(log) = self.link.shared.log.lock().as_mut() {
            log.push(LoggedRequest {
                duration: self.request.arrived_at.elapsed(),
                status: self.link.status.load(Ordering::Relaxed),
                body_bytes: self.link.body_bytes.load(Ordering::Relaxed),
                ..self.request.clone()
            });
        }
    }
}
