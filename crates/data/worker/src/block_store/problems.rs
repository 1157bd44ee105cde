//! Detects shortages of space or connections and a wrong clock, for heartbeats and metrics.

use super::BlockStore;
use proto::admin::{ProblemKind, ServerProblem};
use tier::{Directory, Tiers, Volatile};
use types::size;

/// Non-evictable data is reported from this percentage of its limit on. The alert rule has the same threshold.
const UNEVICTABLE_PERCENT_REPORTED: u64 = 85;

impl BlockStore {
    pub fn problems(&self) -> Vec<ServerProblem> {
        let state = self.inner.state.lock();
        let problem = |kind: ProblemKind, text| ServerProblem { kind: kind.into(), text };
        let mut problems = Vec::new();
        for dir in state.tiers.directories().filter(|dir| is_shrunken(dir)) {
            let path = self.inner.dir(dir.spec.index).root.display();
            let (usable, capacity) = (size(dir.usable_bytes()), size(dir.capacity_bytes()));
            let text = format!("other files on its disk leave {path} only {usable} of {capacity}; free space there");
            problems.push(problem(ProblemKind::ShrunkenDirectory, text));
        }
        let (bytes, limit) = unevictable_usage(&state.tiers);
        if percent(bytes, limit) >= UNEVICTABLE_PERCENT_REPORTED {
            let (bytes, limit) = (size(bytes), size(limit));
            let text = format!(
                "unpersisted and pinned data take {bytes}, and writes to the cache fail at {limit}; persist, unpin or \
                 remove files"
            );
            problems.push(problem(ProblemKind::Unevictable, text));
        }
        let refusals = self.inner.metrics.refused_connections.problem();
        problems.extend(refusals.map(|text| problem(ProblemKind::Unknown, text)));
        problems.extend(ufs::clock_problem().map(|text| problem(ProblemKind::Unknown, text)));
        problems
    }

    /// Returns the non-evictable data as a percentage of the amount at which writes fail.
    pub fn unevictable_percent(&self) -> u64 {
        let (bytes, limit) = unevictable_usage(&self.inner.state.lock().tiers);
        percent(bytes, limit)
    }
}

/// Returns whether a directory works, but its file system has space for less than half of its capacity.
pub(super) fn is_shrunken(dir: &Directory) -> bool {
    dir.is_writable() && dir.usable_bytes() < dir.capacity_bytes() / 2
}

/// Returns the non-evictable bytes and their limit. Volatile directories are left out if unpersisted blocks can only go
/// to others, because their free space does not keep a write from failing.
fn unevictable_usage(tiers: &Tiers) -> (u64, u64) {
    let settings = tiers.settings();
    let writable = || tiers.directories().filter(|dir| dir.is_writable());
    let takes_unpersisted = |dir: &Directory| settings.volatile == Volatile::Allow || !dir.spec.medium.is_volatile();
    let only_pins_fit = !writable().any(takes_unpersisted);
    writable().filter(|dir| only_pins_fit || takes_unpersisted(dir)).fold((0, 0), |(bytes, limit), dir| {
        let usable = dir.usable_bytes();
        (bytes + dir.kept_bytes, limit + usable - settings.read_share_min.of(usable))
    })
}

fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100) / whole.max(1)
}
