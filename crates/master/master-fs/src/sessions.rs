//! Opens, renews and closes client sessions, and holds the generations that they open.

use super::{FileSystem, POLL_INTERVAL};
use master_shared::error::Error;
use meta::{Intent, Op, Reject, SessionId, SessionOp, TreeOperation};
use types::{ContainerId, GfsPath, OperationId, Principal};

impl FileSystem {
    /// Opens a session, or restarts its timeout if it is already open.
    pub async fn open_session(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        id: SessionId,
        description: String,
        timeout_ms: u64,
    ) -> Result<(), Error> {
        self.submit(principal, operation, Op::Session(id, SessionOp::Open { description, timeout_ms })).await?;
        self.restart_timeout(id).await
    }

    /// Waits while `path` is within the source or the target of a rename or delete. Such an operation can outlive its
    /// caller, and would take the file away from the next writer after its `open` has succeeded.
    pub async fn wait_for_tree_operations(&self, path: &GfsPath) -> Result<(), Error> {
        let covers = |tree: &TreeOperation| {
            path.is_within(&tree.source.path) || tree.target().is_some_and(|target| path.is_within(&target.path))
        };
        let is_covered =
            |read: &dyn meta::Read| Ok(self.shared().intents(read)?.iter().filter_map(Intent::tree).any(covers));
        while self.handle.read(is_covered).await? {
            self.handle.pause(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    /// Restarts a session's timeout, and replaces the list of its open generations.
    pub async fn renew_session(&self, id: SessionId, mut open: Vec<ContainerId>) -> Result<(), Error> {
        self.restart_timeout(id).await?;
        open.sort_unstable();
        open.dedup();
        self.shared().sessions.lock().set_open(id, open);
        Ok(())
    }

    pub async fn close_session(&self, principal: &Principal, id: SessionId) -> Result<(), Error> {
        self.submit(principal, None, Op::Session(id, SessionOp::Close)).await.map(drop)
    }

    /// Holds a generation that a lookup has just returned. Returns false if the generation is no longer current, in
    /// which case it may have been discarded before the hold.
    pub async fn hold(&self, id: SessionId, container: ContainerId) -> Result<bool, Error> {
        self.shared().sessions.lock().hold(id, container);
        self.handle.read(|read| meta::is_unretired(read, container)).await
    }

    /// Fails unless the session is open.
    pub(super) async fn check_session(&self, id: SessionId) -> Result<(), Error> {
        if self.handle.read(|read| meta::session(read, id)).await?.is_some() {
            return Ok(());
        }
        self.shared().check_feature(meta::Feature::SESSIONS)?;
        Err(Reject::SessionEnded.into())
    }

    /// Guarantees that no master expires the session within its timeout from the start of this call.
    async fn restart_timeout(&self, id: SessionId) -> Result<(), Error> {
        let now = self.shared().clock.monotonic();
        let is_renewed = self.shared().sessions.lock().renew(id, now);
        // This read confirms the leadership. Any later leader therefore starts its own timeout after `now`.
        self.check_session(id).await?;
        if !is_renewed {
            return Err(Reject::Busy("the session is expiring, or the leader has just changed".to_owned()).into());
        }
        Ok(())
    }
}
