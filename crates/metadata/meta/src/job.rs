//! Records and log entries of background jobs.
//!
//! A job is a specification, a cursor and counters. Its size does not depend on the number of files that it visits.

use crate::key::StateKey;
use crate::permission::Caller;
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use types::{AclChange, ContainerId, GfsPath, InodeId, Mode, OperationId, UnixMs};

/// The maximum number of queued or running jobs.
pub const ACTIVE_JOBS_MAX: usize = 256;
/// The maximum number of failures that a job lists. Further failures are only counted.
pub const JOB_FAILURES_MAX: usize = 100;
/// Limits on the number and total length of a job's paths, which share one log entry.
pub const JOB_PATHS_MAX: usize = types::JOB_PATHS_MAX;
pub const JOB_PATH_BYTES_MAX: usize = 3 << 20;

/// Job ids count up from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct JobId(pub u64);

impl JobId {
    pub(crate) fn key(self) -> Vec<u8> {
        [StateKey::Job.bytes(), &self.0.to_be_bytes()].concat()
    }

    pub(crate) fn paths_key(self) -> Vec<u8> {
        [StateKey::JobPaths.bytes(), &self.0.to_be_bytes()].concat()
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "job {}", self.0)
    }
}

/// Proposed only from [`crate::LEVEL_JOBS`] on. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JobOp {
    /// Queues a job, unless a job with this token exists. [`JobTable::find`] returns its id.
    Submit {
        token: OperationId,
        spec: JobSpec,
        paths: Vec<GfsPath>,
    },
    /// Records progress and new failures. Rejected as stale unless `version` is the job's current version.
    Checkpoint {
        job: JobId,
        version: u64,
        progress: JobProgress,
        failures: Vec<JobFailure>,
        end: Option<JobEnd>,
    },
    Cancel(JobId),
    /// Queues a failed or cancelled job again, from its beginning.
    Retry(JobId),
    /// Changes one inode of a recursive change. Needs no permission on the directories above it.
    SetAttributes {
        inode: InodeId,
        change: AttributeChange,
    },
    /// Removes the source of a move, if it is still the generation that was copied and the copy is in its store.
    RemoveMoved {
        path: GfsPath,
        source: ContainerId,
        copy: ContainerId,
    },
    /// Changes the given bounds of a file, or the bounds that files below a directory inherit.
    SetReplication {
        path: GfsPath,
        min: Option<u32>,
        max: Option<Option<u32>>,
    },
    /// Like `SetAttributes`, for ACLs. From [`crate::LEVEL_TEAMS`].
    SetAcl {
        inode: InodeId,
        change: AclChange,
    },
}

/// The action that a job performs on each file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JobWork {
    Load {
        replicas: u32,
    },
    Free {
        forced: bool,
    },
    Persist,
    Copy(CopyWork),
    Move(CopyWork),
    /// Brings the number of cached copies within the bounds in [`ReplicationRules`].
    Replicate,
    SetAttributes(AttributeChange),
    SetAcl(AclChange),
    /// Like `Load`, with `replicas` copies in each of these zones.
    LoadZones {
        replicas: u32,
        zones: Vec<String>,
    },
}

impl JobWork {
    /// Returns a load into `zones`, or into the whole cache if there are none.
    pub fn load(replicas: u32, zones: Vec<String>) -> JobWork {
        if zones.is_empty() { JobWork::Load { replicas } } else { JobWork::LoadZones { replicas, zones } }
    }

    pub fn is_load(&self) -> bool {
        self.load_replicas().is_some()
    }

    /// Returns the number of copies, if this is a load.
    pub fn load_replicas(&self) -> Option<u32> {
        let (JobWork::Load { replicas } | JobWork::LoadZones { replicas, .. }) = self else { return None };
        Some(*replicas)
    }

    /// Returns the zones that a load names.
    pub fn zones(&self) -> &[String] {
        if let JobWork::LoadZones { zones, .. } = self { zones } else { &[] }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CopyWork {
    /// The path that the job's only path is copied to.
    pub target: GfsPath,
    pub overwrite: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AttributeChange {
    pub mode: Option<Mode>,
    pub owner: Option<String>,
    pub group: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobSpec {
    pub work: JobWork,
    /// Jobs with a higher priority run first.
    pub priority: i32,
    /// The rate limit for the whole job, summed over all workers.
    pub bytes_per_second: Option<u64>,
    /// The maximum number of concurrent tasks on workers.
    pub tasks_max: Option<u32>,
    /// The maximum number of files in progress.
    pub files_max: Option<u32>,
    /// The job fails if it has not finished this long after it was queued.
    pub lifetime_ms: Option<u64>,
    /// The job ends after the scan phase.
    pub dry_run: bool,
    pub ignore_capacity: bool,
    /// The cluster submitted the job. Such a job refreshes no metadata and ignores missing paths.
    pub automatic: bool,
}

impl JobSpec {
    /// Returns the specification of a user's job without limits.
    pub fn new(work: JobWork) -> JobSpec {
        JobSpec {
            work,
            priority: 0,
            bytes_per_second: None,
            tasks_max: None,
            files_max: None,
            lifetime_ms: None,
            dry_run: false,
            ignore_capacity: false,
            automatic: false,
        }
    }

    /// Returns the specification of a job that the cluster submits. It has a lower priority than users' jobs.
    pub fn automatic(work: JobWork) -> JobSpec {
        JobSpec { priority: -1, automatic: true, ..JobSpec::new(work) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JobState {
    Created,
    Running,
    Completed,
    Failed,
    Canceled,
}

impl JobState {
    pub fn is_finished(self) -> bool {
        !matches!(self, JobState::Created | JobState::Running)
    }
}

/// One pass over a job's paths. Each kind of work uses some of the phases, in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum JobPhase {
    /// Refreshes metadata and computes the totals.
    #[default]
    Scan,
    /// Replicates the files that are in no store.
    Unpersisted,
    Main,
    /// Copies `_SUCCESS` and similar files.
    CommitMarkers,
    /// Removes the directories that a move has emptied.
    Cleanup,
}

/// The position up to which a job has finished all entries. A directory comes after its entries, which are in name
/// order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobCursor {
    /// Index into the job's paths.
    pub root: usize,
    pub path: GfsPath,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    pub files: u64,
    pub bytes: u64,
}

impl Tally {
    pub fn add_file(&mut self, bytes: u64) {
        self.files += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

/// The counters cover exactly the entries up to the cursor.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct JobProgress {
    pub phase: JobPhase,
    pub cursor: Option<JobCursor>,
    pub total: Tally,
    pub done: Tally,
    /// Files that needed no work.
    pub skipped: Tally,
    pub failed: Tally,
    /// The cache space that a load needs, the part of it that was not cached yet, and the capacity of the workers.
    pub required_bytes: u64,
    pub missing_bytes: u64,
    pub capacity_bytes: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobFailure {
    pub path: GfsPath,
    pub reason: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JobEnd {
    /// All files were visited.
    Finished,
    Aborted(String),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Job {
    pub id: JobId,
    /// Incremented by every change to the job.
    pub version: u64,
    pub submitter: Caller,
    pub spec: JobSpec,
    pub first_path: GfsPath,
    pub path_count: usize,
    pub state: JobState,
    pub queued: UnixMs,
    pub updated: UnixMs,
    pub progress: JobProgress,
    pub failures: Vec<JobFailure>,
    /// Why the job as a whole was aborted.
    pub error: Option<String>,
}

/// The paths of a job. They are stored separately, so that a checkpoint does not rewrite them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct JobPaths(pub Vec<GfsPath>);

/// The index of all jobs. Both lists are in the order of arrival.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct JobTable {
    pub last_id: JobId,
    pub active: Vec<JobRow>,
    pub finished: Vec<JobRow>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobRow {
    pub id: JobId,
    pub token: OperationId,
    pub priority: i32,
    pub automatic: bool,
}

impl JobTable {
    pub fn rows(&self) -> impl Iterator<Item = &JobRow> {
        self.active.iter().chain(&self.finished)
    }

    pub fn find(&self, token: OperationId) -> Option<JobId> {
        self.rows().find(|row| row.token == token).map(|row| row.id)
    }
}

/// Bounds on the cached copies of each block.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Replication {
    pub min: u32,
    pub max: Option<u32>,
}

/// The inodes that have bounds of their own. Some may have been removed since.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReplicationRules(pub BTreeMap<InodeId, Replication>);

impl ReplicationRules {
    /// Returns the bounds of the last inode that has any, given the inodes along a path.
    pub fn along(&self, ancestry: &[crate::ResolvedInode]) -> Replication {
        ancestry.iter().rev().find_map(|resolved| self.0.get(&resolved.inode.id)).copied().unwrap_or_default()
    }
}

pub fn job_table(read: &dyn Read) -> Result<JobTable, StoreError> {
    Ok(fetch(read, Family::State, StateKey::JobTable)?.unwrap_or_default())
}

pub fn job(read: &dyn Read, id: JobId) -> Result<Option<Job>, StoreError> {
    fetch(read, Family::State, id.key())
}

/// Returns the paths of a job. The paths of a completed job are not kept.
pub fn job_paths(read: &dyn Read, id: JobId) -> Result<Vec<GfsPath>, StoreError> {
    Ok(fetch::<JobPaths>(read, Family::State, id.paths_key())?.map(|paths| paths.0).unwrap_or_default())
}

pub fn replication_rules(read: &dyn Read) -> Result<ReplicationRules, StoreError> {
    Ok(fetch(read, Family::State, StateKey::ReplicationRules)?.unwrap_or_default())
}
