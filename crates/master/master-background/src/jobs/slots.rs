//! Chooses the jobs that run. A job that loses its slot is suspended.
//!
//! Automatic jobs take slots by priority. Users divide the others evenly, so one user has them all only while nobody
//! else needs one.

use meta::{Caller, JobId, Read, StoreError};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum number of running jobs.
const RUNNING_MAX: usize = 16;

#[derive(Default)]
pub struct Slots {
    /// Saves reading the record of every queued job in each round.
    submitters: BTreeMap<JobId, Caller>,
}

impl Slots {
    pub fn choose(&mut self, read: &dyn Read) -> Result<Vec<JobId>, StoreError> {
        let mut active = meta::job_table(read)?.active;
        // At equal priority, automatic jobs come first, so that users' jobs cannot delay a repair.
        active.sort_by_key(|row| Reverse((row.priority, row.automatic)));
        let mut known = std::mem::take(&mut self.submitters);
        let mut counts = BTreeMap::new();
        let mut ranked = Vec::new();
        for row in active.iter().filter(|row| !row.automatic) {
            let submitter = match known.remove(&row.id) {
                Some(submitter) => submitter,
                // The runner reports an unreadable record, which must not stop the other jobs.
                None => meta::job(read, row.id).ok().flatten().map_or_else(Caller::system, |job| job.submitter),
            };
            let round = counts.entry(submitter.user.clone()).or_insert(0_usize);
            *round += 1;
            ranked.push(((*round, !submitter.superuser), row.id));
            self.submitters.insert(row.id, submitter);
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        let mut user_jobs = ranked.into_iter().map(|(_, id)| id);
        let slots = active.iter().take(RUNNING_MAX);
        Ok(slots.filter_map(|row| if row.automatic { Some(row.id) } else { user_jobs.next() }).collect())
    }
}
