//! Tells the leader of reads that no worker sees, so that warming can roll through an epoch.

use crate::{FileStatus, FileSystem};
use proto::REPORTED_OPENS_MAX;
use proto::admin::{ReportOpensRequest, TreeHits};
use std::time::Duration;
use types::GfsPath;

/// A later report would put the reads into the wrong place of their epoch.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

impl FileSystem {
    /// Returns the roots of the trees whose passes the leader follows, deepest first. Returns none after a failure.
    #[doc(hidden)]
    pub async fn followed_trees(&self) -> Vec<GfsPath> {
        self.send_opens(Vec::new()).await.iter().filter_map(|root| GfsPath::parse(root).ok()).collect()
    }

    /// Reports the files among `opened` that are in one of `trees`. Best effort.
    #[doc(hidden)]
    pub async fn report_opens(&self, trees: &[GfsPath], opened: &[&FileStatus]) {
        let mut opens = Vec::new();
        for file in opened.iter().take(REPORTED_OPENS_MAX) {
            if let Some(root) = trees.iter().find(|root| file.path.is_within(root)) {
                TreeHits::list_of(&mut opens, root.as_str()).push(file.file.container().0);
            }
        }
        if !opens.is_empty() {
            self.send_opens(opens).await;
        }
    }

    async fn send_opens(&self, opens: Vec<TreeHits>) -> Vec<String> {
        let request = ReportOpensRequest { opens, zone: self.shared.workers.zone().map(str::to_owned) };
        match tokio::time::timeout(REPORT_TIMEOUT, self.shared.master.call("report", "opens", request)).await {
            Ok(Ok(response)) => response.trees,
            Ok(Err(_)) | Err(_) => Vec::new(),
        }
    }
}
