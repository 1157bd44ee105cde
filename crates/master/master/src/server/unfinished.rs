//! The store changes that a master's previous run has left unfinished, for a program that embeds a single master.
//!
//! A master that starts with [`MasterConfig::holds_store_changes`](crate::MasterConfig) leaves them alone until the
//! program has decided what to do with them.

use super::Master;
use master_shared::error::Error;
use meta::{CloseIntent, Intent, IntentEnd, IntentKind, Op};
use std::sync::atomic::Ordering;
use types::{GfsPath, Principal};

/// A change of a store that has begun, but not ended.
#[derive(Debug)]
#[non_exhaustive]
pub enum UnfinishedChange {
    Rename {
        from: GfsPath,
        to: GfsPath,
        /// Whether the target is complete, and only the source remains to be deleted.
        is_committed: bool,
    },
    Delete {
        path: GfsPath,
    },
    /// A change that takes one request, such as a new directory.
    Other,
}

impl Master {
    pub async fn unfinished_changes(&self) -> Result<Vec<UnfinishedChange>, Error> {
        Ok(self.changing_intents().await?.iter().map(describe).collect())
    }

    /// Ends the unfinished changes without a request to the store. Their names then show what the store holds.
    pub async fn abandon_changes(&self, reason: &str) -> Result<(), Error> {
        for intent in self.changing_intents().await? {
            let end = IntentEnd::Refused { why: reason.to_owned() };
            let close = CloseIntent { intent: intent.id, attempt: intent.attempt, end };
            self.handle.submit(&Principal::system(), None, Op::CloseIntent(close)).await?;
        }
        Ok(())
    }

    /// Lets this master change its stores. The callers of the unfinished changes have ended with the program, so the
    /// changes that need one stop at once.
    pub async fn release_changes(&self) -> Result<(), Error> {
        let shared = &self.handle.shared;
        for intent in self.changing_intents().await? {
            if let (Some(tree), Some(operation)) = (intent.tree(), intent.operation) {
                shared.stop_requests.record(&tree.user, operation);
            }
        }
        shared.holds_store_changes.store(false, Ordering::Release);
        Ok(())
    }

    async fn changing_intents(&self) -> Result<Vec<Intent>, Error> {
        let mut intents = self.handle.read(meta::intents).await?;
        // The leader settles a draft with a lookup.
        intents.retain(|intent| !matches!(intent.kind, IntentKind::Publish { .. }));
        Ok(intents)
    }
}

fn describe(intent: &Intent) -> UnfinishedChange {
    let Some(tree) = intent.tree() else { return UnfinishedChange::Other };
    let source = tree.source.path.clone();
    match tree.target() {
        Some(target) => {
            UnfinishedChange::Rename { from: source, to: target.path.clone(), is_committed: tree.is_committed() }
        }
        None => UnfinishedChange::Delete { path: source },
    }
}
