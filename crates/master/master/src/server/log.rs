//! The journal that a master starts on: local segment files, or the shared journal of ZooKeeper mode.

use journal::disk::RealDisk;
use journal::{JournalLog, LogReader, LogWriter, Recovered, SegmentLog};
use master_driver::{Handle, on_persisted};
use master_ha::shared_journal::{Joined, NoReader, Supervisor};
use master_shared::config::MasterConfig;
use master_shared::error::Error;
use master_shared::storage::{open_log, open_state};
use rpc::ClusterKey;
use std::sync::Arc;

pub(super) enum Log {
    Local(Box<SegmentLog<RealDisk>>),
    Shared(Box<Joined>),
}

/// Returns the journal, its contents and the metastore.
pub(super) fn open(
    config: &MasterConfig,
    key: &ClusterKey,
    joined: Option<Joined>,
) -> Result<(Log, Recovered, Arc<dyn meta::Store>), Error> {
    if let Some(joined) = joined {
        let (last, state) = (joined.reader.last(), joined.state.clone());
        return Ok((Log::Shared(Box::new(joined)), Recovered::after(key.group_id(), last.index, last.term), state));
    }
    let (log, recovered) = open_log(config, config.group.as_ref().map(|_| key.group_id()))?;
    let state = open_state(config, &config.metastore_dir, recovered.cluster)?;
    Ok((Log::Local(Box::new(log)), recovered, state))
}

impl Log {
    pub(super) fn reader(&self) -> Arc<dyn LogReader> {
        match self {
            Log::Local(log) => log.reader(),
            Log::Shared(_) => Arc::new(NoReader),
        }
    }

    /// Starts the journal thread, and for a shared journal the supervisor, which advertises these ports.
    pub(super) fn start(
        self,
        handle: &Handle,
        rpc_port: u16,
        internal_port: u16,
    ) -> Result<(LogWriter, Option<Supervisor>), Error> {
        let (clock, on_done) = (handle.shared.clock.clone(), on_persisted(handle));
        let (writer, supervisor) = match self {
            Log::Local(log) => (LogWriter::start(*log, clock, on_done), None),
            Log::Shared(joined) => {
                let (supervisor, log) = Supervisor::start(*joined, handle.clone(), rpc_port, internal_port);
                (LogWriter::start(log, clock, on_done), Some(supervisor))
            }
        };
        Ok((writer.map_err(|err| Error::Start(format!("cannot start the journal thread: {err}")))?, supervisor))
    }
}
