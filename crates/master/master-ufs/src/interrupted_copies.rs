//! Aborts the multipart copies that a crash of this master has left open. Their parts are billed, but not listed.

use crate::stores::Stores;
use std::path::PathBuf;
use types::{ErrorKind, MountId};
use ufs::{CleanupSchedule, Key, UploadRecord};

impl Stores {
    /// Returns the directory that holds the records of this master's multipart copies.
    pub(crate) fn copy_records_dir(&self) -> PathBuf {
        self.shared.config.work_dir.join("uploads")
    }

    /// Aborts interrupted copies now and then periodically, on the leader and on standbys. Never returns.
    pub async fn abort_interrupted_copies_forever(&self) {
        let mut schedule = CleanupSchedule::default();
        loop {
            let is_done = !self.shared.holds_store_changes() && self.abort_interrupted_copies().await;
            self.shared.sleep(schedule.next_delay(is_done)).await;
        }
    }

    /// Returns false if an abort must be tried again. The directory holds a few small files, so it is read inline.
    async fn abort_interrupted_copies(&self) -> bool {
        let Ok(records) = UploadRecord::find_abandoned(&self.copy_records_dir()) else { return true };
        let mut is_done = true;
        for (path, record) in records {
            is_done &= self.abort_copy(&record).await && std::fs::remove_file(path).is_ok();
        }
        is_done
    }

    /// Returns whether the record is obsolete now.
    async fn abort_copy(&self, UploadRecord { mount, key, id, .. }: &UploadRecord) -> bool {
        let store = match self.get(MountId(*mount)) {
            Ok(store) => store,
            // A master that is still replaying its journal may not know the mount yet, so the record stays.
            Err(error) if error.kind == ErrorKind::NotFound => return false,
            Err(error) => {
                tracing::warn!(mount, key, id, error = error.message, "cannot open the store of an interrupted copy");
                return false;
            }
        };
        let aborted = store.abort_upload(&Key::unchecked(key), id).await;
        match &aborted {
            Ok(()) => tracing::info!(mount, key, id, "aborted an interrupted multipart copy"),
            Err(error) => tracing::warn!(mount, key, id, %error, "cannot abort an interrupted copy; will retry"),
        }
        aborted.is_ok()
    }
}
