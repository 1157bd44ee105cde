//! Batches concurrent file lookups, since the first read of each small file needs one.
//!
//! Batch size and requests in flight are bounded. [`super::resolve::Resolver`] caches the results.

use super::MasterLink;
use crate::error::WorkerError;
use futures::future::join_all;
use parking_lot::Mutex;
use proto::internal::{ResolveRequest, ResolveResponse};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::oneshot;
use types::ErrorKind;

/// Maximum lookups in one batch.
const BATCH_LOOKUPS_MAX: usize = 256;
/// Maximum batches in flight. With several, one slow batch does not delay the other lookups.
const SENDERS_MAX: usize = 8;

struct Lookup {
    request: ResolveRequest,
    reply: oneshot::Sender<Result<ResolveResponse, WorkerError>>,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Lookup>,
    /// Number of tasks that send batches. Each ends when it finds the queue empty.
    sender_count: usize,
    /// A new task has not looked at the queue yet, so it will also pick up lookups that arrive now.
    is_sender_starting: bool,
}

pub struct ResolveBatcher {
    link: Arc<MasterLink>,
    state: Mutex<State>,
}

impl ResolveBatcher {
    pub fn new(link: Arc<MasterLink>) -> Arc<ResolveBatcher> {
        Arc::new(ResolveBatcher { link, state: Mutex::default() })
    }

    /// Resolves a container for reading, as part of the next batch. Cancel-safe.
    pub async fn resolve(self: &Arc<Self>, request: ResolveRequest) -> Result<ResolveResponse, WorkerError> {
        let (reply, response) = oneshot::channel();
        {
            let mut state = self.state.lock();
            state.queue.push_back(Lookup { request, reply });
            if !state.is_sender_starting && state.sender_count < SENDERS_MAX {
                state.is_sender_starting = true;
                state.sender_count += 1;
                tokio::spawn(Arc::clone(self).drain_queue());
            }
        }
        response.await.unwrap_or(Err(WorkerError::Stopping))
    }

    async fn drain_queue(self: Arc<Self>) {
        loop {
            let mut lookups: Vec<Lookup> = {
                let mut state = self.state.lock();
                state.is_sender_starting = false;
                if state.queue.is_empty() {
                    state.sender_count -= 1;
                    return;
                }
                let count = state.queue.len().min(BATCH_LOOKUPS_MAX);
                state.queue.drain(..count).collect()
            };
            // A caller that was cancelled needs no response.
            lookups.retain(|lookup| !lookup.reply.is_closed());
            if lookups.len() > 1 {
                lookups = self.send_batch(lookups).await;
            }
            let single_calls = lookups.into_iter().map(|Lookup { request, reply }| async {
                let _ = reply.send(self.link.resolve(request).await);
            });
            join_all(single_calls).await;
        }
    }

    /// Sends a batch and returns the lookups that it did not resolve. A batch carries no errors for single lookups, so
    /// each of these must be repeated on its own.
    async fn send_batch(&self, lookups: Vec<Lookup>) -> Vec<Lookup> {
        let requests = lookups.iter().map(|lookup| lookup.request.clone()).collect();
        match self.link.resolve_many(requests).await {
            Ok(responses) => {
                let mut responses = responses.into_iter();
                let mut unresolved = Vec::new();
                for lookup in lookups {
                    match responses.next().flatten() {
                        Some(response) => drop(lookup.reply.send(Ok(response))),
                        None => unresolved.push(lookup),
                    }
                }
                unresolved
            }
            // A master of an older release does not support batches.
            Err(error) if error.kind() == ErrorKind::Unimplemented => lookups,
            Err(error) => {
                for lookup in lookups {
                    let _ = lookup.reply.send(Err(error.clone()));
                }
                Vec::new()
            }
        }
    }
}
