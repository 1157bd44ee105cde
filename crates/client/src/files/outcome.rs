//! Decides the outcome of a commit that failed or was interrupted.

use super::{FileError, Files, Result};
use proto::admin::{CommitGenerationRequest, Completion, SettleGenerationRequest};
use types::{ErrorKind, FileId, GfsPath};

const VERB: &str = "settle the write of";

impl Files {
    /// Decides what became of a draft whose commit failed or was interrupted, from any process of the same user. Aborts
    /// the draft if it is still open, waits until it is settled, and returns whether it was committed, by its writer or
    /// by the leader's recovery, even if later generations have replaced it since.
    ///
    /// A conditional draft whose object reached the under store without its worker's report also counts as committed.
    /// The file then has the draft's content under another id.
    ///
    /// The outcome is known for as long as operation outcomes are kept. Below feature level 14, it is known only while
    /// the generation is current or retired.
    pub async fn was_committed(&self, path: &GfsPath, draft: FileId) -> Result<bool> {
        let request = SettleGenerationRequest { file: draft.to_wire() };
        match self.fs.shared.master.call(VERB, path.as_str(), request).await {
            Ok(response) => FileError::check(VERB, path.as_str(), response.failure).map(|()| response.committed),
            Err(error) if error.kind() == ErrorKind::Unimplemented => self.probe_generation(path, draft).await,
            Err(error) => Err(error.into()),
        }
    }

    /// Asks a master of an earlier release. Once a draft is settled, committing it changes nothing, and succeeds only
    /// if its generation exists.
    async fn probe_generation(&self, path: &GfsPath, draft: FileId) -> Result<bool> {
        self.abort_draft(path, draft).await?;
        let completion = Completion { file: draft.to_wire(), path: path.to_string(), ..Completion::default() };
        let request = CommitGenerationRequest { completion: Some(completion), ..CommitGenerationRequest::default() };
        let response = self.fs.shared.master.call(VERB, path.as_str(), request).await?;
        match FileError::check(VERB, path.as_str(), response.failure) {
            Err(error) if error.kind() == ErrorKind::Precondition => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }
}
