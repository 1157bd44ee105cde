//! Grants directories to teams, and reports on remembered rights.

use crate::{FileSystem, Result};
use proto::admin::{GrantRequest, RememberedRightsRequest};
use types::GfsPath;

/// The team that [`FileSystem::grant`] gives a directory to.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Team {
    pub owner: String,
    pub group: String,
    /// Further users who may only read.
    pub reader_users: Vec<String>,
    /// Further groups that may only read.
    pub reader_groups: Vec<String>,
}

impl Team {
    /// Returns a team without further readers.
    pub fn new(owner: &str, group: &str) -> Team {
        Team { owner: owner.to_owned(), group: group.to_owned(), ..Team::default() }
    }
}

/// The rights that the cluster keeps for entries whose metadata it has dropped.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RememberedRights {
    pub entries: u64,
    pub limit: u64,
    /// Up to 100 directories that lost the rights of a private entry, and load unknown entries for their owner only.
    pub owner_only: Vec<String>,
}

impl FileSystem {
    /// Gives a directory, with its present and future contents, to a team. Creates the directory if it is missing.
    /// Returns the ancestors that the team or a reader may be unable to traverse. Errors: Denied except for superusers.
    pub async fn grant(&self, path: &GfsPath, team: Team) -> Result<Vec<String>> {
        let Team { owner, group, reader_users, reader_groups } = team;
        let request = GrantRequest { path: path.to_string(), owner, group, reader_users, reader_groups };
        Ok(self.call_while_progressing("grant", path.as_str(), request, |_| false).await?.closed_ancestors)
    }

    /// Reports on remembered rights. Errors: Denied except for superusers.
    pub async fn remembered_rights(&self) -> Result<RememberedRights> {
        let report = self.shared.master.call("count", "remembered rights", RememberedRightsRequest {}).await?;
        Ok(RememberedRights { entries: report.entries, limit: report.limit, owner_only: report.owner_only })
    }
}
